// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const (
	cronPath   = "/app/report"
	cronPeriod = 10 * time.Second
)

func newCron(s zk.SessionSource) *recipes.Cron {
	return recipes.NewCron(s, cronPath, recipes.Every(cronPeriod))
}

// cronRun is a call of a job, which lasts until the test sends its result.
type cronRun struct {
	*recipes.Tick
	ctx      context.Context
	instance int
	result   chan error
}

// cronJobs runs instances of a job, and hands their runs to the test.
type cronJobs struct {
	t    *testing.T
	ctx  context.Context
	runs chan cronRun
}

func newCronJobs(t *testing.T, ctx context.Context) *cronJobs {
	return &cronJobs{t, ctx, make(chan cronRun, 100)}
}

// start runs an instance until stop is called, or the test ends.
func (j *cronJobs) start(instance int, c *recipes.Cron) (stop func() error) {
	ctx, cancel := context.WithCancel(j.ctx)
	done := make(chan error, 1)
	go func() {
		done <- c.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
			run := cronRun{tick, ctx, instance, make(chan error, 1)}
			j.runs <- run
			select {
			case err := <-run.result:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	stop = sync.OnceValue(func() error { cancel(); return <-done })
	j.t.Cleanup(func() { stop() })
	return stop
}

func (j *cronJobs) next() cronRun {
	j.t.Helper()
	return soon(j.t, "the job does not run", j.runs)
}

// expect waits for a run, which must be that attempt at the tick so many
// periods after first.
func (j *cronJobs) expect(first cronRun, periods, attempt int) cronRun {
	j.t.Helper()
	run := j.next()
	if got := run.Time.Sub(first.Time); got != time.Duration(periods)*cronPeriod || run.Attempt != attempt {
		j.t.Fatalf("attempt %d at the tick after %v, want attempt %d after %d periods", run.Attempt, got, attempt, periods)
	}
	return run
}

// awaitStatus waits until the stored status satisfies ok.
func awaitStatus(t *testing.T, ctx context.Context, s zk.SessionSource, ok func(recipes.CronStatus) bool) (st recipes.CronStatus) {
	t.Helper()
	eventually(t, "the status is not as expected", func() bool {
		var err error
		st, err = (&recipes.Cron{Session: s, Path: cronPath}).Status(ctx)
		return err == nil && ok(st)
	})
	return st
}

func hasFinished(run cronRun) func(recipes.CronStatus) bool {
	return func(st recipes.CronStatus) bool { return st.Last.Equal(run.Time) && !st.Finished.IsZero() }
}

// Each tick runs once and on time, though the clocks are an hour apart and the
// job moves from instance to instance (CRON-S1, CRON-S3, CRON-L1).
func TestCronOncePerTick(t *testing.T) {
	skewed := zktest.Config{Configure: func(i int, cfg *zk.Config) {
		cfg.Now = func() time.Time { return time.Now().Add(time.Duration(i+1) * time.Hour) }
	}}
	onScene(t, skewed, func(t *testing.T, ctx context.Context, sc *scene) {
		_, err := newCron(sc.s[0]).Status(ctx)
		wants(t, err, zk.ErrNoNode)
		jobs := newCronJobs(t, ctx)
		var stops []func() error
		for i, s := range sc.s {
			stops = append(stops, jobs.start(i, newCron(s)))
		}
		run := jobs.next()
		for range 3 {
			if late := run.Session().Now().Sub(run.Time); late < 0 || late > time.Second || time.Until(run.Time) < time.Hour/2 {
				t.Errorf("the run of %v is %v late, at local time %v, want 0 to 1s late, and at least half an hour ahead of local time", run.Time, late, time.Now())
			}
			st := awaitStatus(t, ctx, sc.s[0], func(st recipes.CronStatus) bool { return st.Running })
			if !st.Last.Equal(run.Time) || st.Next.Sub(st.Last) != cronPeriod || st.Token != run.Token() ||
				st.Schedule != "every 10s" || st.Location != "UTC" || st.Runner == "" || st.Skipped != 0 {
				t.Errorf("while it runs: %+v, want the tick %v, token %v, a runner, every 10s in UTC and nothing skipped", st, run.Time, run.Token())
			}
			run.result <- nil
			st = awaitStatus(t, ctx, sc.s[0], hasFinished(run))
			if st.Running || st.Error != "" || st.Succeeded != st.Finished {
				t.Errorf("after the run: %+v, want it finished with success", st)
			}
			wants(t, stops[run.instance](), context.Canceled)
			stops[run.instance] = jobs.start(run.instance, newCron(sc.s[run.instance]))
			before := run
			run = jobs.expect(before, 1, 1)
			if run.Token() <= before.Token() {
				t.Errorf("token %v after %v, want a greater one", run.Token(), before.Token())
			}
		}
		for _, stop := range stops {
			stop()
		}
	})
}

// A run whose instance crashes is repeated, up to MaxAttempts (CRON-S2).
func TestCronRetryAfterCrash(t *testing.T) {
	for name, c := range map[string]struct{ max, attempts int }{"default": {0, 3}, "at most once": {1, 1}} {
		t.Run(name, func(t *testing.T) {
			testsize.LongUnless(t, name == "default")
			bubble(t, 3, short, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
				jobs := newCronJobs(t, ctx)
				start := func(i int) {
					cron := recipes.NewCron(source(ctx, cl.Member(i)), cronPath, recipes.Every(6*cronPeriod))
					cron.MaxAttempts = c.max
					jobs.start(i, cron)
				}
				for i := range 3 {
					start(i)
				}
				first := jobs.next()
				for run, attempt := first, 1; ; attempt++ {
					must(t, crashMember(cl, run.instance))
					must(t, cl.Restart(ctx, run.instance))
					start(run.instance)
					if attempt == c.attempts {
						break
					}
					run = jobs.expect(first, 0, attempt+1)
				}
				if st := awaitStatus(t, ctx, source(ctx, cl.Member(0)), hasFinished(first)); !strings.Contains(st.Error, "interrupted") {
					t.Errorf("got %+v, want an interrupted run", st)
				}
				jobs.expect(first, 6, 1)
			})
		})
	}
}

// A partitioned instance is told before its run is repeated, and its writes are
// fenced (CRON-S2, CRON-S3).
func TestCronPartition(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs := newCronJobs(t, ctx)
		defer jobs.start(0, newCron(sc.s[0]))()
		first := jobs.next()
		sc.suspend(t, 0)
		st := awaitStatus(t, ctx, sc.s[1], func(st recipes.CronStatus) bool { return st.Attempt == 1 && !st.Running })
		if !st.Finished.IsZero() || first.ctx.Err() == nil {
			t.Errorf("without an instance: %+v, %v, want an unfinished run whose context has ended", st, first.ctx.Err())
		}
		defer jobs.start(1, newCron(sc.s[1]))()
		if again := jobs.expect(first, 0, 2); again.Token() <= first.Token() {
			t.Errorf("token %v after %v, want a greater one", again.Token(), first.Token())
		}
		healCluster(sc.c)
		if _, err := first.Fenced().Create(ctx, "/late", nil, zk.Persistent); err == nil {
			t.Error("the first attempt can still write")
		}
	})
}

