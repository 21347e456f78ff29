// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// busyHost models a process with two processors, and runs 60 workers on a queue.
// A job is the CPU time that it needs.
type busyHost struct {
	t       *testing.T
	ctx     context.Context
	s       *zk.Session
	cluster *zktest.Cluster

	queue interface {
		Put(context.Context, time.Duration) error
		Work(context.Context, int, recipes.Retry[time.Duration], func(context.Context, *cpuJob) error) error
	}
	retry recipes.Retry[time.Duration]

	computing, running, done, redelivered, jobs atomic.Int64
}

type cpuJob = recipes.Message[time.Duration]

const timeSlice = 20 * time.Millisecond

func (*busyHost) Procs() int            { return 2 }
func (h *busyHost) Runnable() int       { return int(h.computing.Load()) }
func (h *busyHost) Jobs() *atomic.Int64 { return &h.jobs }
func (h *busyHost) Yield()              { time.Sleep(timeSlice * time.Duration(h.Runnable()/2)) }

func (h *busyHost) put(n int, cpu time.Duration) {
	all(h.t, "Put", n, started(n, func(int) error { return h.queue.Put(h.ctx, cpu) }))
}

// work runs jobs that wait before they compute.
func (h *busyHost) work(first time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithValue(h.ctx, recipes.SchedulerKey{}, h))
	ended := started(1, func(int) error {
		return h.queue.Work(ctx, 60, h.retry, func(ctx context.Context, m *cpuJob) error {
			h.running.Add(1)
			defer h.running.Add(-1)
			h.redelivered.Add(int64(m.Deliveries() - 1))
			if m.Attempt() != 1 {
				h.t.Errorf("attempt %d, want 1", m.Attempt())
			}
			wait.Sleep(ctx, first)
			h.computing.Add(1)
			defer h.computing.Add(-1)
			for left := m.Value; left > 0 && ctx.Err() == nil; left -= timeSlice {
				time.Sleep(timeSlice * time.Duration(max(h.Runnable(), 2)) / 2)
			}
			h.done.Add(1)
			return nil
		})
	})
	return func() {
		cancel()
		if err := <-ended; !recipes.Ended(ctx, err) {
			h.t.Errorf("Work: %v, want the end of its context", err)
		}
	}
}

func (h *busyHost) want(what string, n *atomic.Int64, least, most int64) {
	h.t.Helper()
	if got := n.Load(); got < least || got > most {
		h.t.Fatalf("%d jobs are %s, want %d to %d", got, what, least, most)
	}
}

func onBusyHosts(t *testing.T, test func(h *busyHost)) {
	for _, name := range []string{"plain", "prefetch", "sharded"} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				h := &busyHost{t: t, ctx: ctx, cluster: c, s: session(t, ctx, c.Member(0))}
				h.queue = recipes.NewQueue[time.Duration](h.s, "/q")
				switch name {
				case "prefetch":
					h.retry.Prefetch = 100
				case "sharded":
					h.queue = recipes.NewShardedQueue[time.Duration](h.s, "/q")
				}
				test(h)
			})
		})
	}
}

// Q-L8
func TestWorkSettlesAtWhatProcessorsCanDo(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.put(300, 200*time.Millisecond)
		defer h.work(300 * time.Millisecond)()
		time.Sleep(12 * time.Second) // Nothing tells that the first jobs will compute.
		h.done.Store(0)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			h.want("computing", &h.computing, 0, 25)
		}
		h.want("done in 10 s", &h.done, 75, 125) // 100, give or take those under way
	})
}

// Q-L8
func TestBusyWorkLeavesJobsToOthers(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		defer h.work(0)()
		h.put(20, time.Hour)
		time.Sleep(2 * time.Second)
		h.put(30, time.Hour)
		time.Sleep(time.Second)
		h.want("running", &h.running, 20, 22)
		other := &busyHost{t: h.t, ctx: h.ctx, queue: h.queue}
		defer other.work(time.Hour)()
		time.Sleep(time.Second)
		other.want("running elsewhere", &other.running, 28, 30)
		other.want("redelivered", &other.redelivered, 0, 0)
	})
}

// Q-L8
func TestWorkClaimsNewBacklogInSteps(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.put(60, time.Hour)
		h.cluster.SlowDisk(0, time.Second) // A write takes several laps.
		defer h.work(0)()
		time.Sleep(15 * time.Second)
		h.cluster.SlowDisk(0, 0)
		h.want("running", &h.running, 3, 40)
	})
}

// Q-L8
func TestWorkReturnsJobsThatItCannotStart(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.computing.Add(100)
		h.jobs.Add(100) // of another Work
		defer h.work(time.Hour)()
		h.put(5, 0)
		time.Sleep(500 * time.Millisecond) // The first lap has not ended.
		h.put(55, 0)
		time.Sleep(time.Second)
		h.want("running", &h.running, 5, 5)
		time.Sleep(30 * time.Second)
		h.want("running after none has ended", &h.running, 7, 10)
		h.computing.Add(-100)
		time.Sleep(10 * time.Second)
		h.want("running with free processors", &h.running, 60, 60)
		h.want("redelivered", &h.redelivered, 1, 55)
	})
}

// Q-L8
func TestWaitingJobsRunBesideModerateLoad(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.computing.Add(12)
		defer h.work(time.Second)()
		h.put(8, 0) // These could be what computes, so the limit falls.
		time.Sleep(900 * time.Millisecond)
		h.put(400, 0)
		eventually(h.t, "fewer than 20 jobs run", func() bool { return h.running.Load() >= 20 })
	})
}

// Q-L8
func TestOnlyJobsThatWaitGetTheirSlotsBackBesideBusyHandlers(t *testing.T) {
	for _, c := range []struct {
		wait, cpu   time.Duration
		least, most int64
	}{{wait: 5 * time.Second, least: 50, most: 60}, {cpu: 100 * time.Millisecond, least: 3, most: 20}} {
		onBusyHosts(t, func(h *busyHost) {
			h.computing.Add(30)
			defer h.work(c.wait)()
			h.put(400, c.cpu)
			time.Sleep(25*time.Second + time.Millisecond)
			h.want("running", &h.running, c.least, c.most)
		})
	}
}

// Q-L8
func TestLimitRisesAgainAfterABurst(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.computing.Add(100)
		h.jobs.Add(100)
		defer h.work(time.Minute)()
		h.put(4, 0)
		time.Sleep(2 * time.Minute)
		h.computing.Add(-100)
		h.put(1, 0)
		time.Sleep(time.Millisecond) // The others start right after the sample for this one.
		h.put(59, 0)
		time.Sleep(10 * time.Second)
		h.want("running", &h.running, 60, 60)
	})
}
