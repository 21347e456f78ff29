// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// cronTool is the job as a tool sees it, which does not know the schedule.
func cronTool(s zk.SessionSource) *recipes.Cron { return recipes.NewCron(s, cronPath, nil) }

// none lets d pass, in which the job must not run.
func (j *cronJobs) none(d time.Duration) {
	j.t.Helper()
	select {
	case run := <-j.runs:
		j.t.Fatalf("attempt %d at %v runs, want no run", run.Attempt, run.Time)
	case <-time.After(d):
	}
}

// A pause lets a run finish, outlasts a restart, and drops its ticks. Those
// after the resume are caught up on, though no instance ran then (CRON-S6).
func TestCronPause(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs, cron, tool := newCronJobs(t, ctx), newCron(sc.s[0]), cronTool(sc.s[1])
		cron.CatchUp = true
		stop := jobs.start(0, cron)
		first := jobs.next()
		must(t, tool.SetPaused(ctx, true))
		must(t, tool.SetPaused(ctx, true))
		first.result <- nil
		if st := awaitStatus(t, ctx, sc.s[1], hasFinished(first)); !st.Paused || !st.Next.IsZero() || st.Error != "" {
			t.Errorf("paused: %+v, want Paused, no next tick and no error", st)
		}
		jobs.none(3 * cronPeriod / 2)
		stop()
		stop = jobs.start(0, cron)
		jobs.none(cronPeriod)
		must(t, tool.SetPaused(ctx, false))
		jobs.expect(first, 3, 1).result <- nil

		must(t, tool.SetPaused(ctx, true))
		jobs.none(3 * cronPeriod / 2)
		stop()
		must(t, tool.SetPaused(ctx, false))
		time.Sleep(2 * cronPeriod)
		must(t, tool.SetPaused(ctx, false)) // it is no new resume
		if st, err := tool.Status(ctx); err != nil || st.Paused || st.Next.Sub(first.Time) < 4*cronPeriod || !st.Next.Before(sc.s[1].Now()) {
			t.Errorf("resumed, and overdue: %+v, %v, want no pause, and a next tick in the past, at least four periods after the first", st, err)
		}
		defer jobs.start(0, cron)()
		for periods := 5; periods <= 7; periods++ {
			jobs.expect(first, periods, 1).result <- nil
		}
		if st, err := tool.Status(ctx); err != nil || st.Skipped != 0 {
			t.Errorf("got %+v, %v, want no skipped tick", st, err)
		}
	})
}

// An operator can stop a job that brings down one instance after the other.
func TestCronPauseHoldsRetry(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs, tool := newCronJobs(t, ctx), cronTool(sc.s[1])
		stop := jobs.start(0, newCron(sc.s[0]))
		first := jobs.next()
		must(t, tool.SetPaused(ctx, true))
		stop()
		defer jobs.start(1, newCron(sc.s[1]))()
		jobs.none(cronPeriod)
		must(t, tool.SetPaused(ctx, false))
		jobs.expect(first, 0, 2)
	})
}

// A leader that has not heard of the pause yet starts no tick (CRON-S6).
func TestCronPauseStopsStaleLeader(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs := newCronJobs(t, ctx)
		defer jobs.start(0, newCron(sc.s[0]))()
		first := jobs.next()
		first.result <- nil
		time.Sleep(cronPeriod - 200*time.Millisecond)
		isolateMember(sc.c, sc.at[0])
		must(t, cronTool(sc.s[1]).SetPaused(ctx, true))
		time.Sleep(400 * time.Millisecond)
		healCluster(sc.c)
		jobs.none(cronPeriod)
	})
}

// delay is a schedule like robfig/cron's @every.
type delay time.Duration

func (d delay) Next(t time.Time) time.Time { return t.Add(time.Duration(d)) }

