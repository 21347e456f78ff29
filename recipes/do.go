// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"
)

// Right is what Do gives back: a *Held, or a *Leadership, a *Membership or a *Message, which have one in them.
type Right interface{ self() *Held }

func (h *Held) self() *Held { return h }

// Do gets a right, calls fn, and gives the right back, even if fn panics or ctx has ended. acquire is the method that gets the
// right:
//
//	err := recipes.Do(ctx, semaphore.Acquire, func(ctx context.Context, h *recipes.Held) error { ... })
//
// fn's context ends when the right is lost, or when ctx does. The error is that of acquire. Otherwise it joins those of fn and of
// the release, and ErrLost if the right was lost before fn returned. The release waits for at most the session's timeout, and
// then goes on in the background. If the right is a message that fn has not acknowledged, it can be received again. Do costs what
// acquire and Held.Release cost.
func Do[R Right](ctx context.Context, acquire func(context.Context) (R, error), fn func(ctx context.Context, right R) error) error {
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

// closeTimeout bounds what is given up without a context, where no session says how long it may take.
const closeTimeout = 10 * time.Second

// withTimeout calls fn with a context of its own.
func withTimeout(d time.Duration, fn func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return fn(ctx)
}

// cleanupTimeout is for what gives something up although its context has ended.
const cleanupTimeout = time.Second

// cleanupContext returns ctx, or one that lives for a moment more if it has ended: what is given up when the program is told to stop must not stay.
func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx == nil || ctx.Err() == nil {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(context.WithoutCancel(ctx), cleanupTimeout, contextError(ctx))
}
