// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/internal/throttle"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
)

// busyHost models a process with two processors, which its goroutines get in turn.
// Each one that computes adds 10 ms to the delay.
type busyHost struct {
	t       *testing.T
	ctx     context.Context
	s       *zk.Session
	cluster *zktest.Cluster
	log     *logged

	queue busyQueue
	retry recipes.Retry[cpuJob]
	noise func() float64 // by which a lap is multiplied; nil for none
	late  error          // what a job returns after its deadline
	again bool           // jobs may have a second attempt
	inner time.Duration  // a timeout that each job sets itself; 0 for none

	own       atomic.Int64 // the host's goroutines that compute
	computing atomic.Int64 // jobs
	jobs      atomic.Int64 // the throttles' count

	running, done, short, redelivered, arrived, timedOut, retried atomic.Int64
}

type busyQueue interface {
	Put(context.Context, cpuJob) error
	Work(context.Context, int, recipes.Retry[cpuJob], func(context.Context, *recipes.Message[cpuJob]) error) error
}

// cpuJob waits until Party such jobs have begun, waits some more, and then computes.
type cpuJob struct {
	Party     int64
	Wait, CPU time.Duration
}

const (
	timeSlice    = 20 * time.Millisecond
	forever      = 1000 * time.Hour
	sessionBears = 66 // goroutines that compute: a delay of a fifteenth of its timeout
	heldBack     = "holding back jobs"
)

var shortJob = cpuJob{Wait: 10 * time.Millisecond}

func (*busyHost) Procs() int            { return 2 }
func (h *busyHost) Jobs() *atomic.Int64 { return &h.jobs }
func (h *busyHost) Load() int           { return int(h.own.Load() + h.computing.Load()) }

func (h *busyHost) lap() time.Duration {
	return timeSlice * time.Duration(h.own.Load()+h.computing.Load()) / 2
}

func (h *busyHost) Yield() {
	lap := h.lap()
	if h.noise != nil {
		lap = time.Duration(float64(lap) * h.noise())
	}
	time.Sleep(lap)
}

func (h *busyHost) put(n int, job cpuJob) {
	all(h.t, "Put", n, started(n, func(int) error { return h.queue.Put(h.ctx, job) }))
}

func (h *busyHost) work(n int) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithValue(h.ctx, throttle.SchedulerKey{}, h))
	queue := h.queue
	ended := started(1, func(int) error { return queue.Work(ctx, n, h.retry, h.run) })
	return func() {
		cancel()
		if err := <-ended; !recipes.Ended(ctx, err) {
			h.t.Errorf("Work: %v, want the end of its context", err)
		}
	}
}

func (h *busyHost) run(ctx context.Context, m *recipes.Message[cpuJob]) error {
	h.running.Add(1)
	defer h.running.Add(-1)
	h.redelivered.Add(int64(m.Deliveries() - 1))
	if m.Attempt() == 2 && h.again {
		h.retried.Add(1)
	} else if m.Attempt() != 1 {
		h.t.Errorf("attempt %d, want 1", m.Attempt())
	}
	if h.inner > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, h.inner)
		defer cancel()
	}
	job := m.Value
	if job.Party > 0 {
		h.arrived.Add(1)
	}
	for h.arrived.Load() < job.Party && ctx.Err() == nil {
		wait.Sleep(ctx, time.Second)
	}
	if job.Wait > 0 {
		wait.Sleep(ctx, job.Wait)
	}
	if job.CPU > 0 {
		h.computing.Add(1)
		defer h.computing.Add(-1)
	}
	for left := job.CPU; left > 0 && ctx.Err() == nil; left -= timeSlice {
		time.Sleep(max(h.lap(), timeSlice))
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		h.timedOut.Add(1)
		return h.late
	}
	if job == shortJob {
		h.short.Add(1)
	}
	h.done.Add(1)
	return nil
}

