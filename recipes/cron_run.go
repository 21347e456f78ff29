// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/timings"
	"github.com/zk/zk/internal/zkpath"
)

const (
	defaultCronAttempts = 3
	maxCronError        = 1024 // bytes of CronStatus.Error
	minCronStatus       = 512  // bytes that hold any brief status, besides its schedule

	// cronRecheck is the longest sleep of a leader. The ensemble's time can step
	// forward, which a local timer does not notice.
	cronRecheck = time.Minute
)

var errOverlap = errors.New("recipes: the next tick is due")

// cronRunner is the state of one call of Cron.Run.
//
// Invariant: job is called only after a fenced write has stored its tick and
// attempt. The next leader reads that record, so it starts no attempt twice.
type cronRunner struct {
	cron  *Cron
	job   func(ctx context.Context, tick *Tick) error
	ticks calendar
	log   *slog.Logger
}

func newCronRunner(c *Cron, job func(context.Context, *Tick) error, log *slog.Logger) *cronRunner {
	ticks := calendar{schedule: c.Schedule, zone: cmp.Or(c.Location, time.UTC)}
	return &cronRunner{cron: c, job: job, ticks: ticks, log: log.With("path", c.Path)}
}

func (r *cronRunner) scheduleError() error {
	if at := r.ticks.stuckAt; !at.IsZero() {
		return badArgument("cron", r.cron.Path, fmt.Sprintf("invalid schedule: Next(%v) is not after that time", at))
	}
	return nil
}

// lead runs the job's ticks for one leadership.
func (r *cronRunner) lead(ctx context.Context, l *Leadership) error {
	for ctx.Err() == nil {
		err := r.outlastLimits(ctx, func() error { return r.obey(ctx, l.Held) })
		switch {
		case errors.Is(err, zk.ErrUnavailable):
			// A write may have an unknown outcome. Ending this leadership
			// fences that write, and the next leader reads what is stored.
			return nil
		case errors.Is(err, ErrLost):
			return nil // another instance has taken over
		case err != nil && !isConflict(err): // after a conflict, obey reads what an operator has changed
			return err
		}
	}
	return nil
}

// outlastLimits keeps the leadership while it waits, because a quota could refuse
// the next campaign.
func (r *cronRunner) outlastLimits(ctx context.Context, fn func() error) error {
	return outlastLimits(ctx, r.cron.Session, "no room to run a cron job", r.cron.Path, fn)
}

// obey reads the control, and runs ticks until it changes.
func (r *cronRunner) obey(ctx context.Context, h *Held) error {
	s := h.Session()
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	_, _, events, err := s.ExistsW(watching, zkpath.Join(r.cron.Path, layout.CronControl))
	if err != nil {
		return err
	}
	control, err := readCronControl(ctx, s, r.cron.Path)
	for err == nil {
		select {
		case <-events: // the control has changed
			return nil
		case <-ctx.Done():
			return nil
		default:
			err = r.step(ctx, h, control, events)
		}
	}
	return err
}

// step stores what is to happen next. Then it runs a tick, or waits for one or
// for a change of the control.
func (r *cronRunner) step(ctx context.Context, h *Held, control cronControl, changed <-chan zk.Event) error {
	s := h.Session()
	stored, z, err := readCronRecord(ctx, s, r.cron.Path)
	if err != nil {
		return err
	}
	rec, now := stored, s.Now().UTC()
	start := r.plan(&rec, control, now)
	if err := r.scheduleError(); err != nil {
		return err
	}
	var extra []zk.Op
	if start {
		rec.Runner, rec.Token, rec.Started = string(contenderData(s, nil)), h.Token(), now
		if extra, err = control.startOps(rec.Attempt == 1); err != nil {
			return err
		}
	}
	if rec != stored {
		if z.Stat, err = r.store(ctx, h, z, &rec, extra...); err != nil {
			return err
		}
		r.logSkipped(rec.Skipped-stored.Skipped, "missed")
	}
	overlap, next := r.cron.Overlap, rec.Next
	if control.Paused { // no tick comes, so none can overlap
		overlap, next = OverlapWait, time.Time{}
	}
	if start {
		return r.run(ctx, h, z, &rec, overlap)
	}
	awaitTick(ctx, s, next, changed)
	return nil
}

