// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// closeTimeout bounds a Close that has neither a context nor a session timeout.
const closeTimeout = 10 * time.Second

// slowCleanup is how long a cleanup takes before it asks whether the quorum has shut
// down. Most are over by then, and need no goroutine for that.
const slowCleanup = 50 * time.Millisecond

// finishContext returns the context for a write on s that finishes the work of ctx, and
// so has to outlive it. It expires after d. It ends sooner if ctx is done and the quorum
// has shut down, because then the whole service is stopping. s may be nil.
func finishContext(ctx context.Context, s *zk.Session, d time.Duration) (context.Context, context.CancelFunc) {
	rest, cancel := context.WithTimeout(context.WithoutCancel(ctx), d)
	slow := time.AfterFunc(slowCleanup, func() {
		select {
		case <-ctx.Done():
			if s != nil && wait.QuorumLeft(rest, s.Context()) {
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

// finishWithin calls fn with a finishContext.
func finishWithin(ctx context.Context, s *zk.Session, d time.Duration, fn func(context.Context) error) error {
	rest, cancel := finishContext(ctx, s, d)
	defer cancel()
	return fn(rest)
}

// closeWithin is finishWithin for a Close, whose caller's context is already done.
func closeWithin(s *zk.Session, d time.Duration, fn func(context.Context) error) error {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	return finishWithin(done, s, d, fn)
}

// cleanupTimeout is the time for a cleanup whose context is already done.
const cleanupTimeout = time.Second

// cleanupContext returns ctx, or a short-lived context if ctx is already done,
// so that a program that is shutting down can still clean up.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx == nil || ctx.Err() == nil {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(context.WithoutCancel(ctx), cleanupTimeout, wait.Cause(ctx))
}

// endedByRelease reports whether ctx was that of a Held which has been released.
func endedByRelease(ctx context.Context) bool { return errors.Is(context.Cause(ctx), ErrReleased) }

// awaitRelease waits for the outcome of a write that ends a Held, and reports
// false if ctx is done first. The caller may have passed a context that ends with
// that Held, and so before the answer can arrive. Then s's timeout is the limit.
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

// outlastContext returns a context that is canceled d after ctx.
func outlastContext(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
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

// announceJobs keeps voters that shut down from ending the quorum before our jobs have
// stored their outcomes (D79). Those are finishing once ctx is done, and are canceled
// with running. Nobody waits for a job that is stuck.
func announceJobs(ctx, running context.Context, s *zk.Session, busy func() bool) (end func()) {
	patience, cancel := outlastContext(running, stuckAfter)
	remove := wait.AddWorker(s.Context(), func() wait.JobState {
		switch {
		case ctx.Err() != nil && patience.Err() == nil:
			return wait.FinishingJobs
		case ctx.Err() == nil && busy():
			return wait.RunningJobs
		}
		return wait.NoJobs
	})
	return func() {
		remove()
		cancel()
	}
}