// slowWrites lets a write take two laps, and at most a second.
func (h *busyHost) slowWrites() (stop func()) {
	ctx, cancel := context.WithCancel(h.ctx)
	ended := started(1, func(int) error {
		for ctx.Err() == nil {
			each := min(2*h.lap()+timeSlice, time.Second)
			h.cluster.SlowDisk(0, each)
			wait.Sleep(ctx, each/2)
		}
		h.cluster.SlowDisk(0, 0)
		return nil
	})
	return func() { cancel(); <-ended }
}

func (h *busyHost) want(what string, n *atomic.Int64, least, most int64) {
	h.t.Helper()
	if got := n.Load(); got < least || got > most {
		h.t.Fatalf("%d jobs are %s, want %d to %d", got, what, least, most)
	}
}

// wantFor is want, for every 200 ms of a time.
func (h *busyHost) wantFor(d time.Duration, what string, n *atomic.Int64, least, most int64) {
	h.t.Helper()
	for range d / (200 * time.Millisecond) {
		time.Sleep(200 * time.Millisecond)
		h.want(what, n, least, most)
	}
}

func (h *busyHost) wantWithin(d time.Duration, what string, n *atomic.Int64, least int64) {
	h.t.Helper()
	for end := time.Now().Add(d); n.Load() < least; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			h.t.Fatalf("%d jobs are %s after %v, want %d", n.Load(), what, d, least)
		}
	}
}

func (h *busyHost) wantWarnings(n int) {
	h.t.Helper()
	if got := h.log.Count(heldBack); got != n {
		h.t.Fatalf("got %d warnings, want %d:\n%s", got, n, h.log.String())
	}
}

var busyWays = []string{"plain", "prefetch", "sharded"}

func onBusyHost(t *testing.T, way string, test func(h *busyHost)) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		h := &busyHost{t: t, ctx: ctx, cluster: c, log: log, s: session(t, ctx, c.Member(0))}
		h.queue = recipes.NewQueue[cpuJob](h.s, "/q")
		switch way {
		case "prefetch":
			h.retry.Prefetch = 100
		case "sharded":
			h.queue = recipes.NewShardedQueue[cpuJob](h.s, "/q")
		}
		test(h)
	})
}

func onBusyHosts(t *testing.T, test func(h *busyHost)) {
	for _, way := range busyWays {
		t.Run(way, func(t *testing.T) { onBusyHost(t, way, test) })
	}
}

// Q-L8
func TestWorkRunsAllWorkersWhileFewJobsCompute(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		defer h.work(60)()
		h.put(5, cpuJob{Wait: forever})
		h.put(8, cpuJob{CPU: forever})
		time.Sleep(time.Minute)
		h.put(100, cpuJob{Wait: time.Minute})
		time.Sleep(time.Second)
		h.wantFor(5*time.Second, "running", &h.running, 60, 60)
		h.want("redelivered", &h.redelivered, 0, 0)
		h.wantWarnings(0)
	})
}

// Q-L8
func TestWorkRunsAllWorkersWhileTheSessionIsSafe(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		defer h.work(60)()
		h.put(5, cpuJob{Wait: forever})
		h.put(19, cpuJob{CPU: forever})
		time.Sleep(time.Minute)
		h.put(100, cpuJob{Wait: time.Minute})
		h.wantWithin(20*time.Second, "running", &h.running, 60)
		h.wantFor(5*time.Second, "running", &h.running, 60, 60)
	})
}

// Q-L8
func TestShortJobsPassLongOnesThatCompute(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		defer h.work(50)()
		for range 16 {
			h.put(1, cpuJob{CPU: time.Minute})
			time.Sleep(250 * time.Millisecond)
		}
		for range 25 {
			h.put(1, shortJob)
			time.Sleep(200 * time.Millisecond)
		}
		h.wantWithin(5*time.Second, "done beside the long ones", &h.short, 25)
		h.want("computing", &h.computing, 16, 16)
	})
}