// A request starts one run at once, and does not move the schedule (CRON-S7).
func TestCronRunNow(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs, tool := newCronJobs(t, ctx), cronTool(sc.s[1])
		cron := recipes.NewCron(sc.s[0], cronPath, delay(time.Hour))
		stop := jobs.start(0, cron)
		before := awaitStatus(t, ctx, sc.s[1], func(recipes.CronStatus) bool { return true })
		time.Sleep(cronPeriod)
		asked := sc.s[1].Now()
		must(t, tool.RunNow(ctx))
		first := jobs.next()
		if !first.Manual || first.Attempt != 1 || first.Time.Sub(asked).Abs() > time.Second {
			t.Errorf("asked at %v: %+v, want attempt 1 of a manual run within 1s of that", asked, first.Tick)
		}
		must(t, tool.RunNow(ctx))
		must(t, tool.RunNow(ctx))
		if st, err := tool.Status(ctx); err != nil || !st.Requested || !st.Running || !st.Manual {
			t.Errorf("got %+v, %v, want a manual run, and another requested", st, err)
		}

		stop() // the interrupted run goes first, and does not serve the request
		defer jobs.start(0, cron)()
		again := jobs.expect(first, 0, 2)
		again.result <- nil
		second := jobs.next()
		second.result <- nil
		if !again.Manual || !second.Manual || !second.Time.After(first.Time) {
			t.Errorf("%+v, then %+v, want two manual runs, the second one later", again.Tick, second.Tick)
		}
		jobs.none(cronPeriod)
		if st, err := tool.Status(ctx); err != nil || st.Requested || !st.Next.Equal(before.Next) {
			t.Errorf("%+v, %v, want no request, and the next tick still at %v", st, err, before.Next)
		}
	})
}

// The ticks of a pause do not cancel a manual run, and the pause stays.
func TestCronRunNowWhilePaused(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs, cron, tool := newCronJobs(t, ctx), newCron(sc.s[0]), cronTool(sc.s[1])
		cron.Overlap = recipes.OverlapCancel
		defer jobs.start(0, cron)()
		awaitStatus(t, ctx, sc.s[1], func(recipes.CronStatus) bool { return true })
		must(t, tool.SetPaused(ctx, true))
		must(t, tool.RunNow(ctx))
		run := jobs.next()
		jobs.none(2 * cronPeriod)
		if !run.Manual || run.ctx.Err() != nil {
			t.Errorf("got %+v, %v, want a manual run that is not canceled", run.Tick, run.ctx.Err())
		}
		run.result <- nil
		jobs.none(2 * cronPeriod)
		must(t, tool.SetPaused(ctx, false))
		if run := jobs.next(); run.Manual || !run.Time.Equal(run.Time.Truncate(cronPeriod)) {
			t.Errorf("after the pause: %+v, want a scheduled tick at a multiple of %v", run.Tick, cronPeriod)
		}
	})
}

// A job that writes its status all the time does not starve a distant operator.
func TestCronPauseOverSlowLink(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		running, stop := context.WithCancel(ctx)
		done := started(1, func(int) error {
			return recipes.NewCron(source(ctx, c.Member(0)), cronPath, recipes.Every(50*time.Millisecond)).
				Run(running, func(context.Context, *recipes.Tick) error { return nil })
		})
		tool := cronTool(client(t, ctx, c))
		c.ClientNetwork().Latency(200*time.Millisecond, 200*time.Millisecond)
		soon, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		must(t, tool.SetPaused(soon, true))
		stop()
		<-done
	})
}

func TestCronControlsRefuse(t *testing.T) {
	onScene(t, zktest.Config{}, func(t *testing.T, ctx context.Context, sc *scene) {
		tool := cronTool(sc.s[1])
		wants(t, tool.SetPaused(ctx, true), zk.ErrNoNode)
		wants(t, tool.SetPaused(ctx, false), zk.ErrNoNode)
		wants(t, tool.RunNow(ctx), zk.ErrNoNode)
		wants(t, cronTool(nil).RunNow(ctx), zk.ErrBadArguments)
		if _, found, err := sc.s[1].Exists(ctx, cronPath); found || err != nil {
			t.Fatalf("a refusal has created a znode: %v", err)
		}

		stop := newCronJobs(t, ctx).start(0, newCron(sc.s[0]))
		awaitStatus(t, ctx, sc.s[1], func(recipes.CronStatus) bool { return true })
		must(t, tool.SetPaused(ctx, true))
		stop()
		_, err := sc.s[1].Set(ctx, cronPath+"/cron-control", []byte("nonsense"), zk.AnyVersion)
		must(t, err)
		_, err = tool.Status(ctx)
		for _, err := range []error{err, tool.RunNow(ctx), newCron(sc.s[1]).Run(ctx, func(context.Context, *recipes.Tick) error { return nil })} {
			if _, ok := errors.AsType[*recipes.DecodeError](err); !ok {
				t.Errorf("got %v, want a DecodeError", err)
			}
		}
	})
}
