// SPDX-License-Identifier: Apache-2.0

package call

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/shutdown"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/fault"
)

// CloseTimeout limits how long a Close method may take if it has no context,
// and no session whose timeout it could use.
const CloseTimeout = 10 * time.Second

// slowCleanup is how long a cleanup write may run before FinishContext starts
// checking whether the quorum has shut down. Most cleanups finish sooner, and
// so avoid the goroutine that the check needs.
const slowCleanup = 50 * time.Millisecond

// FinishContext returns a context for a final write on s, such as storing a
// result, that must be made even if ctx is already done. s may be nil.
//
// The returned context expires after d. It is canceled earlier if the whole
// service appears to be stopping, meaning that ctx is done and that too many
// voters have shut down for a quorum to remain.
func FinishContext(ctx context.Context, s *zk.Session, d time.Duration) (context.Context, context.CancelFunc) {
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

// FinishWithin calls fn with a context from FinishContext, which lets fn run
// for up to d even if ctx is done.
func FinishWithin(ctx context.Context, s *zk.Session, d time.Duration, fn func(context.Context) error) error {
	rest, cancel := FinishContext(ctx, s, d)
	defer cancel()
	return fn(rest)
}

// CloseWithin is like FinishWithin, for Close methods, which have no context.
// It behaves as if the caller's context were already done.
func CloseWithin(s *zk.Session, d time.Duration, fn func(context.Context) error) error {
	done, cancel := context.WithCancel(context.Background())
	cancel()
	return FinishWithin(done, s, d, fn)
}

// CleanupTimeout is how long a cleanup may take after the caller's context is
// done.
const CleanupTimeout = time.Second

// CleanupContext returns ctx, or a short-lived context if ctx is already done,
// so that a program that is shutting down can still clean up.
func CleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx == nil || ctx.Err() == nil {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(context.WithoutCancel(ctx), CleanupTimeout, wait.Cause(ctx))
}

// EndedByRelease reports whether ctx was canceled because the Held that it
// belongs to, such as a lock, was released.
func EndedByRelease(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), fault.ErrReleased)
}

// AwaitRelease waits for done to be closed, which signals that the write that
// releases a Held has finished. It returns false if ctx is done first.
//
// There is one exception, for a caller that passes the Held's own context as
// ctx. The release itself cancels that context, before the result of the write
// can arrive. If that is why ctx is done, AwaitRelease keeps waiting, for up to
// the session's timeout.
func AwaitRelease(ctx context.Context, s *zk.Session, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
	}
	if !EndedByRelease(ctx) {
		return false
	}
	select {
	case <-done:
		return true
	case <-time.After(s.Timeout()):
		return false
	}
}

// WithGrace returns a context that is canceled only when d has passed
// since ctx was done.
func WithGrace(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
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