// timingOut puts n jobs, each with two attempts and a Timeout of 15 s. Jobs of 2 s miss that once more than 15 compute.
func (h *busyHost) timingOut(n int, cpu time.Duration, late error) (deadLetters func() int) {
	dead := recipes.NewQueue[cpuJob](h.s, "/dead")
	h.late, h.retry.Timeout, h.retry.Times, h.retry.Failed = late, 15*time.Second, 2, dead
	h.put(n, cpuJob{CPU: cpu})
	return func() int {
		letters, err := dead.Len(h.ctx)
		must(h.t, err)
		return letters
	}
}

// Q-L8, Q-S9
func TestTimeoutAmongTooManyJobsUsesNoAttempt(t *testing.T) {
	for name, late := range map[string]error{
		"wrapped":     fmt.Errorf("resize: %w", context.DeadlineExceeded),
		"own timeout": context.DeadlineExceeded,
	} {
		t.Run(name, func(t *testing.T) {
			onBusyHost(t, "plain", func(h *busyHost) {
				deadLetters := h.timingOut(22, 2*time.Second, late)
				if name == "own timeout" {
					h.inner, h.retry.Timeout = h.retry.Timeout, 0
				}
				speedUp := sync.OnceFunc(h.slowWrites())
				defer speedUp()
				defer h.work(40)()
				// Speed up the disk before the first timeout. A slow disk can commit
				// the claims of many retries at once. The model would start those jobs
				// at the same instant, before the throttle can measure their delay,
				// and they would time out again.
				time.Sleep(10 * time.Second)
				speedUp()
				h.wantWithin(2*time.Minute, "done", &h.done, 22)
				h.want("timed out", &h.timedOut, 1, 22)
				if n := deadLetters(); n > 0 {
					h.t.Errorf("%d dead letters, want none", n)
				}
			})
		})
	}
}

// Q-L8. The error hides its cause, so a timeout could not be forgiven.
func TestJobsWithOneAttemptAreNotRisked(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		deadLetters := h.timingOut(0, 0, errors.New("resize: context deadline exceeded"))
		h.retry.Times = 1
		defer h.work(40)()
		for range 60 {
			h.put(1, cpuJob{CPU: 2 * time.Second})
			time.Sleep(250 * time.Millisecond) // Within one lap, chance would decide how many start before it ends.
		}
		time.Sleep(2 * time.Minute)
		h.want("done", &h.done, 60, 60)
		if n := deadLetters(); n > 0 {
			h.t.Errorf("%d dead letters, want none", n)
		}
	})
}

// Q-L8, Q-S9. The error hides the timeout, so its attempt counts. But the throttle must not cause more.
func TestOnlyTheDeadlinesErrorIsForgiven(t *testing.T) {
	for _, own := range []bool{false, true} {
		t.Run(fmt.Sprint("own timeout ", own), func(t *testing.T) {
			onBusyHost(t, "plain", func(h *busyHost) {
				deadLetters := h.timingOut(0, 0, errors.New("signal: killed"))
				h.retry.Timeout = 35 * time.Second
				if h.again = true; own {
					h.inner, h.retry.Timeout = h.retry.Timeout, 0
				}
				defer h.work(40)()
				for range 100 {
					h.put(1, cpuJob{CPU: 4 * time.Second})
					time.Sleep(time.Second / 2)
				}
				h.wantWithin(10*time.Minute, "done", &h.done, 100)
				h.want("timed out", &h.timedOut, 1, 25)
				h.want("retried", &h.retried, h.timedOut.Load(), h.timedOut.Load())
				if n := deadLetters(); n > 0 {
					h.t.Errorf("%d dead letters, want none", n)
				}
			})
		})
	}
}

