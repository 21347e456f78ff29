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

// withTimeout calls fn with a new context that expires after d.
func withTimeout(d time.Duration, fn func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return fn(ctx)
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
