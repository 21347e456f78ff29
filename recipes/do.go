// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"
)

// Right is what Do acquires and releases: a *Held, or a *Leadership,
// *Membership or *Message, which embed one.
type Right interface{ self() *Held }

func (h *Held) self() *Held { return h }

// Do acquires a lock, lease or claim, calls fn, and releases it, even if fn
// panics or ctx is done. acquire is the method that acquires it:
//
//	err := recipes.Do(ctx, semaphore.Acquire, func(ctx context.Context, h *recipes.Held) error { ... })
//
// fn's context is canceled when the Held is lost or ctx is done. The error is
// that of acquire. Otherwise it joins those of fn and of the release, and
// ErrLost if the Held was lost before fn returned. The release waits for at
// most the session's timeout, and then continues in the background. A message
// that fn has not acknowledged can be received again. Do costs what acquire and
// Held.Release cost.
func Do[R Right](
	ctx context.Context, acquire func(context.Context) (R, error), fn func(ctx context.Context, right R) error,
) error {
	if err := checkContext(ctx, "do", ""); err != nil {
		return err
	}
	if acquire == nil || fn == nil {
		return badArgument("do", "", "nil function")
	}
	right, err := acquire(ctx)
	if err != nil {
		return err
	}
	h := right.self()
	return h.do(ctx, func(ctx context.Context) error { return fn(ctx, right) }, h.Release)
}

// Close is Release for callers whose context has ended, as when the program is told to stop: defer h.Close(). It waits for at
// most the session's timeout. You may close twice.
func (h *Held) Close() error { return withTimeout(h.grant.s.Timeout(), h.Release) }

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
	return context.WithTimeoutCause(context.WithoutCancel(ctx), cleanupTimeout, contextError(ctx))
}
