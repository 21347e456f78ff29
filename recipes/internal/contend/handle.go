// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// Handle is one reference to a Grant, which stays held until all of its handles
// have been released. It implements recipes.Held.
type Handle struct {
	Grant    *Grant
	released atomic.Bool // this handle was released
}

// Released reports whether this handle has been released.
func (h *Handle) Released() bool { return h.released.Load() }

// ReleaseWith marks h as released, and replaces the way in which h's grant is
// cleaned up: the cleanup calls the given release function instead of deleting
// the znodes. The caller must then end the grant.
//
// This works only if no other handle shares the grant (see Retain). Otherwise
// ReleaseWith changes nothing and returns false.
func (h *Handle) ReleaseWith(release func() error) (alone bool) {
	r := h.Grant
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refs != 1 || h.released.Swap(true) {
		return false
	}
	r.refs, r.orderly, r.release = 0, r.ctx.Err() == nil, release
	return true
}

// Lost implements recipes.Held.Lost.
func (h *Handle) Lost() <-chan struct{} { return h.Grant.ctx.Done() }

// Err implements recipes.Held.Err.
func (h *Handle) Err() error {
	if err := h.Grant.Err(); err != nil {
		return err
	}
	if h.released.Load() {
		return fault.ErrReleased
	}
	return nil
}

// Valid implements recipes.Held.Valid.
func (h *Handle) Valid() bool { return h.Err() == nil }

// Token implements recipes.Held.Token.
func (h *Handle) Token() zk.Token { return h.Grant.fence }

// Session implements recipes.Held.Session.
func (h *Handle) Session() *zk.Session { return h.Grant.Session }

// Path implements recipes.Held.Path.
func (h *Handle) Path() string { return h.Grant.Path }

// Context implements recipes.Held.Context.
func (h *Handle) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		parent = context.Background()
	}
	ctx, end := context.WithCancelCause(parent)
	stop := context.AfterFunc(h.Grant.ctx, func() { end(h.Grant.Err()) })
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
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.revoked == nil {
		revoked := make(chan struct{})
		r.revoked = revoked
		onRevoke := sync.OnceFunc(func() { close(revoked) })
		for _, z := range r.Znodes() {
			go z.watchRevocation(r.ctx, onRevoke)
		}
	}
	return r.revoked
}

// Retain implements recipes.Held.Retain.
func (h *Handle) Retain() *Handle {
	again := &Handle{Grant: h.Grant}
	h.Grant.mu.Lock()
	defer h.Grant.mu.Unlock()
	if h.released.Load() || h.Grant.refs == 0 {
		again.released.Store(true)
	} else {
		h.Grant.refs++
	}
	return again
}

// Release implements recipes.Held.Release.
func (h *Handle) Release(ctx context.Context) error {
	if ctx == nil {
		return fault.BadArgument("release", h.Grant.Path, "nil context")
	}
	r := h.Grant
	r.mu.Lock()
	if !h.released.Swap(true) {
		r.refs--
	}
	last := r.refs == 0
	if last {
		r.orderly = r.ctx.Err() == nil || r.orderly
	}
	r.mu.Unlock()
	if !last {
		return nil
	}
	r.free()
	if !call.AwaitRelease(ctx, r.Session, r.gone) {
		return fault.UnknownOutcome(ctx, "release", r.Path)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Close implements recipes.Held.Close.
func (h *Handle) Close() error {
	return call.CloseWithin(h.Grant.Session, h.Grant.Session.Timeout(), h.Release)
}