// Q-S9. The jobs only wait, for a call that times out. The load is the host's.
func TestThrottleRepeatsNoJobThatIsNotToBeRetried(t *testing.T) {
	for times, late := range map[int]error{1: context.DeadlineExceeded, 2: errors.Join(recipes.ErrGiveUp, context.DeadlineExceeded)} {
		t.Run(fmt.Sprint("Times ", times), func(t *testing.T) {
			onBusyHost(t, "plain", func(h *busyHost) {
				deadLetters := h.timingOut(0, 0, late)
				h.retry.Times = times
				defer h.work(40)()
				h.put(20, cpuJob{Wait: forever})
				time.Sleep(time.Second)
				h.own.Store(14)
				time.Sleep(time.Minute)
				h.want("redelivered", &h.redelivered, 0, 0)
				if n := deadLetters(); n != 20 {
					h.t.Errorf("%d dead letters, want all 20 jobs", n)
				}
			})
		})
	}
}

// Q-S9
func TestJobThatAlwaysHangsBecomesADeadLetter(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		deadLetters := h.timingOut(30, forever, context.DeadlineExceeded)
		h.again = true
		defer h.work(40)()
		time.Sleep(3 * time.Minute)
		h.want("timed out", &h.timedOut, 61, 90) // Only those of the first round run a third time.
		if n := deadLetters(); n != 30 {
			h.t.Errorf("%d dead letters, want all 30 jobs", n)
		}
	})
}

// Q-L8
func TestDisabledThrottleRunsAllWorkers(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.retry.DisableThrottle = true
		h.own.Store(100)
		defer h.work(60)()
		h.put(30, cpuJob{CPU: forever})
		time.Sleep(5 * time.Second)
		h.put(70, cpuJob{CPU: forever})
		time.Sleep(time.Second)
		h.wantFor(5*time.Second, "computing", &h.computing, 60, 60)
		h.want("redelivered", &h.redelivered, 0, 0)
		h.wantWarnings(0)
	})
}

// Q-S9
func TestDisabledThrottleForgivesNoTimeout(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.retry.DisableThrottle, h.again = true, true
		deadLetters := h.timingOut(60, 2*time.Second, context.DeadlineExceeded)
		defer h.work(60)()
		time.Sleep(time.Minute)
		if n := deadLetters(); n != 60 || h.timedOut.Load() != 120 {
			h.t.Errorf("%d dead letters after %d timeouts, want 60 after 120", n, h.timedOut.Load())
		}
	})
}

// Q-L8
func TestPoolCanDisableTheThrottle(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		pool, report := jobs.NewPool(h.s, "/pool"), jobs.Kind[int]{Name: "report"}
		pool.DisableThrottle = true
		report.Handle(pool, func(ctx context.Context, _ *jobs.Job[int]) error {
			h.computing.Add(1)
			<-ctx.Done()
			return nil
		})
		ctx, stop := context.WithCancel(context.WithValue(h.ctx, throttle.SchedulerKey{}, h))
		ended := started(1, func(int) error { return pool.Work(ctx, 30) })
		defer func() { stop(); <-ended }()
		for i := range 30 {
			_, err := report.Enqueue(ctx, pool, i, recipes.EnqueueOptions{})
			must(h.t, err)
			time.Sleep(100 * time.Millisecond)
		}
		h.want("computing", &h.computing, 30, 30)
	})
}

// Q-L8
func TestWorkSettlesAtWhatTheSessionBears(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.put(400, cpuJob{Wait: 300 * time.Millisecond, CPU: 200 * time.Millisecond})
		defer h.work(100)()
		time.Sleep(15 * time.Second) // Nothing tells that the first jobs will compute.
		h.done.Store(0)
		h.wantFor(15*time.Second, "computing", &h.computing, 0, 66)
		h.want("done in 15 s", &h.done, 110, 190) // 150, give or take those under way
		h.wantWarnings(1)
		if !h.log.Has("tolerated=50ms") || !h.log.Has("queue=/q") {
			h.t.Error("the warning does not name the queue and the tolerated delay")
		}
		if !h.log.Has("DisableThrottle") || !h.log.Has("a queue of their own") {
			h.t.Error("the warning does not name both remedies")
		}
	})
}

