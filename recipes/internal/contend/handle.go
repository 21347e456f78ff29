// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/base"
	"github.com/zk/zk/recipes/internal/fault"
)

// Handle implements recipes.Held.
type Handle struct {
	_        base.NoCopy
	Grant    *Grant
	Released atomic.Bool // this handle was released
}

// ReleaseWith marks h as released, and replaces the way in which h's grant is
// cleaned up: the cleanup calls the given release function instead of deleting
// the znodes. The caller must then end the grant.
//
// This works only if no other Held shares the grant (see Retain). Otherwise
// ReleaseWith changes nothing and returns false.
func (h *Handle) ReleaseWith(release func() error) (alone bool) {
	r := h.Grant
	r.Mu.Lock()
	defer r.Mu.Unlock()
	if r.Refs != 1 || h.Released.Swap(true) {
		return false
	}
	r.Refs, r.Orderly, r.Release = 0, r.Context.Err() == nil, release
	return true
}

// Lost implements recipes.Held.Lost.
func (h *Handle) Lost() <-chan struct{} { return h.Grant.Context.Done() }

// Err implements recipes.Held.Err.
func (h *Handle) Err() error {
	if err := h.Grant.Err(); err != nil {
		return err
	}
	if h.Released.Load() {
		return fault.ErrReleased
	}
	return nil
}

// Valid implements recipes.Held.Valid.
func (h *Handle) Valid() bool { return h.Err() == nil }

// Token implements recipes.Held.Token.
func (h *Handle) Token() zk.Token { return h.Grant.Fence }

// Session implements recipes.Held.Session.
func (h *Handle) Session() *zk.Session { return h.Grant.Session }

// Path implements recipes.Held.Path.
func (h *Handle) Path() string { return h.Grant.Path }

// Guard implements recipes.Held.Guard.
func (h *Handle) Guard() zk.Op { return h.Grant.Guard() }

// Guards implements recipes.Held.Guards.
func (h *Handle) Guards() []zk.Op { return h.Grant.Guards() }

// Fenced implements recipes.Held.Fenced.
func (h *Handle) Fenced() *zk.Session {
	r := h.Grant
	return r.Session.Guarded(func(refused bool) error {
		err := r.Err()
		if err == nil && refused || fault.NoNode(err) {
			return errDeleted
		}
		return err
	}, r.Guards()...)
}

// errDeleted is the error of a fenced write after the holder's znode was
// deleted. It deliberately does not wrap zk.ErrNoNode, because the caller would
// conclude that the znode it was writing to is missing, and try to create it.
var errDeleted = fmt.Errorf("%w: its znode was deleted", fault.ErrLost)

// Verify implements recipes.Held.Verify.
func (h *Handle) Verify(ctx context.Context) error {
	if err := fault.CheckContext(ctx, "verify", h.Grant.Path); err != nil {
		return err
	}
	opts := []zk.ReadOption{zk.Linearizable}
	for _, z := range h.Grant.Znodes() {
		st, ok, err := z.Session.Exists(ctx, z.Path, opts...)
		if lost := h.Err(); lost != nil {
			return lost
		}
		if err != nil {
			return err
		}
		if !ok || zk.Token(st.Czxid) != z.Token {
			return fmt.Errorf("%w: %w", fault.ErrLost, zk.ErrNoNode)
		}
		opts = nil // the first read has brought this member up to date
	}
	return nil
}

// Context implements recipes.Held.Context.
func (h *Handle) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		parent = context.Background()
	}
	ctx, end := context.WithCancelCause(parent)
	stop := context.AfterFunc(h.Grant.Context, func() { end(h.Grant.Err()) })
	if err := h.Err(); err != nil {
		end(err)
	}
	return ctx, func() {
		stop()
		end(nil)
	}
}

// Revoked implements recipes.Held.Revoked.
func (h *Handle) Revoked() <-chan struct{} {
	r := h.Grant
	r.Mu.Lock()
	defer r.Mu.Unlock()
	if r.revoked == nil {
		revoked := make(chan struct{})
		r.revoked = revoked
		onRevoke := sync.OnceFunc(func() { close(revoked) })
		for _, z := range r.Znodes() {
			go z.watchRevocation(r.Context, onRevoke)
		}
	}
	return r.revoked
}

