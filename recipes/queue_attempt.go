// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/timings"
	"github.com/zk/zk/internal/wait"
)

// attempt is one delivery of a job to Work.
type attempt[T any] struct {
	*worker[T]
	passed *passedJobs    // of this loop
	stuck  *stuckWatch[T] // of this loop
	slot   *loopSlot      // of this loop
	m      *Message[T]
	ticket ticket // for the next job, if the acknowledgement has asked for one
	handed bool   // the prefetcher acknowledges the job
	notes  []logNote
}

// logNote is a log record that waits until its job is settled. The worker's logger may
// block, and a job that stayed claimed meanwhile would be kept from all other workers.
type logNote struct {
	level slog.Level
	msg   string
	args  []any
}

func (a *attempt[T]) note(level slog.Level, msg string, args []any) {
	a.notes = append(a.notes, logNote{level, msg, args})
}

func (a *attempt[T]) logNotes(log *slog.Logger) {
	for _, n := range a.notes {
		log.Log(a.running, n.level, n.msg, n.args...)
	}
	a.notes = nil
}

// queuedLog returns a logger that does not block, unlike the worker's own.
func (a *attempt[T]) queuedLog() *slog.Logger { return a.m.Session().Logger().With("queue", a.path) }

// These errors say why a job has no attempts left when it is claimed.
var (
	errUnfinished = errors.New("the last attempt did not finish: its worker crashed, lost its session or released it")
	errPutOff     = errors.New("the last attempt did not finish, or the job was put off after it")
	errLowered    = errors.New("the job has had more attempts than Retry.Times now allows")
)

// whyExhausted returns the error of a job that is claimed with that many attempts
// left, which is below 0. It begins with the job's last error, if that is stored.
func (m *Message[T]) whyExhausted(left int) error {
	why := errUnfinished
	switch {
	case left < -1:
		why = errLowered
	case m.entry.due != 0:
		// A Nack with a delay carries the attempts over to a new entry, so the
		// last one may have ended that way.
		why = errPutOff
	}
	if last := m.stored.lastError(); last != "" {
		return fmt.Errorf("%s; then: %w", last, why)
	}
	return why
}

// handle runs the job, and then acknowledges, retries or dead-letters it.
func (a *attempt[T]) handle(ctx context.Context) (err error) {
	if a.m.origin == originPrefetched && !a.m.Valid() { // The claim was lost while the job waited in the buffer.
		return nil
	}
	defer func() {
		if !a.handed {
			err = a.conclude(err)
		}
		a.logNotes(a.log)
		if a.m.undelayed.Load() {
			a.log.Warn("job is returned without its delay, because there is no room", a.m.logArgs()...)
			wait.Sleep(ctx, limitPause)
		}
	}()
	err = a.decide(ctx)
	if a.m.delayed.Load() {
		wait.Signal(a.delayed)
	}
	return err
}

// conclude releases a job that is still claimed, for example after an error of
// this worker alone. It returns err, unless the claim is lost: then another worker
// gets the job.
func (a *attempt[T]) conclude(err error) error {
	if !a.m.Valid() {
		return nil
	}
	a.m.Close()
	if errors.Is(err, ErrLost) || errors.Is(err, ErrBroken) || errors.Is(err, zk.ErrUnavailable) {
		return nil
	}
	return err
}

func (a *attempt[T]) decide(ctx context.Context) error {
	m := a.m
	if ctx.Err() != nil {
		return a.release(0, true)
	}
	job, ok := a.throttle.start()
	if !ok {
		return a.release(0, true)
	}
	defer a.throttle.finish(job)
	// Decoding may be what has crashed the earlier workers, so it needs an attempt too.
	retry := a.retry
	if retry.PerJob != nil || retry.attemptsLeft(m) >= 0 {
		if err := a.decode(&retry); err != nil {
			return a.undecodable(ctx, err)
		}
	}
	left := retry.attemptsLeft(m)
	if left < 0 {
		return a.fail(ctx, m.whyExhausted(left), m.attempts-1)
	}
	if left == 0 || retry.Timeout > 0 && retry.Failed == nil { // The latter is deleted if it times out and gives up.
		a.throttle.lastAttempts.Add(1)
		defer a.throttle.lastAttempts.Add(-1)
	}
	began := time.Now()
	failure, canceled := a.call(retry.Timeout)
	if canceled {
		a.note(slog.LevelInfo, "job canceled", m.logArgs("attempt", m.attempts))
		return nil
	}
	a.noteFailure(failure)
	switch {
	case m.released.Load():
		return nil
	case failure == nil:
		return a.acknowledge(ctx)
	}
	m.failure = errorText(failure)
	if failedByShutdown(a.running, failure) {
		return a.release(0, true)
	}
	switch forgiven := a.forgives(failure, began, retry.Timeout); {
	case errors.Is(failure, ErrGiveUp), left == 0: // Not forgiven: the load may be the host's, and a repeat unsafe.
		return a.fail(ctx, failure, m.attempts)
	case forgiven:
		return a.release(0, true)
	}
	if chosen, ok := errors.AsType[*retryAfterError](failure); ok {
		return a.retryLater(ctx, chosen.delay, false)
	}
	return a.retryLater(ctx, a.retry.after(m.attempts), false)
}

