// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/shutdown"
	"github.com/zk/zk/internal/wait"
)

// closeTimeout limits how long a Close method may take if it has no context,
// and no session whose timeout it could use.
const closeTimeout = 10 * time.Second

// slowCleanup is how long a cleanup write may run before finishContext starts
// checking whether the quorum has shut down. Most cleanups finish sooner, and
// so avoid the goroutine that the check needs.
const slowCleanup = 50 * time.Millisecond

// finishContext returns a context for a final write on s, such as storing a
// result, that must be made even if ctx is already done. s may be nil.
//
// The returned context expires after d. It is canceled earlier if the whole
// service appears to be stopping, meaning that ctx is done and that too many
// voters have shut down for a quorum to remain.
func finishContext(ctx context.Context, s *zk.Session, d time.Duration) (context.Context, context.CancelFunc) {
	rest, cancel := context.WithTimeout(context.WithoutCancel(ctx), d)
	slow := time.AfterFunc(slowCleanup, func() {
		select {
		case <-ctx.Done():
			if s != nil && shutdown.Of(s.Context()).AwaitNoQuorum(rest) {
				cancel()
			}
		case <-rest.Done():
		}
	})
	return rest, func() {
		slow.Stop()
		cancel()
	}
}

// finishWithin calls fn with a context from finishContext, which lets fn run
// for up to d even if ctx is done.
func finishWithin(ctx context.Context, s *zk.Session, d time.Duration, fn func(context.Context) error) error {
	rest, cancel := finishContext(ctx, s, d)
	defer cancel()
	return fn(rest)
}

// closeWithin is like finishWithin, for Close methods, which have no context.
// It behaves as if the caller's context were already done.
func closeWithin(s *zk.Session, d time.Duration, fn func(context.Context) error) error {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	return finishWithin(done, s, d, fn)
}

// cleanupTimeout is how long a cleanup may take after the caller's context is
// done.
const cleanupTimeout = time.Second

// cleanupContext returns ctx, or a short-lived context if ctx is already done,
// so that a program that is shutting down can still clean up.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx == nil || ctx.Err() == nil {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(context.WithoutCancel(ctx), cleanupTimeout, wait.Cause(ctx))
}

// endedByRelease reports whether ctx was canceled because the Held that it
// belongs to, such as a lock, was released.
func endedByRelease(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrReleased) }

// awaitRelease waits for done to be closed, which signals that the write that
// releases a Held has finished. It returns false if ctx is done first.
//
// There is one exception, for a caller that passes the Held's own context as
// ctx. The release itself cancels that context, before the result of the write
// can arrive. If that is why ctx is done, awaitRelease keeps waiting, for up to
// the session's timeout.
func awaitRelease(ctx context.Context, s *zk.Session, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
	}
	if !endedByRelease(ctx) {
		return false
	}
	select {
	case <-done:
		return true
	case <-time.After(s.Timeout()):
		return false
	}
}

// withGrace returns a context that is canceled only when d has passed
// since ctx was done.
func withGrace(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(d):
			cancel(wait.Cause(ctx))
		case <-later.Done():
		}
	})
	return later, func() {
		stop()
		cancel(nil)
	}
}

// announceJobs tells s's member about the state of this process's jobs, until
// end is called. A voter that is shutting down uses this information to keep
// the quorum alive until the jobs have stored their outcomes (D79).
//
// The member is told one of these states:
//
//   - RunningJobs, while ctx is not done and the busy callback returns true.
//   - FinishingJobs, once ctx is done.
//   - NoJobs, otherwise.
//
// The argument named running is the context that cancels the jobs. If
// stuckAfter has passed since that context was canceled, FinishingJobs changes
// to NoJobs, so that no voter waits for a stuck job.
func announceJobs(ctx, running context.Context, s *zk.Session, busy func() bool) (end func()) {
	patience, cancel := withGrace(running, stuckAfter)
	remove := shutdown.Of(s.Context()).AddWorker(func() shutdown.JobState {
		switch {
		case ctx.Err() != nil && patience.Err() == nil:
			return shutdown.FinishingJobs
		case ctx.Err() == nil && busy():
			return shutdown.RunningJobs
		}
		return shutdown.NoJobs
	})
	return func() {
		remove()
		cancel()
	}
}