// plan brings rec up to date, and reports whether it has begun an attempt.
func (r *cronRunner) plan(rec *cronRecord, control cronControl, now time.Time) bool {
	r.adopt(rec, now)
	if control.Paused {
		return control.Requested && (r.retry(rec, now) || rec.beginManual(now))
	}
	// This drops the ticks of a pause. Last counts too, because it may be a manual
	// run on a member whose time was slightly ahead.
	if over := latest(control.Resumed, rec.Last); rec.due(over) {
		r.advance(rec, over)
	}
	return r.retry(rec, now) || r.startDue(rec, now) || control.Requested && rec.beginManual(now)
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// store writes rec. The job may be the cleanup, so it has to run in a full tree or a
// used-up quota too. A full tree takes a short status, and a quota a write that keeps the
// znode's size. So the status is padded, and does without its texts if they need more room.
func (r *cronRunner) store(
	ctx context.Context, h *Held, z zk.Znode, rec *cronRecord, extra ...zk.Op,
) (st zk.Stat, err error) {
	type padded struct {
		rec  cronRecord
		size int
	}
	choices := []padded{{*rec, minCronStatus + len(rec.Schedule)}, {rec.brief(), z.Stat.DataLength}}
	err = writeWhatFits(choices, noRoom, func(c padded, _ error) error {
		data, err := json.Marshal(c.rec)
		if err != nil {
			return fmt.Errorf("recipes: encoding the status of %s: %w", r.cron.Path, err)
		}
		data = append(data, strings.Repeat(" ", max(c.size-len(data), 0))...)
		st, err = replace(ctx, h.Fenced(), z, data, extra...)
		return err
	})
	return st, err
}

// brief returns rec without the texts that only operators read.
func (rec *cronRecord) brief() cronRecord {
	short := *rec
	short.Runner = ""
	if len(short.Error) > len(noRoomForError) {
		short.Error = noRoomForError
	}
	return short
}

// adopt makes rec follow this instance's schedule, if it is new or was written
// for another one. A tick of the old schedule that is due stays the next one,
// and the new schedule goes on from there.
func (r *cronRunner) adopt(rec *cronRecord, now time.Time) {
	rec.Schedule, rec.Location = describeSchedule(r.cron.Schedule), r.ticks.zone.String()
	if rec.due(now) || !rec.Cursor.IsZero() && r.ticks.next(rec.Cursor).Equal(rec.Next) {
		return
	}
	// Nothing was missed before the old schedule's next tick.
	r.advance(rec, latest(now, rec.Cursor))
}

// due reports whether the next tick is at or before t.
func (s *CronStatus) due(t time.Time) bool { return !s.Next.IsZero() && !s.Next.After(t) }

// advance moves the cursor to t.
func (r *cronRunner) advance(rec *cronRecord, t time.Time) {
	rec.Cursor, rec.Next = t.UTC(), r.ticks.next(t).UTC()
}

// skip drops the ticks up to limit.
func (r *cronRunner) skip(rec *cronRecord, limit time.Time) {
	if rec.due(limit) {
		last, n := r.ticks.through(rec.Next, limit)
		rec.Skipped += n
		r.advance(rec, last)
	}
}

func (r *cronRunner) logSkipped(n int64, reason string) {
	if n > 0 {
		r.log.Warn("cron ticks skipped", "ticks", n, "reason", reason)
	}
}

// retry begins another attempt at an interrupted run, and reports whether it
// did. A run that has used up its attempts has failed.
func (r *cronRunner) retry(rec *cronRecord, now time.Time) bool {
	if !rec.unfinished() {
		return false
	}
	if rec.Attempt-rec.Stops < cmp.Or(r.cron.MaxAttempts, defaultCronAttempts) {
		rec.Attempt++
		return true
	}
	r.fail(rec, fmt.Errorf("interrupted in attempt %d, and not retried", rec.Attempt))
	rec.Finished = now
	return false
}

// startDue applies the policies for missed ticks. It begins the run of the tick
// that is left, and reports whether there is one.
func (r *cronRunner) startDue(rec *cronRecord, now time.Time) bool {
	if r.cron.MaxDelay > 0 {
		r.skip(rec, now.Add(-r.cron.MaxDelay).Add(-1))
	}
	if !rec.due(now) {
		return false
	}
	tick := rec.Next
	if !r.cron.CatchUp {
		var n int64
		tick, n = r.ticks.through(tick, now)
		rec.Skipped += n - 1
	}
	r.advance(rec, tick)
	rec.begin(rec.Cursor)
	return true
}

// begin makes the first attempt at tick the last run.
func (rec *cronRecord) begin(tick time.Time) {
	rec.Last, rec.Manual, rec.Attempt, rec.Stops, rec.Finished, rec.Error = tick, false, 1, 0, time.Time{}, ""
}

// beginManual begins an extra run, and returns true. The cursor stays, because
// moving it would shift a schedule that counts a fixed delay from the last
// tick.
func (rec *cronRecord) beginManual(now time.Time) bool {
	rec.begin(latest(now, rec.Last.Add(1))) // each run has its own idempotency key
	rec.Manual = true
	return true
}

// fail logs why the last run has failed, and notes it in rec.
func (r *cronRunner) fail(rec *cronRecord, err error) {
	r.log.Error("cron job failed", "tick", rec.Last, "attempt", rec.Attempt, "err", err)
	rec.Failures++
	text := cmp.Or(strings.ToValidUTF8(err.Error(), "?"), "failed")
	rec.Error = strings.ToValidUTF8(text[:min(len(text), maxCronError)], "")
}

// run calls the job for the run that rec has begun, and stores the outcome.
func (r *cronRunner) run(ctx context.Context, h *Held, z zk.Znode, rec *cronRecord, overlap Overlap) error {
	s := h.Session()
	defer announceJobs(ctx, ctx, s, func() bool { return true })()
	running := ctx
	if overlap == OverlapCancel {
		ahead := *rec
		r.skip(&ahead, rec.Started) // only a tick that comes after the start cancels the run
		if !ahead.Next.IsZero() {
			left := ahead.Next.Sub(s.Now())
			// A timeout lets the job see its deadline. The alarm below also
			// notices a step of the ensemble's time.
			timed, cancel := context.WithTimeoutCause(ctx, left, errOverlap)
			defer cancel()
			var interrupt context.CancelCauseFunc
			running, interrupt = context.WithCancelCause(timed)
			defer interrupt(nil)
			defer newAlarm(s, left, func() { interrupt(errOverlap) }).stop()
		}
	}
	tick := &Tick{Held: h, Time: rec.Last.In(r.ticks.zone), Attempt: rec.Attempt, Manual: rec.Manual}
	run := beginRun(s, timings.Cron, r.cron.Path, "")
	err := runJob(func() error { return r.job(running, tick) })
	run.End(outcomeOfRun(ctx, err))
	if lost := h.Err(); lost != nil {
		logPanic(r.log, "cron job panicked", err)
		r.log.Warn("cron job interrupted: leadership lost", "tick", rec.Last, "attempt", rec.Attempt, "err", lost)
		<-ctx.Done() // the loss of h cancels ctx
		return nil
	}
	if err != nil && ctx.Err() != nil && r.cron.MaxAttempts != 1 {
		logPanic(r.log, "cron job panicked", err)
		rec.Stops++
	} else {
		if err != nil && context.Cause(running) == errOverlap && !errors.Is(err, errOverlap) {
			err = fmt.Errorf("%w: %w", errOverlap, err)
		}
		r.finish(rec, overlap, s.Now().UTC(), err)
	}
	// The outcome is stored during a shutdown too, or the run would be repeated.
	// For the same reason, only this write is tried again at a limit.
	return r.outlastLimits(ctx, func() error {
		return finishWithin(ctx, s, s.Timeout(), func(rest context.Context) error {
			_, err := r.store(rest, h, z, rec)
			return err
		})
	})
}

// finish notes the outcome of the last run, and applies OverlapSkip.
func (r *cronRunner) finish(rec *cronRecord, overlap Overlap, now time.Time, err error) {
	rec.Finished = now
	if err != nil {
		r.fail(rec, err)
	} else {
		rec.Succeeded, rec.Failures = now, 0
	}
	if overlap == OverlapSkip && !rec.due(rec.Started) {
		before := rec.Skipped
		r.skip(rec, now.Add(-1))
		r.logSkipped(rec.Skipped-before, "overlap")
	}
}

// awaitTick sleeps until next, which may be zero, or until changed fires, but
// for at most cronRecheck.
func awaitTick(ctx context.Context, s *zk.Session, next time.Time, changed <-chan zk.Event) {
	wait := cronRecheck
	if !next.IsZero() {
		wait = min(wait, max(next.Sub(s.Now()), time.Millisecond)) // the ensemble's time counts milliseconds
	}
	select {
	case <-time.After(wait):
	case <-changed:
	case <-ctx.Done():
	}
}
