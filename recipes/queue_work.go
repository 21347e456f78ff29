// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/zk/zk"
)

// Retry says what happens to a job that fails in Queue.Work. The zero value
// retries forever, the first time after a second.
type Retry[T any] struct {
	// After is the delay before the first retry; 0 means a second. It doubles
	// with each attempt, up to an hour.
	After time.Duration
	// Times is the maximum number of attempts before a job moves to Failed; 0
	// means no limit. A number above 100 counts as 100.
	Times int
	// Failed is the dead-letter queue, which Times requires. Its Path is taken
	// in the session of the queue that Work is called on.
	Failed *Queue[T]
}

// maxRetryDelay bounds the delay before a retry.
const maxRetryDelay = time.Hour

func (r *Retry[T]) after(attempts int) time.Duration {
	first := r.After
	if first == 0 {
		first = time.Second
	}
	return Backoff{Base: first, Max: maxRetryDelay}.bound(max(attempts-1, 0))
}

// attemptsLeft returns how many attempts may follow the current one. It is
// negative if the current one is already too many.
func (r *Retry[T]) attemptsLeft(m *Message[T]) int {
	if r.Times == 0 {
		return 1
	}
	return min(r.Times, maxDeliveries) - m.attempts
}

// Work receives jobs until ctx is done, n at a time, and calls do for each. If
// do returns nil, the job is acknowledged, even if ctx is done. If do fails,
// the job is retried as retry says, by any worker. Delivery is at least once.
// do may acknowledge the job itself with Message.AckWith, so that its effect is
// stored if, and only if, the job is gone.
//
// do's context is canceled when ctx is, or when the claim is lost. If do returns
// any error once ctx is done, as in a graceful shutdown, the job is released at
// once, and that delivery does not count as an attempt. Nor does it count if do
// puts the job off with Message.Nack. Every other delivery counts, also one
// that ends because the process crashes or loses its session. So a job that
// crashes its worker runs at most retry.Times times. A crash uses up an attempt
// of every job that the process was running.
//
// If do panics or calls runtime.Goexit, the attempt has failed. That is logged
// with do's stack, and Work continues.
//
// A job without attempts left moves to retry.Failed in one transaction, with
// its last error and its number of attempts: see Jobs and Redrive. A job that
// cannot be decoded, or on which the codec panics, moves there at once,
// unchanged. Without retry.Failed it is logged and stays in the queue. If the
// move fails, as when retry.Failed is full, that is logged and the job is
// retried.
//
// If Session is a *zk.Member, Work resumes after a session has ended. It
// returns ctx's error when ctx is done, which Ended recognises. It also returns
// an error that would only recur, such as zk.ErrNoAuth. By then all calls of do
// have returned. Work logs the errors of do, and does not return them.
//
// Cost: that of Receive and Ack, n goroutines, and one more for each running
// job. Layout Curator has no delays. So there a failed job stays claimed until
// its retry, and takes up one of the n.
func (q *Queue[T]) Work(
	ctx context.Context, n int, retry Retry[T], do func(ctx context.Context, m *Message[T]) error,
) error {
	s, err := q.session(ctx, "work")
	if err != nil {
		return err
	}
	w := worker[T]{path: q.Path, receive: q.receive, retry: retry, do: do}
	return w.run(ctx, s, n)
}

// worker is one call of Work.
type worker[T any] struct {
	path    string
	receive func(context.Context, pickMode) (*Message[T], error)
	retry   Retry[T]
	do      func(context.Context, *Message[T]) error

	mode pickMode
	log  *slog.Logger
}

func (w *worker[T]) check(n int) error {
	r, why := w.retry, ""
	switch {
	case n < 1:
		why = "the number of workers must be at least 1"
	case w.do == nil:
		why = "nil function"
	case r.After < 0 || r.Times < 0:
		why = "Retry.After and Retry.Times cannot be negative"
	case r.Times > 0 != (r.Failed != nil):
		why = "Retry.Times and Retry.Failed must be set together"
	case r.Failed != nil && (r.Failed.names() == nil || zk.ValidPath(r.Failed.Path) != nil):
		why = "Retry.Failed has an invalid Layout or Path"
	default:
		return nil
	}
	return badArgument("work", w.path, why)
}

// run runs n loops, and stops all of them when the first one ends.
func (w *worker[T]) run(ctx context.Context, s *zk.Session, n int) error {
	if err := w.check(n); err != nil {
		return err
	}
	w.mode, w.log = pickForWork, s.Logger().With("queue", w.path)
	// In a queue that is its own dead-letter queue, an undecodable job would
	// move in circles.
	if w.retry.Failed != nil && w.retry.Failed.Path != w.path {
		w.mode = pickAny
	}
	some, stop := context.WithCancel(ctx)
	defer stop()
	ends := make(chan error, n)
	for range n {
		go runAndReport(func() error { return Again(some, w.loop) }, func(err error) { ends <- err })
	}
	first := <-ends
	stop()
	for range n - 1 {
		logPanic(w.log, "worker panicked", <-ends)
	}
	return first
}