// Q-L8
func TestBusyWorkLeavesJobsToOthers(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		defer h.work(100)()
		h.put(50, cpuJob{CPU: forever})
		time.Sleep(2 * time.Second)
		h.put(30, cpuJob{Wait: forever})
		time.Sleep(time.Second)
		h.want("running", &h.running, 53, 53)
		other := &busyHost{t: h.t, ctx: h.ctx, queue: h.queue}
		defer other.work(100)()
		time.Sleep(time.Second)
		other.want("running elsewhere", &other.running, 27, 27)
		other.want("redelivered", &other.redelivered, 0, 3)
	})
}

// Q-L8. A lease lasts 9 s from the sending of a heartbeat. That one and the next must get their answers within it.
// So what the session must bear is the mean delay of three phases of the host, and not that of its peak.
func TestJobsThatComputeForLongKeepTheSession(t *testing.T) {
	pausing := func(after int) []int64 { return append(slices.Repeat([]int64{20}, after), 0) }
	for name, own := range map[string][]int64{
		"idle": {0}, "busy": {16}, "varying": {8, 16, 24, 12, 20}, "pausing": pausing(9), "seldom pausing": pausing(19),
	} {
		for _, cpu := range []time.Duration{30 * time.Second, forever} {
			t.Run(fmt.Sprint(name, "/", cpu), func(t *testing.T) {
				testsize.LongUnless(t, name == "idle" && cpu == forever)
				onBusyHost(t, "plain", func(h *busyHost) {
					h.put(300, cpuJob{CPU: cpu})
					defer h.slowWrites()()
					defer h.work(200)()
					for i := range testsize.Pick(60, 1200) {
						h.own.Store(own[i%len(own)])
						h.wantFor(3*time.Second, "computing", &h.computing, 0, sessionBears-highestMean(own, 3))
					}
					h.want("computing", &h.computing, int64(h.Procs()), sessionBears)
				})
			})
		}
	}
}

// highestMean returns the highest mean of n loads in a row, if loads repeat.
func highestMean(loads []int64, n int) (highest int64) {
	for first := range loads {
		var sum int64
		for i := range n {
			sum += loads[(first+i)%len(loads)]
		}
		highest = max(highest, sum/int64(n))
	}
	return highest
}

// Q-L8. Jobs of 0.4 s meet a Timeout of 5 s if at most 25 share the two processors.
func TestComputingJobsFinishInTime(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.put(100, cpuJob{CPU: 400 * time.Millisecond})
		defer h.slowWrites()()
		defer h.work(40)()
		h.wantFor(30*time.Second, "computing", &h.computing, 0, 25)
		h.want("done", &h.done, 100, 100)
	})
}

// Q-L8
func TestWaitingJobsGetAllWorkersOnABusyHost(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		defer h.work(50)()
		h.put(20, cpuJob{Wait: forever})
		h.own.Store(20)
		time.Sleep(time.Second)
		h.put(200, cpuJob{Wait: 5 * time.Second})
		h.wantWithin(h.s.Timeout(), "running", &h.running, 50)
	})
}

// Q-L8
func TestWaitingJobsGetAllWorkersBesideAnotherWork(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.jobs.Add(1) // of the other Work
		defer h.work(30)()
		h.put(5, cpuJob{Wait: forever})
		h.own.Store(20)
		time.Sleep(5 * time.Second)
		h.put(300, cpuJob{Wait: 1001 * time.Millisecond})
		h.wantWithin(time.Minute, "running", &h.running, 30)
	})
}

// Q-L8
func TestWorkTakesNoJobsForTheHostsLoad(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		for i := range 2 {
			h.queue = recipes.NewQueue[cpuJob](h.s, fmt.Sprint("/q", i))
			defer h.work(100)()
			for j := range 200 {
				must(h.t, h.queue.Put(h.ctx, cpuJob{CPU: time.Duration(25+j%37) * timeSlice}))
				time.Sleep(20 * time.Millisecond)
			}
		}
		time.Sleep(time.Minute) // The first jobs are too many, and end only after Work has let in more.
		h.wantFor(time.Minute, "computing", &h.computing, 0, 60)
	})
}

