// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/internal/util/logging"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/base"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/throttle"
)

// Retry implements recipes.Retry.
type Retry[T any] struct {
	// After is the delay before the first retry. Zero means one second. The delay
	// doubles with each attempt, up to an hour. Up to 10% of jitter is added, so
	// that jobs that fail together are not retried together. A handler can choose
	// its own delay by returning RetryAfter.
	After time.Duration
	// Times is the maximum number of attempts, after which the job moves to Failed.
	// Zero means no limit. Values above 100 are treated as 100.
	Times int
	// Failed is the dead-letter queue, which receives the jobs that have failed
	// permanently. It is required if Times is set. If Times is 0, Failed
	// receives only jobs that cannot be decoded, and jobs whose handler gives
	// up with ErrGiveUp. If Failed is nil, only the newest jobs that have given
	// up are kept; see "Dead letters" at Queue.Work.
	//
	// Work accesses Failed.Path through the session of the queue that it is
	// consuming, rather than through Failed.Session.
	Failed *Queue[T]

	// Timeout limits each attempt, by setting a deadline on the handler's context.
	// Zero means no limit. Work still waits for the handler to return, and the
	// handler's error decides what happens to the job. A handler that is still
	// running 5 s after the deadline is logged, and counted by StuckJobs.
	//
	// If you set Timeout without Failed, Work's throttle is more cautious, so short
	// jobs may have to wait behind long CPU-bound jobs.
	Timeout time.Duration
	// Grace is how long running jobs have to finish once Work is stopping. No new
	// job starts during that time, and the running jobs' contexts are canceled only
	// when it is over.
	//
	// If all instances stop together, zk.Member.Shutdown keeps the quorum for jobs
	// that run on members, but not for jobs that run on clients.
	Grace time.Duration

	// Prefetch is how many jobs Work may hold in addition to the running ones, up
	// to 1000. If it is above zero, Work claims jobs in advance into a buffer, and
	// acknowledges finished jobs in batches. This is much faster for a backlog of
	// jobs that take a few milliseconds each.
	//
	// Prefetch requires the Kazoo layout. It has no effect on jobs that take
	// more than 50 ms. It also has no effect if the queue has a concurrency
	// limit.
	//
	// If the process crashes or loses its session, every job that Work had
	// claimed uses up an attempt. This includes prefetched jobs that had not
	// started, and finished jobs that were not yet acknowledged. Because a job
	// can thus use up an attempt without running, Work prefetches a job only
	// for its first attempt, and Times must not be 1. A retry is claimed only
	// for a worker that is ready to start it.
	//
	// A job in the prefetch buffer is already claimed, so it counts as running,
	// and jobs that become ready later wait behind it. All jobs that are
	// claimed in one batch have the same fencing token (Token). Work stops
	// filling the buffer once it holds 4 MiB.
	//
	// Work requeues the buffered jobs if one of them has waited in the buffer
	// for 200 ms, if the queue is paused, or if Work stops. This does not use
	// up an attempt.
	Prefetch int

	// PerJob, if set, chooses Times and Timeout for each job after the job has been
	// decoded, and overrides those two fields. It requires Failed. Package jobs
	// uses it to give each kind of job its own settings.
	PerJob JobPolicy[T]

	// DisableThrottle turns off the throttle. Normally, the throttle makes Work
	// run fewer jobs while the CPUs are overloaded. Without it, Work always
	// runs as many jobs as its argument n allows. The risk is that CPU-bound
	// jobs delay the session's heartbeats until the process loses its session,
	// along with its locks and claims. To avoid that, keep the number of
	// CPU-bound jobs below 20 times GOMAXPROCS.
	DisableThrottle bool
}

// JobPolicy implements recipes.JobPolicy.
type JobPolicy[T any] interface {
	// TimesAndTimeout returns the values of Retry.Times and Retry.Timeout to use
	// for job. Negative values are treated as 0. With Retry.Prefetch, times must
	// not be 1.
	//
	// Workers call it concurrently, before each attempt. If it panics, Work treats
	// the job as one that cannot be decoded.
	TimesAndTimeout(job T) (times int, timeout time.Duration)
}

// kinds returns the kinds of job that are known before any job has run.
func (r *Retry[T]) kinds() []string {
	if listed, ok := r.PerJob.(interface{ Kinds() []string }); ok {
		return listed.Kinds()
	}
	return []string{""}
}

// maxRetryDelay is the delay at which the backoff between retries stops
// doubling.
const maxRetryDelay = time.Hour

func (r *Retry[T]) after(attempts int) time.Duration {
	first := r.After
	if first == 0 {
		first = time.Second
	}
	delay := base.Backoff{Base: first, Max: maxRetryDelay}.Bound(max(attempts-1, 0))
	return max(delay, delay+base.Jitter(delay/10+1)) // the sum may overflow
}

// RetryAfter implements recipes.RetryAfter.
func RetryAfter(err error, d time.Duration) error {
	if err == nil {
		return nil
	}
	// Use a delay of at least 1 ms, because only a delayed job moves to the end of
	// the queue and has its error stored.
	return &retryAfterError{err, max(d, time.Millisecond)}
}

type retryAfterError struct {
	error
	delay time.Duration
}

func (e *retryAfterError) Unwrap() error { return e.error }

// attemptsLeft returns how many attempts may follow the current one. The result
// is negative if the current attempt already exceeds the limit.
func (r *Retry[T]) attemptsLeft(m *Message[T]) int {
	if r.Times <= 0 {
		return 1
	}
	return min(r.Times, maxDeliveries) - m.attempts
}

// Work implements recipes.Queue.Work.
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

