// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/logging"
	"github.com/zk/zk/internal/timings"
	"github.com/zk/zk/internal/wait"
)

// Retry says how long a job may take in [Queue.Work], and what happens if it fails.
// The zero value sets no time limit and retries forever, the first time after a
// second.
type Retry[T any] struct {
	// After is the delay before the first retry; 0 means a second. It doubles
	// with each attempt, up to an hour. A jitter of up to 10% is added, so that
	// jobs which fail together are not retried together. With RetryAfter a
	// function chooses its own delay.
	After time.Duration
	// Times is the maximum number of attempts before a job moves to Failed; 0
	// means no limit. A number above 100 counts as 100.
	Times int
	// Failed is the dead-letter queue, which Times requires. Without Times it
	// gets only the jobs that give up or cannot be decoded. Its Path is taken in
	// the session of the queue that Work is called on.
	Failed *Queue[T]

	// Timeout is the deadline of each attempt's context; 0 means none. Work still
	// waits for the function, and goes by its error. One that takes 5 s more is
	// logged, and counted by StuckJobs. Without Failed, a Timeout makes the throttle
	// more careful, so short jobs may wait behind long ones that compute.
	Timeout time.Duration
	// Grace is how long running jobs have to finish once Work is stopping. Their
	// contexts are canceled only then. No job starts meanwhile. If all instances stop,
	// zk.Member.Shutdown keeps the quorum for the jobs of members, but not of clients.
	Grace time.Duration

	// Prefetch is how many jobs Work may hold besides those that run, at most 1000.
	// With more than 0, Work claims jobs ahead into a buffer, and acknowledges them in
	// batches. That is much faster for a backlog of jobs that take a few milliseconds.
	// It does nothing for jobs of more than 50 ms, in a queue with a limit, or until
	// all members are upgraded. It needs layout Kazoo.
	//
	// Only a job's first attempt is prefetched. A crash or a lost session costs the
	// held jobs that attempt, even if they have finished or not begun. So Times must
	// not be 1.
	//
	// Held jobs count as running, and jobs that become ready wait behind them. The
	// jobs of a batch share a Token. The buffer stops filling at 4 MiB. It goes back
	// to the queue, without the loss of an attempt, if a job has waited there for
	// 200 ms, at a pause, and when Work stops.
	Prefetch int

	// PerJob, if set, replaces Times and Timeout for each job, once that is decoded.
	// It requires Failed. Package jobs uses it for its kinds of job.
	PerJob JobPolicy[T]

	// DisableThrottle makes Work always run n jobs, however busy the processors are.
	// The price: too many computing jobs delay the heartbeats, and cost the process its
	// session, with its locks and claims. Stay below 20 of them for each processor.
	DisableThrottle bool
}

// JobPolicy lets the jobs of one queue differ in their attempts and their timeout.
// If it also has a method Kind(job T) string, Work's log and metrics name each job's
// kind. With a method Kinds() []string too, the metrics of those kinds begin at 0.
type JobPolicy[T any] interface {
	// TimesAndTimeout returns Retry.Times and Retry.Timeout for a job; less than 0
	// counts as 0. With Retry.Prefetch, times must not be 1. Workers call it
	// concurrently, before each attempt. A panic counts as one of the codec.
	TimesAndTimeout(job T) (times int, timeout time.Duration)
}

// kinds returns the kinds of job that are known before one has run.
func (r *Retry[T]) kinds() []string {
	if listed, ok := r.PerJob.(interface{ Kinds() []string }); ok {
		return listed.Kinds()
	}
	return []string{""}
}

// maxRetryDelay bounds the delay before a retry.
const maxRetryDelay = time.Hour

func (r *Retry[T]) after(attempts int) time.Duration {
	first := r.After
	if first == 0 {
		first = time.Second
	}
	delay := Backoff{Base: first, Max: maxRetryDelay}.bound(max(attempts-1, 0))
	return max(delay, delay+jitter(delay/10+1)) // the sum may overflow
}

// RetryAfter returns an error for the function of [Queue.Work], which wraps err and
// has the job retried after d in place of Retry's own delay. 0 or less means now,
// behind the jobs that wait. Otherwise it is like err: unlike [Message.Nack] it uses
// an attempt.
//
// It returns nil if err is nil, and that acknowledges the job. An HTTP response with
// status 429 comes with a nil error, so make one for it.
func RetryAfter(err error, d time.Duration) error {
	if err == nil {
		return nil
	}
	// Only a delay moves a job to the end of the queue, and stores its error.
	return &retryAfterError{err, max(d, time.Millisecond)}
}

type retryAfterError struct {
	error
	delay time.Duration
}

func (e *retryAfterError) Unwrap() error { return e.error }

// attemptsLeft returns how many attempts may follow the current one. It is
// negative if the current one is already too many.
func (r *Retry[T]) attemptsLeft(m *Message[T]) int {
	if r.Times <= 0 {
		return 1
	}
	return min(r.Times, maxDeliveries) - m.attempts
}