// Q-L8
func TestWorkReturnsJobsThatItCannotStart(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		h.own.Store(200)
		defer h.work(60)()
		h.put(5, cpuJob{Wait: forever})
		time.Sleep(500 * time.Millisecond) // The first lap has not ended.
		h.put(55, cpuJob{Wait: forever})
		time.Sleep(time.Second)
		h.want("running", &h.running, 8, 8)
		h.own.Store(0)
		h.wantWithin(5*time.Second, "running with free processors", &h.running, 60)
	})
}

// Q-L8
func TestShortJobsFlowBesideLongOnesOnABusyHost(t *testing.T) {
	onBusyHosts(t, func(h *busyHost) {
		defer h.work(60)()
		h.put(30, cpuJob{Wait: forever})
		h.own.Store(150)
		time.Sleep(3 * time.Second)
		h.put(30, shortJob)
		h.wantWithin(time.Second, "done while Work holds back", &h.short, 30)
		h.put(100, cpuJob{Wait: forever})
		h.wantWithin(time.Minute, "running once the load counts as the host's", &h.running, 60)
	})
}

// Q-L8
func TestShortJobsKeepTheirWorkersWhileTheHostsLoadComesAndGoes(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		defer h.work(50)()
		h.put(5, cpuJob{Wait: forever})
		h.own.Store(20)
		time.Sleep(time.Second)
		h.put(500, cpuJob{Wait: 1001 * time.Millisecond})
		for range 5 {
			for _, own := range []int64{20, 8} {
				h.own.Store(own)
				h.wantFor(time.Second, "running", &h.running, 8, 50)
			}
		}
	})
}

// Q-L8
func TestWaitingJobsKeepTheirWorkersThroughABurst(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.put(400, cpuJob{Wait: 501 * time.Millisecond})
		defer h.work(60)()
		time.Sleep(900 * time.Millisecond)
		h.own.Store(30)
		h.wantFor(800*time.Millisecond, "running", &h.running, 30, 60)
		h.own.Store(0)
		h.wantFor(time.Second, "running after the burst", &h.running, 30, 60)
	})
}

// Q-L8. The host has many goroutines that each compute only briefly, as a saturated server does.
func TestJobsThatWaitForEachOtherFinishBesideManyShortRequests(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.noise = func() float64 { return 0.05 }
		h.own.Store(200)
		defer h.work(50)()
		h.put(20, cpuJob{Wait: time.Second})
		h.wantWithin(time.Minute, "done", &h.done, 20)
		h.put(40, cpuJob{Party: 40})
		h.wantWithin(time.Minute, "done", &h.done, 60)
	})
}

// Q-L8
func TestComputingJobsInheritNoWorkersFromWaitingOnes(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.put(30, cpuJob{Wait: 2 * time.Second})
		h.put(100, cpuJob{CPU: 400 * time.Millisecond})
		defer h.work(30)()
		time.Sleep(700 * time.Millisecond)
		h.own.Store(6)
		time.Sleep(10 * time.Second) // The first of them start together.
		h.wantFor(5*time.Second, "computing", &h.computing, 0, 25)
	})
}

// Q-L8. The ceiling has room for the host's own load, but not for all that the jobs would add.
func TestComputingJobsStayFewOnABusyHost(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.own.Store(50)
		h.put(600, cpuJob{CPU: 100 * time.Millisecond})
		defer h.work(100)()
		time.Sleep(time.Minute)
		h.wantFor(30*time.Second, "computing", &h.computing, 1, 40)
	})
}

// Q-L8
func TestCeilingFallsWithTheHostsLoad(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.own.Store(150)
		defer h.work(200)()
		h.put(10, cpuJob{Wait: time.Second})
		time.Sleep(10 * time.Minute)
		h.own.Store(0)
		time.Sleep(5 * time.Second)
		defer h.slowWrites()()
		h.put(200, cpuJob{CPU: forever})
		h.wantFor(time.Minute, "computing", &h.computing, 0, sessionBears)
	})
}