// forgives tells the throttle of a job that may have missed its timeout, or a deadline of its own.
// It reports whether the attempt does not count, because the throttle had let in too many jobs.
func (a *attempt[T]) forgives(failure error, began time.Time, timeout time.Duration) bool {
	if errors.Is(failure, context.DeadlineExceeded) {
		return a.throttle.timedOut(began)
	}
	// The error may hide a timeout, or may have another cause.
	if ran := time.Since(began); ran >= stalledAfter || timeout > 0 && ran >= timeout {
		a.throttle.timedOut(began)
	}
	return false
}

// decode sets the job's Value, and what retry leaves to each job.
func (a *attempt[T]) decode(retry *Retry[T]) (err error) {
	m := a.m
	if !m.decoded {
		if m.Value, err = m.queue.decode(m.stored, 0, a.kind); err != nil {
			return errors.Unwrap(err)
		}
	}
	if retry.PerJob == nil {
		return nil
	}
	return catchPanic(func() error {
		retry.Times, retry.Timeout = retry.PerJob.TimesAndTimeout(m.Value)
		if named, ok := retry.PerJob.(interface{ Kind(job T) string }); ok {
			m.kind = named.Kind(m.Value)
		}
		return nil
	})
}

// call runs the job's function, unless the job is canceled already.
func (a *attempt[T]) call(timeout time.Duration) (failure error, canceled bool) {
	calls := a.throttle.scheduler.Jobs()
	calls.Add(1)
	defer calls.Add(-1)
	m := a.m
	ctx, cancel := m.Context(a.running)
	defer cancel()
	deleted := func() bool { return false }
	if m.cancelable() {
		var exists context.Context
		var free context.CancelFunc
		// The job waits here, because a refused watch must not use up its attempts.
		err := a.limits.outlast(ctx, func() (err error) {
			exists, free, err = m.watchEntry(ctx, m.Session())
			return err
		})
		if err != nil {
			return err, noNode(err)
		}
		defer free()
		deleted = func() bool { return noNode(context.Cause(exists)) && m.Valid() }
		var end context.CancelCauseFunc
		ctx, end = context.WithCancelCause(ctx)
		defer end(nil)
		defer context.AfterFunc(exists, func() {
			switch {
			case !deleted():
			case m.grant.acking.Load(): // the function's own Ack has deleted the entry
				end(ErrReleased)
			default:
				end(ErrBroken)
			}
		})()
	}
	if timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if m.origin == originPrefetched {
		defer time.AfterFunc(maxHold, m.watchClaim).Stop()
	}
	a.stuck.begin(ctx, m)
	defer a.stuck.end()
	m.inWork = true
	began := time.Now()
	run := beginRun(m.Session(), timings.Job, a.path, m.kind)
	failure = runJob(func() error { return a.do(ctx, m) })
	if a.prefetcher != nil {
		a.prefetcher.observe(m, began)
	}
	_, panicked := errors.AsType[*panicError](failure)
	if !panicked && deleted() {
		run.End(timings.Canceled)
		return failure, true
	}
	run.End(outcomeOfRun(a.running, failure))
	return failure, false
}

// watchEntry returns a context that ends with zk.ErrNoNode when the job is canceled.
// That is the error if it is canceled already.
func (m *Message[T]) watchEntry(ctx context.Context, s *zk.Session) (context.Context, context.CancelFunc, error) {
	if m.exists != nil {
		return m.exists, func() {}, context.Cause(m.exists)
	}
	return s.ContextWhile(ctx, m.stored.Path, zk.Token(m.stored.Stat.Czxid))
}

