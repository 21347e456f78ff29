// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/timings"
	"github.com/zk/zk/internal/zkpath"
)

// Cron runs a job once for each tick of a schedule, across all instances that
// call [Cron.Run] with the same Path.
//
// The instances elect one, which runs the job. It goes by the ensemble's time
// ([zk.Session.Now]), never by its own clock, and stores each tick before it
// starts the job. So clock skew cannot start a tick twice. Only a run that was
// interrupted, as by a crash, is repeated. A job thus runs at least once, and
// should use [Tick.Time] as its idempotency key. For at most once see
// MaxAttempts.
//
// Runs do not overlap, unless an instance continues after it has lost the
// leadership, for example because it was paused. So write to the tree through
// Tick.Fenced, and send Tick.Token with everything else. To spread work over
// instances, let the job put it into a Queue.
//
// Jobs spread over the instances: each job prefers one of them at random. It
// moves there between two runs, a few seconds after instances have come or gone.
//
// An instance that has lost its lease while it had a job does not take it back
// for five minutes. Restoring a backup also restores a job's status, so the
// ticks since the backup count as missed.
//
// Layout: PATH/cron-status, persistent, with the [CronStatus] as JSON, padded with spaces;
// PATH/cron-control, persistent, with what [Cron.SetPaused] and [Cron.RunNow] have asked for;
// and PATH/runners, an Election. Delete PATH to forget a job that no instance
// runs any more.
//
// Cost: that of an Election with each instance as an observer, and two writes
// for each run. A move takes up to one write for each instance. While nothing
// else is written, one empty write a minute keeps the ensemble's time current.
type Cron struct {
	_ noCopy

	Session zk.SessionSource // a *zk.Member survives expiry; with a *zk.Session Run returns when that ends
	Path    string

	// Schedule says when the job is due. A new job starts with the first tick in
	// the future. If instances have different schedules or options, as during a
	// rolling update, those of the elected one count. A new schedule starts in the
	// future too, unless a tick of the old one is overdue. That tick counts as
	// missed, and so do those of the new schedule after it.
	Schedule Schedule

	// Location is the time zone of the schedule; nil means UTC. Where daylight
	// saving skips an hour, a tick in it runs an hour later: 02:30 becomes 03:30.
	// Where it repeats an hour, a tick in it runs once. A schedule that also ticks
	// in the hours before and after, such as an hourly one, keeps its pace instead.
	// A zone that is set inside the Schedule, such as robfig/cron's CRON_TZ, gets
	// no such correction.
	Location *time.Location

	// CatchUp runs every missed tick, oldest first. Ticks are missed while no
	// instance runs or there is no quorum. By default only the newest one runs.
	CatchUp bool

	// MaxDelay skips a tick that cannot start within that time; 0 means no limit.
	// Leave room for a failover, which takes up to a session timeout. It does not
	// apply to the retry of an interrupted run.
	MaxDelay time.Duration

	// Overlap says what happens if a tick comes while the job still runs.
	Overlap Overlap

	// MaxAttempts is how often a tick is started if its runs are interrupted by
	// a crash or a lost leadership; 0 means 3. After that it counts as failed.
	// An attempt that is interrupted because Run's context is canceled does not
	// count, so a rolling restart uses up none. But 1 means at most once, with
	// no exception.
	MaxAttempts int
}

// Overlap is a Cron's policy for ticks that come while the job still runs.
type Overlap uint8

const (
	// OverlapSkip drops those ticks. It is the default. While missed ticks are
	// waiting, as with Cron.CatchUp, new ones wait behind them instead.
	OverlapSkip Overlap = iota
	// OverlapWait treats them as missed: the job runs again as soon as it returns.
	OverlapWait
	// OverlapCancel cancels the job's context, and runs the new tick once the job
	// has returned.
	OverlapCancel
)

// Tick is one run of a Cron job. Its Held is the leadership of this instance,
// and is not the job's to release. It may end as soon as the job has returned.
// Token is the same for all runs of one leadership, and higher for each later
// one.
type Tick struct {
	*Held

	Time    time.Time // when the run was due, in the job's time zone; the same for each attempt
	Attempt int       // 1, or more after an interrupted run
	Manual  bool      // it is an extra run that RunNow has asked for
}

// NewCron returns the job at path. Call Run on every instance.
func NewCron(s zk.SessionSource, path string, schedule Schedule) *Cron {
	return &Cron{Session: s, Path: path, Schedule: schedule}
}

// Run takes part in the election, and calls job for each tick while this
// instance leads. job's context is canceled when ctx is, when the leadership is
// lost, and by [OverlapCancel].
//
// If job returns an error, panics or calls runtime.Goexit, the run has failed.
// That is logged and stored in the status, and the tick is not retried. But if
// job fails after ctx was canceled, or if its outcome cannot be stored because
// the leadership is lost, the run was interrupted. The next leader repeats it.
//
// A schedule keeps running in a full tree or a used-up quota. Its status may then
// lack the Runner and the text of the Error. Where a limit refuses even that, or the
// campaign, Run logs it, waits and tries again. A new schedule waits for room.
//
// Run returns only after job has. It returns ctx's error when ctx is canceled,
// which Ended recognises. Other errors: [zk.ErrBadArguments], also for a Schedule
// whose Next does not advance; [*DecodeError] for the stored data; and those of
// [Election.Run] and of every write.
func (c *Cron) Run(ctx context.Context, job func(ctx context.Context, tick *Tick) error) error {
	s, err := session(ctx, c.Session, "cron", c.Path)
	if err != nil {
		return err
	}
	switch {
	case job == nil || c.Schedule == nil:
		return badArgument("cron", c.Path, "nil function or Schedule")
	case c.MaxDelay < 0 || c.MaxAttempts < 0:
		return badArgument("cron", c.Path, "negative MaxDelay or MaxAttempts")
	case c.Overlap > OverlapCancel:
		return badArgument("cron", c.Path, "unknown Overlap")
	}
	r := newCronRunner(c, job, s.Logger())
	if r.ticks.next(s.Now()).IsZero() {
		if err := r.scheduleError(); err != nil {
			return err
		}
		r.log.Warn("cron schedule has no future tick")
	}
	defer announceUse(s, timings.Cron, c.Path, "")()
	challenger := newCronChallenger(c, r.log)
	challenging, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { challenger.run(challenging) })
	return c.election().Run(ctx, []byte(challenger.rank), func(ctx context.Context, l *Leadership) error {
		defer challenger.noteEnd(l.Held)
		return r.lead(ctx, l)
	})
}

func (c *Cron) election() *Election {
	return NewElection(c.Session, zkpath.Join(c.Path, layout.CronRunners))
}