// worker holds the state of one call of Work. That call runs n worker loops,
// which are goroutines that each handle one job at a time, and they all share
// this struct.
type worker[T any] struct {
	src     zk.SessionSource
	path    string
	queue   *Queue[T] // nil for a ShardedQueue
	receive func(context.Context, consumer) (*Message[T], error)
	retry   Retry[T]
	do      func(context.Context, *Message[T]) error

	kind    consumerKind
	log     *slog.Logger
	working context.Context // context of the worker loops; canceled when Work starts to stop
	running context.Context // context of the jobs; canceled retry.Grace after working

	limits     *base.LimitWaiter
	throttle   *throttle.Throttle
	idlers     idleLoops
	parked     parkedJobs
	delayed    chan struct{}  // tells the sweeper that a job was delayed, and so has a history znode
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
	return fault.BadArgument("work", w.path, why)
}

// run starts n worker loops and their helper goroutines. As soon as one of
// these goroutines returns, run stops the rest and waits for them.
func (w *worker[T]) run(ctx context.Context, s *zk.Session, n int) error {
	if err := w.check(n); err != nil {
		return err
	}
	w.kind, w.log = forWork, logging.Direct(s.Logger()).With("queue", w.path)
	// If the queue is its own dead-letter queue, act as if it had none. Otherwise a
	// job that cannot be decoded would be moved around forever.
	if w.retry.Failed != nil && w.retry.Failed.Path != w.path {
		w.kind = forWorkWithFailed
	}
	defer base.AnnounceUse(s, timings.Job, w.path, w.retry.kinds()...)()
	if w.retry.Failed != nil {
		defer base.AnnounceUse(s, timings.Job, w.retry.Failed.Path)()
	}
	some, stop := context.WithCancel(ctx)
	defer stop()
	w.working, w.running, w.parked.working = some, some, some
	if w.retry.Grace > 0 {
		var cancel context.CancelFunc
		w.running, cancel = base.WithGrace(some, w.retry.Grace)
		defer cancel()
	}
	ends, started := make(chan error, n+3), n+1
	report := func(err error) { ends <- err }
	w.limits = &base.LimitWaiter{Src: w.src, Warning: noRoomToClaim, About: slog.String("queue", w.path)}
	w.throttle = throttle.New(ctx, n, s.Timeout(), w.retry.DisableThrottle, w.log)
	defer base.AnnounceJobs(some, w.running, s, w.throttle.Busy)()
	go fault.RunAndReport(func() error { return w.throttle.Run(some) }, report)
	w.delayed = make(chan struct{}, 1)
	if w.queue != nil && w.queue.store().keepsHistory() {
		go fault.RunAndReport(func() error { return w.queue.keepSweeping(some, w.delayed) }, report)
		started++
	}
	if w.retry.Prefetch > 0 {
		w.prefetcher = newPrefetcher(w)
		go fault.RunAndReport(func() error { return w.prefetcher.run(some) }, report)
		started++
	}
	loop := func(ctx context.Context) error { return w.limits.Retry(ctx, func() error { return w.loop(ctx) }) }
	for range n {
		go fault.RunAndReport(func() error { return base.Again(some, loop) }, report)
	}
	first := <-ends
	stop()
	for range started - 1 {
		fault.LogPanic(w.log, "worker panicked", <-ends)
	}
	// Let the parked jobs be released, because the process may be about to exit.
	releasing, cancel := base.CleanupContext(some)
	defer cancel()
	w.parked.awaitNone(releasing)
	// If ctx ended the work, return only ctx's error. The loop's error may also
	// match zk.ErrUnavailable, merely because the shutdown interrupted a call.
	if fault.Ended(ctx, first) {
		return wait.Cause(ctx)
	}
	return first
}

// limitPause is how long a worker loop pauses after it had to requeue a job
// without its delay, because the write with the delay exceeded a limit such as
// a quota. Other loops may free some space in the meantime.
const limitPause = 5 * time.Second

// loop receives and handles jobs, one at a time, until it gets an error.
func (w *worker[T]) loop(ctx context.Context) error {
	var last attempt[T]
	var passed passedJobs
	stuck := &stuckWatch[T]{worker: w}
	defer stuck.stop()
	slot := &throttle.Slot{Throttle: w.throttle}
	defer slot.Release()
	for {
		m, err := w.next(ctx, slot, &last)
		if !last.ticket.isClaim() {
			last.turnBegan = time.Now()
		}
		last = attempt[T]{worker: w, passed: &passed, stuck: stuck, slot: slot, m: m, turnBegan: last.turnBegan}
		if errors.Is(err, throttle.ErrThrottled) {
			continue
		}
		if _, bad := errors.AsType[*fault.DecodeError](err); bad {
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

// next returns the next job for a worker loop. If the write that ended the
// loop's last attempt also asked for another job, next starts from the ticket
// that this write returned. Otherwise it takes a job from the prefetch buffer
// if there is one, or else receives a job from the queue in the ordinary way.
func (w *worker[T]) next(ctx context.Context, slot *throttle.Slot, last *attempt[T]) (*Message[T], error) {
	by := consumer{kind: w.kind, idle: &w.idlers, slot: slot, eager: last.m != nil && last.m.fromBacklog}
	if t := last.ticket; t.Session != nil {
		m, err := w.queue.claimNext(ctx, t.Session, t, by)
		if m != nil && m.follows(last.m) { // m waited for its order key, rather than for a worker.
			m.fromBacklog = false
		}
		if m != nil || err != nil && !errors.Is(err, errRace) && !fault.SessionOver(err) {
			return m, err
		}
	}
	slot.Acquire()
	if w.prefetcher != nil && ctx.Err() == nil {
		if m := w.prefetcher.take(); m != nil {
			return m, nil
		}
	}
	return w.receive(ctx, by)
}