// Q-L8
func TestAllWorkersStartAtOnceLongAfterABurst(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.own.Store(60)
		defer h.work(200)()
		h.put(10, cpuJob{Wait: time.Second})
		time.Sleep(3 * time.Second)
		h.own.Store(0)
		time.Sleep(time.Minute)
		h.put(200, cpuJob{Wait: forever})
		h.wantWithin(time.Second, "running", &h.running, 200)
	})
}

// Q-L8. Each round has a new load of the host, and adds a random mix of jobs.
func TestThrottleWithRandomJobsAndLoad(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: testsize.Scale(1, 6, 6), Known: []uint64{344639069}}, func(t *testing.T, seed uint64) {
		onBusyHost(t, busyWays[seed%2], func(h *busyHost) {
			r, laps := rand.New(rand.NewPCG(seed, 1)), rand.New(rand.NewPCG(seed, 2))
			h.noise = func() float64 { return 0.8 + 0.4*laps.Float64() }
			defer h.slowWrites()()
			defer h.work(150)()
			for range 4 {
				h.randomRound(r)
			}
		})
	})
}

func (h *busyHost) randomRound(r *rand.Rand) {
	own := []int64{0, r.Int64N(30), 30 + r.Int64N(30), 60 + r.Int64N(140)}[r.IntN(4)]
	long, party, short, computing := r.IntN(15), r.IntN(30), 1+r.IntN(40), r.IntN(2)*r.IntN(160)
	cpu := time.Duration(1+r.IntN(25)) * timeSlice
	h.t.Logf("host %d; jobs: %d long, %d in a party, %d short, %d of %v", own, long, party, short, computing, cpu)
	var mix []cpuJob
	add := func(n int, job cpuJob) {
		for range n {
			mix = append(mix, job)
		}
	}
	add(long, cpuJob{Wait: forever})
	add(party, cpuJob{Party: h.arrived.Load() + int64(party)})
	add(short, shortJob)
	add(computing, cpuJob{CPU: cpu})
	r.Shuffle(len(mix), func(i, j int) { mix[i], mix[j] = mix[j], mix[i] })

	want := h.done.Load() + int64(len(mix)-long)
	h.own.Store(own)
	var puts sync.WaitGroup
	defer puts.Wait()
	for _, job := range mix {
		puts.Go(func() {
			if err := h.queue.Put(h.ctx, job); err != nil {
				h.t.Errorf("Put: %v", err)
			}
		})
		time.Sleep(timeSlice / 2) // The model starts any number of jobs in no time, which no processor can.
	}
	// A party may have to wait until Work guesses that its jobs wait. Work backs off after wrong guesses once the
	// delay reaches 200 ms, half of what it considers safe. With their noise, 15 goroutines can cause that delay.
	// The noise also makes some right guesses look wrong, and each of those quadruples the wait.
	patience := 40 * time.Minute
	if own < 15 {
		patience = 30 * time.Second
	}
	for done, progressed := h.done.Load(), time.Now(); done < want; {
		h.own.Store(own - own/10 + r.Int64N(own/5+1))
		h.wantFor(time.Second, "computing", &h.computing, 0, 100)
		if now := h.done.Load(); now > done {
			done, progressed = now, time.Now()
		}
		if time.Since(progressed) > patience {
			h.t.Fatalf("no job has ended for %v: %d are not done, and %d run", patience, want-done, h.running.Load())
		}
	}
}

// Q-L8. Only the newest such jobs would be kept.
func TestJobsThatGiveUpWithoutDeadLetterQueueAreNotRisked(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		h.retry.Timeout, h.late = 30*time.Second, errors.Join(recipes.ErrGiveUp, context.DeadlineExceeded)
		defer h.work(40)()
		for range 40 {
			h.put(1, cpuJob{CPU: 3500 * time.Millisecond})
			time.Sleep(250 * time.Millisecond)
		}
		time.Sleep(90 * time.Second)
		h.want("timed out", &h.timedOut, 0, 0)
		h.want("done", &h.done, 40, 40)
	})
}