// loop handles one job after another.
func (w *worker[T]) loop(ctx context.Context) error {
	for {
		m, err := w.receive(ctx, w.mode)
		if _, bad := errors.AsType[*DecodeError](err); bad {
			w.log.Error("job cannot be decoded and stays in the queue", "err", err)
			continue
		}
		if err == nil {
			err = w.handle(ctx, m)
		}
		if err != nil {
			return err
		}
	}
}

// Why a job has no attempts left when it is claimed.
var (
	errUnfinished = errors.New("the last attempt did not finish: its worker crashed, lost its session or released it")
	errPutOff     = errors.New("the job was put off after its last attempt")
)

// handle runs one job, and then acknowledges, retries or dead-letters it. A
// lost claim is not an error, because another worker gets the job.
func (w *worker[T]) handle(ctx context.Context, m *Message[T]) error {
	defer func() {
		if m.Valid() { // after an error that another worker may not get
			m.Close()
		}
	}()
	err := w.attempt(ctx, m)
	if m.Err() != nil || errors.Is(err, ErrBroken) || errors.Is(err, zk.ErrUnavailable) {
		return nil
	}
	return err
}

func (w *worker[T]) attempt(ctx context.Context, m *Message[T]) error {
	if ctx.Err() != nil {
		return w.release(m, 0, true)
	}
	left := w.retry.attemptsLeft(m)
	if left < 0 { // checked before decoding, because that may be what crashes
		cause := errUnfinished
		if st := m.stored.Stat; st.Pzxid == st.Czxid { // a Nack has created the entry, with its counts
			cause = errPutOff
		}
		return w.deadLetter(ctx, m, cause, m.attempts-1)
	}
	if w.mode == pickAny {
		var err error
		if m.Value, err = m.queue.decode(m.stored, 0, w.mode); err != nil {
			return w.deadLetter(ctx, m, fmt.Errorf("cannot decode the job: %w", errors.Unwrap(err)), m.attempts)
		}
	}
	under, cancel := m.Context(ctx)
	defer cancel()
	m.inWork = true
	failure := runJob(ctx, m.Session(), jobRun, w.path, func() error { return w.do(under, m) })
	w.logFailure(ctx, m, failure)
	switch {
	case m.released.Load():
		return nil
	case failure == nil:
		return withTimeout(m.Session().Timeout(), m.Ack)
	case failedByShutdown(ctx, failure):
		return w.release(m, 0, true)
	case left == 0:
		return w.deadLetter(ctx, m, failure, m.attempts)
	}
	return w.retryLater(ctx, m, false)
}

// logFailure logs why a run has not succeeded, unless it has only obeyed a
// shutdown.
func (w *worker[T]) logFailure(ctx context.Context, m *Message[T], failure error) {
	level, msg := slog.LevelWarn, "job failed"
	_, panicked := errors.AsType[*panicError](failure)
	switch lost := m.Err(); {
	case panicked:
		level, msg = slog.LevelError, "job panicked"
	case errors.Is(lost, ErrLost):
		msg, failure = "job interrupted: claim lost", errors.Join(failure, lost)
	case failure == nil || Ended(ctx, failure):
		return
	case failedByShutdown(ctx, failure):
		level, msg = slog.LevelInfo, "job interrupted by shutdown"
	}
	w.log.Log(ctx, level, msg, "job", m.entry.name, "attempt", m.attempts, "err", failure)
}

// deadLetter moves a job to the dead-letter queue. If that fails, the delivery
// is refunded, so that the next one comes to the same decision with the same
// error.
func (w *worker[T]) deadLetter(ctx context.Context, m *Message[T], cause error, attempts int) error {
	err := w.moveToFailed(m, cause, attempts)
	if err == nil || m.Err() != nil || zk.MaybeApplied(err) {
		return err
	}
	w.log.Error("job cannot be moved to dead-letter queue", "dlq", w.retry.Failed.Path, "err", err)
	return w.retryLater(ctx, m, true)
}

func (w *worker[T]) moveToFailed(m *Message[T], cause error, attempts int) error {
	return withTimeout(m.Session().Timeout(), func(ctx context.Context) error {
		if err := w.retry.Failed.addDeadLetter(ctx, m, cause, attempts); err != nil {
			return err
		}
		w.log.Warn("job moved to dead-letter queue", "dlq", w.retry.Failed.Path, "attempts", attempts, "err", cause)
		w.retry.Failed.sweepFailures(ctx, m.Session())
		return nil
	})
}

// retryLater lets the job be received again after the retry delay.
func (w *worker[T]) retryLater(ctx context.Context, m *Message[T], refund bool) error {
	wait := w.retry.after(m.attempts)
	if refund { // the attempts do not grow, but the delay must
		wait = w.retry.after(m.Deliveries())
	}
	if m.queue.Layout != Curator && m.stored.rest == nil {
		return w.release(m, wait, refund)
	}
	due, stop := alarmAfter(m.Session(), wait)
	defer stop()
	select {
	case <-due:
	case <-ctx.Done():
	case <-m.Lost():
	}
	return w.release(m, 0, refund)
}

// release returns the job to the queue, even while Work is stopping.
func (w *worker[T]) release(m *Message[T], after time.Duration, refund bool) error {
	return withTimeout(m.Session().Timeout(), func(ctx context.Context) error { return m.nack(ctx, after, refund) })
}