// acknowledge removes a job that has succeeded, and asks for the next in the
// same transaction. It does not ask after a job with an order key: that claim
// could not choose the next job of the key, and would take a less urgent one.
// Nor does it if the answer would probably be a waiter, and Work has one.
func (a *attempt[T]) acknowledge(ctx context.Context) error {
	a.handed = a.prefetcher.finish(a.m)
	if a.handed {
		return nil
	}
	key, _ := a.m.entry.keyAndID()
	next := a.m.origin != originRaced && key == "" && (a.m.fromBacklog || !a.idlers.hasPoller())
	return a.remove(a.m.succeeded(), next && ctx.Err() == nil && a.prefetcher.idle() && a.slot.keep())
}

// remove ends the job. With next it first tries to ask for another job in the same
// transaction. Unlike Ack it drops a result that is too large, because no caller
// could be told.
func (a *attempt[T]) remove(end outcome, next bool) error {
	m := a.m
	err := a.write(func(ctx context.Context) (err error) {
		if next {
			a.ticket, err = m.finish(ctx, m.stored.endOps(zk.AnyVersion, end), true)
			if err == nil || zk.MaybeApplied(err) || errors.Is(err, ErrLost) || m.Err() != nil {
				return err
			}
		}
		return m.end(ctx, end, overLimit)
	})
	if err != nil && a.working.Err() != nil && !errors.Is(err, ErrBroken) && !errors.Is(err, ErrReleased) {
		a.note(slog.LevelWarn, "job was not acknowledged before the shutdown, and may run again", m.logArgs("err", err))
	}
	return err
}

// noteFailure notes why a run has not succeeded, unless it has only obeyed a
// shutdown.
func (a *attempt[T]) noteFailure(failure error) {
	level, msg := slog.LevelWarn, "job failed"
	_, panicked := errors.AsType[*panicError](failure)
	switch lost := a.m.Err(); {
	case panicked:
		level, msg = slog.LevelError, "job panicked"
	case errors.Is(lost, ErrLost):
		msg, failure = "job interrupted: claim lost", errors.Join(failure, lost)
	case failure == nil || Ended(a.running, failure):
		return
	case failedByShutdown(a.running, failure):
		level, msg = slog.LevelInfo, "job interrupted by shutdown"
	}
	a.note(level, msg, a.m.logArgs("attempt", a.m.attempts, "err", failure))
}

// canDelay reports whether Work can return the job with a delay.
func (m *Message[T]) canDelay() bool { return m.queue.names().hasDelays() && m.stored.rest == nil }

// fail moves the job to the dead-letter queue, or deletes it if there is none. If
// that is refused, the delivery is refunded, so that the next one comes to the
// same decision with the same error.
func (a *attempt[T]) fail(ctx context.Context, cause error, attempts int) error {
	m, dead := a.m, a.retry.Failed
	if dead == nil {
		return a.remove(outcome{Status: JobFailed, Attempts: attempts, Error: errorText(cause)}, false)
	}
	err := a.write(func(ctx context.Context) error {
		err := writeWhatFits([]error{cause, errors.New(noRoomForError)}, noRoom, func(cause, _ error) error {
			return dead.addDeadLetter(ctx, m, cause, attempts)
		})
		if err != nil {
			return err
		}
		a.note(slog.LevelWarn, "job moved to dead-letter queue",
			m.withKind("dlq", dead.Path, "attempts", attempts, "err", cause))
		dead.store().sweepFailures(ctx, m.Session())
		return nil
	})
	if err == nil || m.Err() != nil || zk.MaybeApplied(err) {
		return err
	}
	a.note(slog.LevelError, "job cannot be moved to dead-letter queue", m.withKind("dlq", dead.Path, "err", err))
	// The delay goes by the deliveries, because the refund keeps the attempts from growing.
	return a.retryLater(ctx, a.retry.after(m.Deliveries()), true)
}

// retryLater lets the job be received again after a delay.
func (a *attempt[T]) retryLater(ctx context.Context, delay time.Duration, refund bool) error {
	m := a.m
	if m.canDelay() {
		return a.release(delay, refund)
	}
	a.logNotes(a.queuedLog()) // The job stays claimed, perhaps for an hour.
	due, stop := alarmAfter(m.Session(), delay)
	defer stop()
	select {
	case <-due:
	case <-ctx.Done():
	case <-m.Lost():
	}
	return a.release(0, refund)
}

// release returns the job to the queue, even while Work is stopping.
func (a *attempt[T]) release(after time.Duration, refund bool) error {
	return a.write(func(ctx context.Context) error { return a.m.nack(ctx, after, refund) })
}

// write calls fn with the context for a write that settles the job.
func (a *attempt[T]) write(fn func(context.Context) error) error {
	s := a.m.Session()
	return finishWithin(a.working, s, s.Timeout(), fn)
}