// workBesideReports runs 50 workers for jobs with a Timeout, in a pool or in a Queue without Failed.
// A "report" computes until the test ends, and do runs every other kind.
func (h *busyHost) workBesideReports(pool *jobs.Pool, timeout time.Duration, do func(context.Context) error) (put func(kind string), stop func()) {
	working, cancel := context.WithCancel(context.WithValue(h.ctx, throttle.SchedulerKey{}, h))
	run := func(ctx context.Context, kind string) error {
		if kind != "report" {
			return do(ctx)
		}
		h.computing.Add(1)
		<-working.Done()
		return nil
	}
	queue, kind := recipes.NewQueue[string](h.s, "/q"), jobs.Kind[string]{Name: "job", Times: 3, Timeout: timeout}
	put = func(name string) { must(h.t, queue.Put(h.ctx, name)) }
	work := func(int) error {
		return queue.Work(working, 50, recipes.Retry[string]{Timeout: timeout},
			func(ctx context.Context, m *recipes.Message[string]) error { return run(ctx, m.Value) })
	}
	if pool != nil {
		kind.Handle(pool, func(ctx context.Context, job *jobs.Job[string]) error { return run(ctx, job.Args) })
		put = func(name string) { must(h.t, pool.Queue.Put(h.ctx, kind.Payload(name))) }
		work = func(int) error { return pool.Work(working, 50) }
	}
	ended := started(1, work)
	return put, func() { cancel(); <-ended }
}

// Q-L8
func TestShortJobsOfAPoolPassLongOnesWithATimeout(t *testing.T) {
	onBusyHost(t, "plain", func(h *busyHost) {
		put, stop := h.workBesideReports(jobs.NewPool(h.s, "/pool"), time.Hour, func(context.Context) error {
			h.short.Add(1)
			return nil
		})
		defer stop()
		for _, kind := range append(slices.Repeat([]string{"report"}, 16), slices.Repeat([]string{"mail"}, 20)...) {
			put(kind)
			time.Sleep(250 * time.Millisecond)
		}
		h.wantWithin(5*time.Second, "done beside the long ones", &h.short, 20)
		h.want("computing", &h.computing, 16, 16)
	})
}

// Q-S9. The payments only wait, so the reports are not why they time out.
func TestJobThatGivesUpBesideComputingOnesRunsOnce(t *testing.T) {
	for _, pooled := range []bool{false, true} {
		t.Run(fmt.Sprint("pool ", pooled), func(t *testing.T) {
			onBusyHost(t, "plain", func(h *busyHost) {
				var pool *jobs.Pool
				if pooled {
					pool = jobs.NewPool(h.s, "/pool")
				}
				var sent atomic.Int64
				put, stop := h.workBesideReports(pool, 15*time.Second, func(ctx context.Context) error {
					sent.Add(1)
					<-ctx.Done()
					return errors.Join(recipes.ErrGiveUp, ctx.Err())
				})
				defer stop()
				for _, kind := range append(slices.Repeat([]string{"payment"}, 3), slices.Repeat([]string{"report"}, 20)...) {
					put(kind)
					time.Sleep(250 * time.Millisecond)
				}
				time.Sleep(15 * time.Second)
				h.want("computing", &h.computing, 9, 20) // more than the throttle's share
				h.computing.Store(0)                     // Now it would let in a payment that has gone back.
				time.Sleep(10 * time.Second)
				h.want("sent", &sent, 3, 3)
				if pooled {
					if n, err := pool.Failed.Len(h.ctx); n != 3 || err != nil {
						h.t.Errorf("got %d dead letters and %v, want 3", n, err)
					}
				}
			})
		})
	}
}