// Work receives jobs until ctx is done, n at a time, and calls do for each. If
// do returns nil, the job is acknowledged, even if ctx is done. If do fails,
// the job is retried as retry says, by any worker. Delivery is at least once.
// do may acknowledge the job itself with [Message.AckWith], so that its effect is
// stored if, and only if, the job is gone.
//
// do's context is canceled when ctx is, after retry.Grace; when the claim is lost;
// when retry.Timeout has passed; and by Cancel. If do returns any error after ctx
// and the grace have ended, as in a graceful shutdown, the job is released at once,
// and that delivery does not count as an attempt. Nor does it count if do snoozes
// the job with [Message.Nack], or if the throttle forgives its timeout: see below.
// Every other delivery counts, also one that ends because the process crashes or
// loses its session. So a job that crashes its worker uses up its attempts. A crash
// uses up one of every job that the process was running, or had prefetched: see
// [Retry.Prefetch].
//
// If do panics or calls runtime.Goexit, the attempt has failed. That is logged
// with do's stack, and Work continues.
//
// A job without attempts left moves to retry.Failed in one transaction, with
// its last error and its number of attempts: see [Queue.Jobs] and Redrive. So does a job
// whose attempt counts and whose error wraps [ErrGiveUp]; without retry.Failed it is
// deleted. If the move fails, as when retry.Failed is full, that is logged and the
// job is retried.
//
// A job that cannot be decoded, or on which the codec panics, may come from a
// newer release of your program. So it is logged and left to other workers, and
// uses no attempt. It moves to retry.Failed, unchanged, if none has decoded it
// after an hour or two, or at once if the JSON codec finds no JSON in it.
//
// While no idle worker can decode a job, it is postponed for a time that
// doubles from a second, with jitter. Later jobs overtake it, unless they have its
// order key. A retry also waits behind the jobs that arrived before it was due, so
// failing jobs cannot starve new ones.
//
// Where a full tree, a quota or MaxTxnOps refuses a write, Work stores less:
//
//   - A failed job keeps its previous Error, or loses it and [Job.Enqueued].
//   - Deliveries falls back to the number of attempts.
//   - A job returns without its delay, and its worker pauses for 5 s.
//   - A job ends without its result, its error or its whole outcome, as it does
//     in Ack, AckWith and Cancel. The operations of AckWith are never dropped.
//
// Running jobs and an idle Work count towards a quota, but may exceed it. In
// Curator's layouts no job can start while the quota is used up, so keep such a
// queue below it with MaxItems.
//
// If Session is a [*zk.Member], Work resumes after a session has ended. It
// returns ctx's error when ctx is done, which Ended recognises. It also returns
// an error that would only recur, such as [zk.ErrNoAuth]. By then all calls of do
// have returned. Work logs the errors of do, and does not return them. It
// also logs a claim that a full tree, a quota or a session's limit refuses, and
// tries again.
//
// In layout Kazoo, the calls of Work that have idle workers get jobs in turn.
//
// While goroutines wait for a processor longer than 50 ms, a throttle aims at four computing
// jobs for each processor. Work then logs a warning and runs fewer than n jobs, but at least
// GOMAXPROCS+1. It returns to n step by step while no job ends, or if more jobs add no load.
// A claimed job that may not start goes back, which uses no attempt. The first time that a
// job times out, or fails after 6 s or more, while too many compute, the throttle becomes stricter.
// It forgives the jobs that run then, if their error wraps context.DeadlineExceeded and they would
// be retried anyway: they go back too. None of this happens with retry.DisableThrottle, or in a
// synctest bubble.
//
// Cost: n+2 goroutines, and one ephemeral for all idle workers. A running job has one
// more of each. One write acknowledges a job and claims the next; see Queue. Layout
// Curator has no delays. So there a failed job stays claimed until its retry, and
// takes up one of the n.
func (q *Queue[T]) Work(
	ctx context.Context, n int, retry Retry[T], do func(ctx context.Context, m *Message[T]) error,
) error {
	s, err := q.session(ctx, "work")
	if err != nil {
		return err
	}
	q.claimer.caughtUp.Store(false)
	w := worker[T]{src: q.Session, path: q.Path, queue: q, receive: q.receive, retry: retry, do: do}
	return w.run(ctx, s, n)
}

// worker is one call of Work.
type worker[T any] struct {
	src     zk.SessionSource
	path    string
	queue   *Queue[T] // nil for a ShardedQueue
	receive func(context.Context, consumer) (*Message[T], error)
	retry   Retry[T]
	do      func(context.Context, *Message[T]) error

	kind    consumerKind
	log     *slog.Logger
	working context.Context // of the loops
	running context.Context // of the jobs; it ends retry.Grace after that of the loops

	limits     *limitWaiter
	throttle   *throttle
	idlers     idleLoops
	delayed    chan struct{}  // signals that a job was delayed, and so has a history
	prefetcher *prefetcher[T] // nil without retry.Prefetch
}