// Retain implements recipes.Held.Retain.
func (h *Handle) Retain() *Handle {
	again := &Handle{Grant: h.Grant}
	h.Grant.Mu.Lock()
	defer h.Grant.Mu.Unlock()
	if h.Released.Load() || h.Grant.Refs == 0 {
		again.Released.Store(true)
	} else {
		h.Grant.Refs++
	}
	return again
}

// Release implements recipes.Held.Release.
func (h *Handle) Release(ctx context.Context) error {
	if ctx == nil {
		return fault.BadArgument("release", h.Grant.Path, "nil context")
	}
	r := h.Grant
	r.Mu.Lock()
	if !h.Released.Swap(true) {
		r.Refs--
	}
	last := r.Refs == 0
	if last {
		r.Orderly = r.Context.Err() == nil || r.Orderly
	}
	r.Mu.Unlock()
	if !last {
		return nil
	}
	r.Free()
	if !base.AwaitRelease(ctx, r.Session, r.Gone) {
		return fault.UnknownOutcome(ctx, "release", r.Path)
	}
	r.Mu.Lock()
	defer r.Mu.Unlock()
	return r.err
}

// Do calls fn with a context that is canceled when h is lost or released. It
// then gives up h by calling the end function, with a context that is not
// canceled when ctx is. If fn panics, h is released with Release, and the end
// function is not called.
func (h *Handle) Do(ctx context.Context, fn func(context.Context) error, end func(context.Context) error) (err error) {
	finish := func(end func(context.Context) error) error {
		return base.FinishWithin(ctx, h.Grant.Session, h.Grant.Session.Timeout(), end)
	}
	returned := false
	defer func() {
		if !returned { // fn has panicked, or called runtime.Goexit
			finish(h.Release)
		}
	}()
	under, cancel := h.Context(ctx)
	defer cancel()
	err = h.WithLoss(ctx, fn(under))
	returned = true
	return errors.Join(err, finish(end))
}

// WithLoss takes the error of a function that ran while h was held, and joins
// it with h's own error if h was lost. ctx is the caller's context, not the one
// that the function was given.
func (h *Handle) WithLoss(ctx context.Context, err error) error {
	lost := h.Err()
	if !errors.Is(lost, fault.ErrLost) {
		return err
	}
	if err != nil && ctx.Err() == nil {
		err = &fault.Interrupted{Err: err}
	}
	return errors.Join(err, lost)
}

// Serve runs fn while h is held, and then releases h. If the release takes too
// long, serve returns and the release continues in the background. The first
// result reports whether h was lost.
//
// serve returns fn's error, with two exceptions. It drops an error that only
// says that ctx is done. It also drops every error if h was lost, because the
// loss can make fn fail in any way. For example, a subprocess that is killed
// when its context is canceled does not return the context's error.
func (h *Handle) Serve(ctx context.Context, fn func(context.Context) error) (lost bool, err error) {
	var failure error
	loss := h.Do(ctx, func(ctx context.Context) error {
		ctx, end := context.WithCancel(ctx)
		defer end() // cancel fn's context before the release begins
		failure = fn(ctx)
		return nil
	}, func(rest context.Context) error {
		h.Release(rest)
		return nil
	})
	if loss != nil {
		h.LogInterruption(failure, loss)
		return true, nil
	}
	if ctx.Err() != nil && (errors.Is(failure, ctx.Err()) || errors.Is(failure, context.Cause(ctx))) {
		return false, nil
	}
	return false, failure
}

// LogInterruption logs the error of a function that was canceled, for cases in
// which that error is not returned to any caller. It skips errors that only
// repeat the cause of the cancellation.
func (h *Handle) LogInterruption(err, cause error) {
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, cause) && !fault.IsRecoverable(err) {
		h.Session().Logger().Warn("function failed after it was canceled", "path", h.Path(), "cause", cause, "err", err)
	}
}

// Close implements recipes.Held.Close.
func (h *Handle) Close() error {
	return base.CloseWithin(h.Grant.Session, h.Grant.Session.Timeout(), h.Release)
}