// Graceful shutdowns use up no attempts, unless there is only one (CRON-S2).
func TestCronShutdown(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs, cron := newCronJobs(t, ctx), newCron(sc.s[0])
		stop := jobs.start(0, cron)
		first := jobs.next()
		for attempt := 2; attempt < 6; attempt++ {
			wants(t, stop(), context.Canceled)
			stop = jobs.start(0, cron)
			jobs.expect(first, 0, attempt)
		}
		stop()
		must(t, sc.s[0].DeleteTree(ctx, cronPath))
		cron.MaxAttempts = 1
		stop = jobs.start(0, cron)
		first = jobs.next()
		stop()
		defer jobs.start(0, cron)()
		jobs.expect(first, 1, 1)
	})
}

// A job that succeeds during the shutdown is not repeated.
func TestCronFinishesDuringShutdown(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		running, stop := context.WithCancel(ctx)
		defer stop()
		err := newCron(sc.s[0]).Run(running, func(context.Context, *recipes.Tick) error { stop(); return nil })
		if st, _ := newCron(sc.s[0]).Status(ctx); !recipes.Ended(running, err) || st.Succeeded.IsZero() {
			t.Errorf("got %+v, %v, want a successful run, and the context's error", st, err)
		}
	})
}

// No instance runs for four ticks and a half (CRON-S5).
func TestCronMissedTicks(t *testing.T) {
	for name, c := range map[string]struct {
		catchUp  bool
		maxDelay time.Duration
		want     []int
		skipped  int64
	}{
		"newest":        {false, 0, []int{4, 5}, 3},
		"all":           {true, 0, []int{1, 2, 3, 4, 5}, 0},
		"none":          {false, 2 * time.Second, []int{5}, 4},
		"all of a time": {true, 2 * cronPeriod, []int{3, 4, 5}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			testsize.LongUnless(t, name == "newest")
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				jobs, cron := newCronJobs(t, ctx), newCron(sc.s[0])
				cron.CatchUp, cron.MaxDelay = c.catchUp, c.maxDelay
				stop := jobs.start(0, cron)
				first := jobs.next()
				first.result <- nil
				awaitStatus(t, ctx, sc.s[0], hasFinished(first))
				stop()
				time.Sleep(9 * cronPeriod / 2)
				defer jobs.start(0, cron)()
				for _, periods := range c.want {
					jobs.expect(first, periods, 1).result <- nil
				}
				if st, err := cron.Status(ctx); err != nil || st.Skipped != c.skipped {
					t.Errorf("got %+v, %v, want %d skipped", st, err, c.skipped)
				}
			})
		})
	}
}