func (w *worker[T]) check(n int) error {
	r, why := w.retry, ""
	switch {
	case n < 1:
		why = "the number of workers must be at least 1"
	case w.do == nil:
		why = "nil function"
	case min(r.After, r.Timeout, r.Grace) < 0 || r.Times < 0:
		why = "Retry.After, Times, Timeout and Grace cannot be negative"
	case r.Times > 0 && r.Failed == nil:
		why = "Retry.Times needs Retry.Failed"
	case r.PerJob != nil && r.Failed == nil:
		why = "Retry.PerJob needs Retry.Failed"
	case r.Failed != nil && (r.Failed.names() == nil || zk.ValidPath(r.Failed.Path) != nil):
		why = "Retry.Failed has an invalid Layout or Path"
	case r.Prefetch < 0 || r.Prefetch > maxPrefetch:
		why = fmt.Sprintf("Retry.Prefetch is from 0 to %d", maxPrefetch)
	case r.Prefetch > 0 && r.Times == 1:
		why = "Retry.Prefetch needs more than one attempt, because a crash costs one of jobs that have not started"
	case r.Prefetch > 0 && (w.queue == nil || !w.queue.names().hasClaims()):
		why = "only layout Kazoo has Retry.Prefetch"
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
	w.kind, w.log = forWork, logging.Direct(s.Logger()).With("queue", w.path)
	// In a queue that is its own dead-letter queue, an undecodable job would
	// move in circles.
	if w.retry.Failed != nil && w.retry.Failed.Path != w.path {
		w.kind = forWorkWithFailed
	}
	defer announceUse(s, timings.Job, w.path, w.retry.kinds()...)()
	if w.retry.Failed != nil {
		defer announceUse(s, timings.Job, w.retry.Failed.Path)()
	}
	some, stop := context.WithCancel(ctx)
	defer stop()
	w.working, w.running = some, some
	if w.retry.Grace > 0 {
		var cancel context.CancelFunc
		w.running, cancel = outlastContext(some, w.retry.Grace)
		defer cancel()
	}
	ends, started := make(chan error, n+3), n+1
	report := func(err error) { ends <- err }
	w.limits = &limitWaiter{src: w.src, warning: noRoomToClaim, about: slog.String("queue", w.path)}
	w.throttle = newThrottle(ctx, n, s.Timeout(), w.retry.DisableThrottle, w.log)
	defer announceJobs(some, w.running, s, w.throttle.busy)()
	go runAndReport(func() error { return w.throttle.run(some) }, report)
	w.delayed = make(chan struct{}, 1)
	if w.queue != nil && w.queue.store().keepsHistory() {
		go runAndReport(func() error { return w.queue.keepSweeping(some, w.delayed) }, report)
		started++
	}
	if w.retry.Prefetch > 0 {
		w.prefetcher = newPrefetcher(w)
		go runAndReport(func() error { return w.prefetcher.run(some) }, report)
		started++
	}
	loop := func(ctx context.Context) error { return w.limits.outlast(ctx, func() error { return w.loop(ctx) }) }
	for range n {
		go runAndReport(func() error { return Again(some, loop) }, report)
	}
	first := <-ends
	stop()
	for range started - 1 {
		logPanic(w.log, "worker panicked", <-ends)
	}
	// The loop's error may say zk.ErrUnavailable only because the shutdown
	// interrupted one of its calls. So Work returns ctx's error alone.
	if Ended(ctx, first) {
		return wait.Cause(ctx)
	}
	return first
}

// limitPause is how long a loop pauses after a limit has refused its write. Other
// loops may make room meanwhile.
const limitPause = 5 * time.Second

// loop handles one job after another.
func (w *worker[T]) loop(ctx context.Context) error {
	var last attempt[T]
	var passed passedJobs
	stuck := &stuckWatch[T]{worker: w}
	defer stuck.stop()
	slot := &loopSlot{throttle: w.throttle}
	defer slot.release()
	for {
		m, err := w.next(ctx, slot, &last)
		last = attempt[T]{worker: w, passed: &passed, stuck: stuck, slot: slot, m: m}
		if errors.Is(err, errThrottled) {
			continue
		}
		if _, bad := errors.AsType[*DecodeError](err); bad {
			w.log.Error("job cannot be decoded and stays in the queue", "err", err)
			continue
		}
		if err == nil {
			err = last.handle(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// next receives a job: with the ticket of the last attempt if that got one, or else
// from the buffer if that has one.
func (w *worker[T]) next(ctx context.Context, slot *loopSlot, last *attempt[T]) (*Message[T], error) {
	by := consumer{kind: w.kind, idle: &w.idlers, slot: slot, eager: last.m != nil && last.m.fromBacklog}
	if t := last.ticket; t.s != nil {
		m, err := w.queue.claimNext(ctx, t.s, t, by)
		if m != nil || err != nil && !errors.Is(err, errRace) && !sessionOver(err) {
			return m, err
		}
	}
	slot.acquire()
	if w.prefetcher != nil && ctx.Err() == nil {
		if m := w.prefetcher.take(); m != nil {
			return m, nil
		}
	}
	return w.receive(ctx, by)
}
