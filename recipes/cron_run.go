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
)

const (
	defaultCronAttempts = 3
	maxCronError        = 1024 // bytes of CronStatus.Error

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
		err := r.step(ctx, l.Held)
		switch {
		case errors.Is(err, zk.ErrUnavailable):
			return nil // the outcome may be unknown; a new leadership fences that write
		case err != nil && !isConflict(err): // a conflict is an operator's change: read it
			return err
		}
	}
	return nil
}

// step stores what is to happen next. Then it runs a tick, or waits for one.
func (r *cronRunner) step(ctx context.Context, h *Held) error {
	s := h.Session()
	stored, z, err := readCronRecord(ctx, s, r.cron.Path)
	if err != nil {
		return err
	}
	rec, now := stored, s.Now().UTC()
	r.adopt(&rec, now)
	start := r.retry(&rec, now) || r.startDue(&rec, now)
	if err := r.scheduleError(); err != nil {
		return err
	}
	if start {
		rec.Runner, rec.Token, rec.Started = string(contenderData(s, nil)), h.Token(), now
	}
	if rec != stored {
		if z.Stat, err = r.store(ctx, h, z, &rec); err != nil {
			return err
		}
		r.logSkipped(rec.Skipped-stored.Skipped, "missed")
	}
	if start {
		return r.run(ctx, h, z, &rec)
	}
	return awaitTick(ctx, s, rec.Next)
}

func (r *cronRunner) store(ctx context.Context, h *Held, z zk.Znode, rec *cronRecord) (zk.Stat, error) {
	data, err := json.Marshal(rec)
	if err != nil {
		return zk.Stat{}, fmt.Errorf("recipes: encoding the status of %s: %w", r.cron.Path, err)
	}
	return replace(ctx, h.Fenced(), z, data)
}

// adopt makes rec follow this instance's schedule, if it is new or was written
// for another one. A tick of the old schedule that is due stays the next one,
// and the new schedule goes on from there.
func (r *cronRunner) adopt(rec *cronRecord, now time.Time) {
	rec.Schedule, rec.Location = "", r.ticks.zone.String()
	if s, ok := r.cron.Schedule.(fmt.Stringer); ok {
		rec.Schedule = s.String()
	}
	if rec.due(now) || !rec.Cursor.IsZero() && r.ticks.next(rec.Cursor).Equal(rec.Next) {
		return
	}
	// Nothing was missed before the old schedule's next tick.
	if now.Before(rec.Cursor) {
		now = rec.Cursor
	}
	r.advance(rec, now)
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
	rec.Last, rec.Attempt, rec.Stops, rec.Finished, rec.Error = rec.Cursor, 1, 0, time.Time{}, ""
	return true
}

// fail logs why the last run has failed, and notes it in rec.
func (r *cronRunner) fail(rec *cronRecord, err error) {
	r.log.Error("cron job failed", "tick", rec.Last, "attempt", rec.Attempt, "err", err)
	text := cmp.Or(strings.ToValidUTF8(err.Error(), "?"), "failed")
	rec.Error = strings.ToValidUTF8(text[:min(len(text), maxCronError)], "")
}

// run calls the job for the run that rec has begun, and stores the outcome.
func (r *cronRunner) run(ctx context.Context, h *Held, z zk.Znode, rec *cronRecord) error {
	s := h.Session()
	running := ctx
	if r.cron.Overlap == OverlapCancel {
		ahead := *rec
		r.skip(&ahead, rec.Started) // missed ticks do not cancel it
		if !ahead.Next.IsZero() {
			left := ahead.Next.Sub(s.Now())
			timed, cancel := context.WithTimeoutCause(ctx, left, errOverlap) // the job can see its deadline
			defer cancel()
			var interrupt context.CancelCauseFunc
			running, interrupt = context.WithCancelCause(timed)
			defer interrupt(nil)
			defer newAlarm(s, left, func() { interrupt(errOverlap) }).stop()
		}
	}
	tick := &Tick{Held: h, Time: rec.Last.In(r.ticks.zone), Attempt: rec.Attempt}
	err := runJob(ctx, s, cronRun, r.cron.Path, func() error { return r.job(running, tick) })
	if lost := h.Err(); lost != nil {
		logPanic(r.log, "cron job panicked", err)
		r.log.Warn("cron job interrupted: leadership lost", "tick", rec.Last, "attempt", rec.Attempt, "err", lost)
		<-ctx.Done() // it follows h
		return nil
	}
	if err != nil && ctx.Err() != nil && r.cron.MaxAttempts != 1 {
		logPanic(r.log, "cron job panicked", err)
		rec.Stops++
	} else {
		if err != nil && context.Cause(running) == errOverlap && !errors.Is(err, errOverlap) {
			err = fmt.Errorf("%w: %w", errOverlap, err)
		}
		r.finish(rec, s.Now().UTC(), err)
	}
	// The outcome is stored during a shutdown too, or the run would be repeated.
	rest, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Timeout())
	defer cancel()
	_, err = r.store(rest, h, z, rec)
	return err
}

// finish notes the outcome of the last run, and applies OverlapSkip.
func (r *cronRunner) finish(rec *cronRecord, now time.Time, err error) {
	rec.Finished = now
	if err != nil {
		r.fail(rec, err)
	} else {
		rec.Succeeded = now
	}
	if r.cron.Overlap == OverlapSkip && !rec.due(rec.Started) {
		before := rec.Skipped
		r.skip(rec, now.Add(-1))
		r.logSkipped(rec.Skipped-before, "overlap")
	}
}

// awaitTick sleeps until next, which may be zero, but for at most cronRecheck.
func awaitTick(ctx context.Context, s *zk.Session, next time.Time) error {
	wait := cronRecheck
	if !next.IsZero() {
		wait = min(wait, max(next.Sub(s.Now()), time.Millisecond)) // the ensemble's time counts milliseconds
	}
	seen := s.LastZxid()
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return nil
	}
	if wait < cronRecheck || s.LastZxid() != seen {
		return nil
	}
	_, err := s.Txn(ctx) // members learn the ensemble's time only from writes
	return err
}