// A run lasts for two ticks and a half (CRON-S5).
func TestCronOverlap(t *testing.T) {
	for name, c := range map[string]struct {
		overlap recipes.Overlap
		catchUp bool
		want    []int
	}{
		"skip":         {recipes.OverlapSkip, false, []int{3}},
		"wait":         {recipes.OverlapWait, false, []int{2, 3}},
		"wait for all": {recipes.OverlapWait, true, []int{1, 2, 3}},
		"cancel":       {recipes.OverlapCancel, false, []int{1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
				jobs, cron := newCronJobs(t, ctx), newCron(sc.s[0])
				cron.Overlap, cron.CatchUp = c.overlap, c.catchUp
				defer jobs.start(0, cron)()
				first := jobs.next()
				time.Sleep(5 * cronPeriod / 2)
				if canceled := first.ctx.Err() != nil; canceled != (c.overlap == recipes.OverlapCancel) {
					t.Errorf("canceled: %v, want %v", canceled, !canceled)
				}
				first.result <- nil
				for _, periods := range c.want {
					jobs.expect(first, periods, 1).result <- nil
				}
			})
		})
	}
}

// An error or a panic is stored and logged, and the next tick runs.
func TestCronFailures(t *testing.T) {
	log := &logged{}
	onScene(t, logTo(log), func(t *testing.T, ctx context.Context, sc *scene) {
		running, stop := context.WithCancel(ctx)
		defer stop()
		calls := 0
		done := started(1, func(int) error {
			return newCron(sc.s[0]).Run(running, func(context.Context, *recipes.Tick) error {
				calls++
				if calls == 1 {
					return errors.New("smtp: \xff" + strings.Repeat("é", 1000))
				}
				panic("a bug")
			})
		})
		for i, want := range []string{"smtp", "panic: a bug"} {
			st := awaitStatus(t, ctx, sc.s[0], func(st recipes.CronStatus) bool { return strings.HasPrefix(st.Error, want) })
			if st.Attempt != 1 || st.Failures != i+1 || !st.Succeeded.IsZero() || len(st.Error) > 1024 || !utf8.ValidString(st.Error) || !log.Has(want) {
				t.Errorf("got %+v, want %d failures of one attempt each, logged and with a short, valid error", st, i+1)
			}
		}
		stop()
		wants(t, soon(t, "Run does not return", done), context.Canceled)
	})
}

