// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/fault"
)

// Grant is the state of one acquisition of a lock, lease, leadership or claim.
// The first Handle and all that Retain makes from it share one Grant.
type Grant struct {
	Contender

	first Handle          // stored here to save an allocation
	fence zk.Token        // the fencing token that Held.Token returns
	lease context.Context // the session's lease at the time of the acquisition
	ctx   context.Context // canceled when the grant ends
	free  func()          // ends the grant; may be called twice
	gone  chan struct{}   // closed when cleanUp has finished
	stale func() error    // optional; can report the end of the grant before ctx is canceled

	// skipCleanUp keeps cleanUp from running, or reports false if cleanUp has
	// already started. It is set by Begin.
	skipCleanUp func() bool

	acking atomic.Bool // see SetAcking

	mu      sync.Mutex   // guards the fields below
	refs    int          // the number of handles that have not been released yet
	release func() error // optional; called in an orderly release instead of deleting the znodes
	orderly bool         // the grant ended because it was released, not because it was lost
	err     error        // the error from deleting the znodes; set before gone is closed
	revoked chan struct{}
}

// Terms say how long a grant lasts.
type Terms struct {
	Context context.Context // the grant ends when Context is canceled
	Free    func()          // cancels Context; may be called twice
	Lease   context.Context // the grant is invalid once Lease is canceled
	Stale   func() error    // optional; can report the end of the grant before Context is canceled
}

// CustomGrant returns a grant that lasts as long as t says. Unlike NewGrant, it
// does not watch c's znodes, and does not start the grant (see Begin).
func CustomGrant(c Contender, t Terms) *Grant {
	r := &Grant{
		Contender: c, fence: c.Token, lease: t.Lease, ctx: t.Context, free: t.Free, stale: t.Stale,
		gone: make(chan struct{}), refs: 1,
	}
	r.first.Grant = r
	return r
}

// NewGrant returns a grant that lasts as long as the contender's znodes exist
// and the session's lease is valid. It returns zk.ErrNoNode if one of the
// znodes has been deleted or replaced, zk.ErrSuspended if the lease is not
// valid, or the session's error.
//
// The context waiting bounds only this call, not the grant. The call can block
// on a client, which has to contact its member.
func NewGrant(waiting context.Context, c Contender) (*Grant, error) {
	r, err := WatchedGrant(waiting, c)
	if err == nil {
		r.Begin()
	}
	return r, err
}

// WatchedGrant is like NewGrant, but does not start the grant, so it can be
// used for a contender that may still have to wait. Call Begin once the
// contender has become the holder, or Free if the contender gives up.
func WatchedGrant(waiting context.Context, c Contender) (*Grant, error) {
	lease := c.Session.Context()
	ctx, abort := context.WithCancel(context.Background())
	keep := context.AfterFunc(waiting, abort)
	defer keep()
	frees := []func(){abort}
	free := func() {
		for _, f := range slices.Backward(frees) {
			f()
		}
	}
	for _, z := range c.Znodes() {
		held, f, err := c.Session.ContextWhile(ctx, z.Path, z.Token)
		if err != nil {
			free()
			return nil, fault.PreferContextError(waiting, err)
		}
		ctx, frees = held, append(frees, f)
	}
	if !keep() {
		free()
		return nil, fault.CheckContext(waiting, "grant", c.Path)
	}
	// Fail if the lease that was read above has ended. The session may have a
	// new lease by now, but Held.Valid would check the old one.
	if lease.Err() != nil {
		free()
		return nil, fault.OpError("grant", c.Path, zk.ErrSuspended)
	}
	return CustomGrant(c, Terms{Context: ctx, Free: free, Lease: lease}), nil
}

// Handle returns the grant's first handle.
func (r *Grant) Handle() *Handle { return &r.first }

// Context returns a context that is canceled when the grant ends.
func (r *Grant) Context() context.Context { return r.ctx }

// Gone returns a channel that is closed when the grant has ended, and its
// cleanup has finished.
func (r *Grant) Gone() <-chan struct{} { return r.gone }

