// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// cronFleet runs many jobs on each instance. It checks that every tick runs
// once, and on time.
type cronFleet struct {
	t    *testing.T
	ctx  context.Context
	jobs int

	mu     sync.Mutex
	last   map[int]time.Time // by job
	runner map[int]int       // by job: the instance of its last run
}

func newCronFleet(t *testing.T, ctx context.Context, jobs int) *cronFleet {
	return &cronFleet{t: t, ctx: ctx, jobs: jobs, last: map[int]time.Time{}, runner: map[int]int{}}
}

func (f *cronFleet) start(instance int, s zk.SessionSource) (stop func()) {
	ctx, cancel := context.WithCancel(f.ctx)
	var wg sync.WaitGroup
	for job := range f.jobs {
		wg.Go(func() {
			cron := recipes.NewCron(s, fmt.Sprint("/jobs/", job), recipes.Every(cronPeriod))
			err := cron.Run(ctx, func(_ context.Context, tick *recipes.Tick) error {
				f.ran(job, instance, tick)
				time.Sleep(cronPeriod / 5)
				return nil
			})
			if !recipes.Ended(ctx, err) {
				f.t.Errorf("got %v, want the context's error", err)
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	f.t.Cleanup(stop)
	return stop
}

func (f *cronFleet) ran(job, instance int, tick *recipes.Tick) {
	late := tick.Session().Now().Sub(tick.Time)
	f.mu.Lock()
	defer f.mu.Unlock()
	if last, ok := f.last[job]; ok && tick.Time.Sub(last) != cronPeriod || tick.Attempt != 1 || late > 2*time.Second {
		f.t.Errorf("job %d: attempt %d at %v follows %v, and is %v late, want attempt 1, %v later and at most 2s late", job, tick.Attempt, tick.Time, last, late, cronPeriod)
	}
	f.last[job], f.runner[job] = tick.Time, instance
}

// busiest returns the most jobs that one instance runs.
func (f *cronFleet) busiest() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	load := map[int]int{}
	for _, instance := range f.runner {
		load[instance]++
	}
	return slices.Max(slices.Collect(maps.Values(load)))
}

// Jobs spread over instances that start one by one, and again after a rolling
// restart. One of them is a client on a slow link.
func TestCronSpreads(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const jobs = 40
		distant := client(t, ctx, c)
		instances := []zk.SessionSource{c.Member(0), distant, c.Member(0), c.Member(0)}
		c.ClientNetwork().Latency(0, 50*time.Millisecond)
		f, stops := newCronFleet(t, ctx, jobs), make([]func(), len(instances))
		for round := range 2 {
			for i, s := range instances {
				if round > 0 {
					stops[i]()
				}
				stops[i] = f.start(i, s)
				time.Sleep(cronPeriod / 3)
			}
			time.Sleep(3 * cronPeriod)
			if n := f.busiest(); n > 30 { // by chance, once in 10^10 runs
				t.Errorf("round %d: one instance runs %d of %d jobs, want at most 30", round, n, jobs)
			}
		}
		for _, stop := range stops {
			defer stop()
		}
	})
}

// In a large fleet a job finds its instance in a few moves, and then stays.
func TestCronSettlesAmongManyInstances(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const instances = 50
		f, m := newCronFleet(t, ctx, 1), c.Member(0)
		for i := range instances {
			f.start(i, source(ctx, m))
		}
		election := recipes.NewElection(source(ctx, m), "/jobs/0/runners")
		time.Sleep(6 * cronPeriod)
		before, err := election.Candidates(ctx)
		must(t, err)
		time.Sleep(3*cronPeriod + cronPeriod/2) // a stop at a tick could interrupt its first attempt
		after, err := election.Candidates(ctx)
		must(t, err)
		if len(after) != instances || after[instances-1].Token != before[len(before)-1].Token {
			t.Errorf("%d candidates, which still campaign, want %d, and the same one last", len(after), instances)
		}
		if joins := after[len(after)-1].Seq; joins > 10*instances {
			t.Errorf("%d campaigns, want at most %d", joins, 10*instances)
		}
	})
}

// weakLeader leads the job with that value, and never runs it.
func weakLeader(t *testing.T, ctx context.Context, s zk.SessionSource, value string) *recipes.Leadership {
	t.Helper()
	l, err := recipes.NewElection(s, cronPath+"/runners").Campaign(ctx, []byte(value))
	must(t, err)
	return l
}

const lowestRank = "rank 0000000000000000"

// A leader is deposed only between runs, and only if its release expects that
// (CRON-S8).
func TestCronTakeover(t *testing.T) {
	for name, c := range map[string]struct {
		value            string
		running, deposed bool
	}{
		"idle":         {lowestRank, false, true},
		"running":      {lowestRank, true, false},
		"highest rank": {"rank ffffffffffffffff", false, false},
	} {
		t.Run(name, func(t *testing.T) {
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				jobs, cron := newCronJobs(t, ctx), recipes.NewCron(sc.s[0], cronPath, delay(time.Hour))
				stop := jobs.start(0, cron)
				awaitStatus(t, ctx, sc.s[0], func(recipes.CronStatus) bool { return true })
				if c.running {
					must(t, cron.RunNow(ctx))
					jobs.next()
				}
				stop()
				l := weakLeader(t, ctx, sc.s[1], c.value)
				defer l.Close()
				defer jobs.start(0, cron)()
				time.Sleep(cronPeriod)
				if l.Valid() == c.deposed {
					t.Errorf("its leadership is valid: %v (%v), want %v", c.deposed, l.Err(), !c.deposed)
				}
			})
		})
	}
}

// An instance that has stalled the job by losing its lease does not take it
// back for a while.
func TestCronProbation(t *testing.T) {
	bubble(t, 1, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		flapping := client(t, ctx, c)
		defer newCronJobs(t, ctx).start(0, recipes.NewCron(flapping, cronPath, delay(time.Hour)))()
		awaitStatus(t, ctx, flapping, func(recipes.CronStatus) bool { return true })
		c.ClientNetwork().Isolate(zktest.Name(0))
		l := weakLeader(t, ctx, c.Member(0), lowestRank)
		c.ClientNetwork().Heal()
		time.Sleep(4 * time.Minute)
		if !l.Valid() {
			t.Error("it has taken the job back at once")
		}
		soon(t, "it never takes the job back", l.Lost())
	})
}