// A release with a denser schedule does not take the past for missed ticks.
func TestCronScheduleChanges(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs := newCronJobs(t, ctx)
		stop := jobs.start(0, recipes.NewCron(sc.s[0], cronPath, recipes.Daily(12, 0)))
		awaitStatus(t, ctx, sc.s[0], func(st recipes.CronStatus) bool { return st.Next.Hour() == 12 })
		time.Sleep(7 * cronPeriod / 2)
		stop()
		cron, changed := newCron(sc.s[1]), sc.s[1].Now()
		cron.CatchUp, cron.Location = true, time.FixedZone("east", 3600)
		defer jobs.start(1, cron)()
		if run := jobs.next(); run.Time.Before(changed) || run.Time.Sub(changed) > cronPeriod || run.Time.Location() != cron.Location {
			t.Errorf("changed at %v, first tick at %v, want it within %v, in %v", changed, run.Time, cronPeriod, cron.Location)
		}
	})
}

// A tick that was missed stays due under a new schedule, and the policies apply
// to it (CRON-S5).
func TestCronNewScheduleKeepsDueTick(t *testing.T) {
	for name, c := range map[string]struct {
		schedule recipes.Schedule
		catchUp  bool
		maxDelay time.Duration
		want     []string
		skipped  int64
	}{
		"earlier":    {recipes.Daily(2, 0), false, 0, []string{"02:30"}, 0},
		"later":      {recipes.Daily(2, 45), false, 0, []string{"02:45"}, 1},
		"later, all": {recipes.Daily(2, 45), true, 0, []string{"02:30", "02:45"}, 0},
		"too late":   {recipes.Daily(2, 0), true, time.Minute, nil, 1},
		"ended":      {ticksAt{}, false, 0, []string{"02:30"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
				jobs, m := newCronJobs(t, ctx), cl.Member(0)
				stop := jobs.start(0, recipes.NewCron(source(ctx, m), cronPath, recipes.Daily(2, 30)))
				old := awaitStatus(t, ctx, source(ctx, m), func(recipes.CronStatus) bool { return true })
				stop()
				must(t, cl.Advance(ctx, time.Until(old.Next)+30*time.Minute))
				cron := recipes.NewCron(source(ctx, m), cronPath, c.schedule)
				cron.CatchUp, cron.MaxDelay = c.catchUp, c.maxDelay
				defer jobs.start(0, cron)()
				for _, want := range c.want {
					run := jobs.next()
					run.result <- nil
					if run.Time.Format("15:04") != want || run.Time.Day() != old.Next.Day() {
						t.Errorf("tick %v, want %s", run.Time, want)
					}
				}
				st := awaitStatus(t, ctx, source(ctx, m), func(st recipes.CronStatus) bool { return st.Next.Day() != old.Next.Day() || st.Next.IsZero() })
				if st.Skipped != c.skipped || len(jobs.runs) > 0 {
					t.Errorf("%d more runs, %+v, want none, and %d skipped", len(jobs.runs), st, c.skipped)
				}
			})
		})
	}
}