// AfterEnd calls fn on its own goroutine when the grant has ended, and either
// its cleanup has finished or the session's lease has run out. It tells fn
// whether the lease has run out.
func (r *Grant) AfterEnd(fn func(leaseOver bool)) {
	context.AfterFunc(r.ctx, func() {
		select {
		case <-r.gone:
		case <-r.lease.Done():
		}
		fn(r.lease.Err() != nil)
	})
}

// InheritToken gives r the fencing token of an earlier grant that r replaces.
// Call it before any other goroutine can see r.
func (r *Grant) InheritToken(earlier *Grant) { r.fence = earlier.fence }

// SetAcking records whether the holder is deleting the znode itself. While it
// is, the deletion counts as a release rather than a loss.
func (r *Grant) SetAcking(acking bool) { r.acking.Store(acking) }

// Acking returns the value last passed to SetAcking.
func (r *Grant) Acking() bool { return r.acking.Load() }

// Free ends the grant, however many handles it has. It may be called twice.
// Unlike ReleaseAsync, it does not mark the grant as released by its holder.
func (r *Grant) Free() { r.free() }

// ReleaseAsync releases the grant, unless it has been lost, however many
// handles it has. It does not wait for the cleanup.
func (r *Grant) ReleaseAsync() {
	r.mu.Lock()
	r.orderly = r.orderly || r.ctx.Err() == nil
	r.mu.Unlock()
	r.free()
}

// FreeDeleted ends a grant whose holder has already deleted the znode, so that
// there is nothing to clean up.
func (r *Grant) FreeDeleted() {
	if r.skipCleanUp() {
		close(r.gone)
	}
	r.free()
}

// Begin starts the grant. From now on, cleanUp deletes the grant's znodes when
// the grant ends.
func (r *Grant) Begin() { r.skipCleanUp = context.AfterFunc(r.ctx, r.cleanUp) }

// cleanUp deletes the znodes of a grant that has ended, unless they are already
// gone. It runs once, in the background and without a deadline, so the znodes
// are deleted even if the holder stops waiting for the release.
func (r *Grant) cleanUp() {
	defer close(r.gone)
	r.free() // stop watching the session's lease and any other znodes of the grant
	switch cause := context.Cause(r.ctx); {
	case fault.SessionOver(cause), errors.Is(cause, zk.ErrNoNode) && len(r.more) == 0:
		return
	// These causes mean that a TimedLease has expired or may have a new holder,
	// so its znode must not be deleted.
	case errors.Is(cause, context.DeadlineExceeded), errors.Is(cause, fault.ErrMismatch), fault.NoAuth(cause):
		return
	}
	r.mu.Lock()
	release := r.release
	if release == nil || !r.orderly {
		release = func() error { return r.Contender.RemoveDetached() }
	}
	r.mu.Unlock()
	err := release()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// OnRelease adds operations to the transaction that deletes the grant's znodes.
// They run only if the holder releases the grant, not if the grant is lost.
func (r *Grant) OnRelease(steps []zk.Op) {
	r.SetRelease(func() error { return r.Contender.RemoveDetached(steps...) })
}

// SetRelease sets a function to call instead of deleting the znodes when the
// holder releases the grant. The function is not called if the grant is lost.
func (r *Grant) SetRelease(release func() error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.release = release
}

// Err returns nil while the grant is valid. After the grant has ended, it
// returns ErrReleased, or ErrLost with the cause.
func (r *Grant) Err() error {
	// State checks the clock, so a holder that was paused past the end of its
	// lease detects that now.
	r.Session.State()
	var cause error
	switch {
	case r.ctx.Err() != nil:
		cause = context.Cause(r.ctx)
	case r.lease.Err() != nil:
		cause = context.Cause(r.lease)
	case r.stale != nil:
		cause = r.stale()
	}
	if cause == nil {
		return nil
	}
	if errors.Is(cause, context.Canceled) || r.acking.Load() && errors.Is(cause, zk.ErrNoNode) {
		return fault.ErrReleased
	}
	return fmt.Errorf("%w: %w", fault.ErrLost, cause)
}