// The leader notices that the clocks were set forward, though nothing is
// written (CRON-L1).
func TestCronClocksStep(t *testing.T) {
	var ahead atomic.Int64
	cfg := zktest.Config{Base: zk.Config{Now: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }}}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := newCronJobs(t, ctx)
		jobs.start(0, recipes.NewCron(source(ctx, c.Member(0)), cronPath, recipes.Daily(12, 0)))
		st := awaitStatus(t, ctx, source(ctx, c.Member(0)), func(recipes.CronStatus) bool { return true })
		ahead.Store(int64(time.Until(st.Next)))
		if run := jobs.next(); !run.Time.Equal(st.Next) {
			t.Errorf("tick %v, want %v", run.Time, st.Next)
		}
	})
}

// ticksAt is a schedule that ends.
type ticksAt []time.Time

func (s ticksAt) Next(t time.Time) time.Time {
	if i := slices.IndexFunc(s, t.Before); i >= 0 {
		return s[i]
	}
	return time.Time{}
}

func TestCronScheduleEnds(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs := newCronJobs(t, ctx)
		stop := jobs.start(0, recipes.NewCron(sc.s[0], cronPath, ticksAt{sc.s[0].Now().Add(cronPeriod)}))
		run := jobs.next()
		run.result <- nil
		if st := awaitStatus(t, ctx, sc.s[0], hasFinished(run)); !st.Next.IsZero() {
			t.Errorf("got %+v, want no next tick", st)
		}
		time.Sleep(cronPeriod)
		wants(t, stop(), context.Canceled)
		if len(jobs.runs) > 0 {
			t.Error("it ran again")
		}
	})
}

func TestCronBadInput(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		s := sc.s[0]
		job := func(context.Context, *recipes.Tick) error { return nil }
		for _, spoil := range []func(*recipes.Cron){
			func(c *recipes.Cron) { c.Session = nil },
			func(c *recipes.Cron) { c.Path = "report" },
			func(c *recipes.Cron) { c.Schedule = nil },
			func(c *recipes.Cron) { c.Schedule = recipes.Every(0) },
			func(c *recipes.Cron) { c.Schedule = recipes.Every(-time.Hour) },
			func(c *recipes.Cron) { c.Schedule = recipes.Daily(24, 0) },
			func(c *recipes.Cron) { c.Schedule = recipes.Daily(1, -1) },
			func(c *recipes.Cron) { c.MaxDelay = -1 },
			func(c *recipes.Cron) { c.MaxAttempts = -1 },
			func(c *recipes.Cron) { c.Overlap = recipes.OverlapCancel + 1 },
		} {
			cron := newCron(s)
			spoil(cron)
			wants(t, cron.Run(ctx, job), zk.ErrBadArguments)
		}
		wants(t, newCron(s).Run(ctx, nil), zk.ErrBadArguments)
		if _, found, err := s.Exists(ctx, cronPath); found || err != nil {
			t.Fatalf("bad input has created a znode: %v", err)
		}
		for _, data := range []string{"", "{}", "nonsense"} {
			must(t, recipes.NewValue[string](s, cronPath+"/cron-status").Set(ctx, data))
			_, err := newCron(s).Status(ctx)
			for _, err := range []error{err, newCron(s).Run(ctx, job)} {
				if _, ok := errors.AsType[*recipes.DecodeError](err); !ok {
					t.Errorf("status %q: %v, want a DecodeError", data, err)
				}
			}
		}
	})
}

func TestCronWritesNothingBetweenTicks(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		holdClients(c)
		running, stop := context.WithCancel(ctx)
		ended := started(1, func(int) error {
			return recipes.NewCron(s, "/cron", recipes.Daily(12, 0)).Run(running, func(context.Context, *recipes.Tick) error { return nil })
		})
		time.Sleep(30 * time.Second)
		before := c.Member(0).Applied()
		time.Sleep(5 * time.Minute)
		if after := c.Member(0).Applied(); after != before {
			t.Errorf("the zxid has gone from %v to %v, want no write", before, after)
		}
		stop()
		wants(t, <-ended, context.Canceled)
	})
}
