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
// The original Held and all handles that Retain makes from it share one grant.
type Grant struct {
	Contender
	Fence   zk.Token        // the fencing token that Held.Token returns
	Lease   context.Context // the session's lease at the time of the acquisition
	Context context.Context // canceled when the grant ends
	Free    func()          // ends the grant; may be called twice
	Gone    chan struct{}   // closed when CleanUp has finished
	Stale   func() error    // optional; can report the end of the grant before ctx is canceled

	// skipCleanUp keeps CleanUp from running, or reports false if CleanUp has
	// already started. It is set by begin.
	skipCleanUp func() bool

	Acking atomic.Bool // the holder is deleting the znode itself, so the deletion is not a loss

	Mu      sync.Mutex   // guards the fields below
	Refs    int          // the number of Helds that have not been released yet
	Release func() error // optional; called in an orderly release instead of deleting the znodes
	Orderly bool         // the grant ended because it was released, not because it was lost
	err     error        // the error from deleting the znodes; set before gone is closed
	revoked chan struct{}
}

// NewGrant returns a grant that lasts as long as the contender's znodes exist
// and the session's lease is valid. It returns zk.ErrNoNode if one of the
// znodes has been deleted or replaced, zk.ErrSuspended if the lease is not
// valid, or the session's error.
//
// The context waiting bounds only this call, not the grant. The call can block
// on a client, which has to contact its member.
func NewGrant(waiting context.Context, c Contender) (*Grant, error) {
	r, err := WatchContender(waiting, c)
	if err == nil {
		r.Begin()
	}
	return r, err
}

// WatchContender is like NewGrant, but does not start the grant, so it can be
// used for a contender that may still have to wait. Call the grant's begin
// method once the contender has become the holder, or its free function if the
// contender gives up.
func WatchContender(waiting context.Context, c Contender) (*Grant, error) {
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
	r := &Grant{Contender: c, Fence: c.Token, Lease: lease, Context: ctx, Free: free, Gone: make(chan struct{}), Refs: 1}
	return r, nil
}

// FreeDeleted ends a grant whose holder has already deleted the znode, so that
// there is nothing to clean up.
func (r *Grant) FreeDeleted() {
	if r.skipCleanUp() {
		close(r.Gone)
	}
	r.Free()
}

// Begin starts the grant. From now on, CleanUp deletes the grant's znodes when
// the grant ends.
func (r *Grant) Begin() { r.skipCleanUp = context.AfterFunc(r.Context, r.CleanUp) }

// CleanUp deletes the znodes of a grant that has ended, unless they are already
// gone. It runs once, in the background and without a deadline, so the znodes
// are deleted even if the holder stops waiting for the release.
func (r *Grant) CleanUp() {
	defer close(r.Gone)
	r.Free() // stop watching the session's lease and any other znodes of the grant
	switch cause := context.Cause(r.Context); {
	case fault.SessionOver(cause), errors.Is(cause, zk.ErrNoNode) && len(r.more) == 0:
		return
	// These causes mean that a TimedLease has expired or may have a new holder,
	// so its znode must not be deleted.
	case errors.Is(cause, context.DeadlineExceeded), errors.Is(cause, fault.ErrMismatch), fault.NoAuth(cause):
		return
	}
	r.Mu.Lock()
	release := r.Release
	if release == nil || !r.Orderly {
		release = func() error { return r.Contender.RemoveDetached() }
	}
	r.Mu.Unlock()
	err := release()
	r.Mu.Lock()
	defer r.Mu.Unlock()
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
	r.Mu.Lock()
	defer r.Mu.Unlock()
	r.Release = release
}

// Err returns nil while the grant is valid. After the grant has ended, it
// returns ErrReleased, or ErrLost with the cause.
func (r *Grant) Err() error {
	// State checks the clock, so a holder that was paused past the end of its
	// lease detects that now.
	r.Session.State()
	var cause error
	switch {
	case r.Context.Err() != nil:
		cause = context.Cause(r.Context)
	case r.Lease.Err() != nil:
		cause = context.Cause(r.Lease)
	case r.Stale != nil:
		cause = r.Stale()
	}
	if cause == nil {
		return nil
	}
	if errors.Is(cause, context.Canceled) || r.Acking.Load() && errors.Is(cause, zk.ErrNoNode) {
		return fault.ErrReleased
	}
	return fmt.Errorf("%w: %w", fault.ErrLost, cause)
}

// UnwatchedGrant returns the grant that represents a prefetched claim, and a
// function that cancels the grant. It sets no watch on the claim's znode,
// because most prefetched claims are deleted again soon. watchClaim adds the
// watch when one is needed.
func UnwatchedGrant(lease context.Context, c Contender) (*Grant, context.CancelCauseFunc) {
	r := &Grant{Contender: c, Fence: c.Token, Lease: lease, Gone: make(chan struct{}), Refs: 1}
	ctx, end := context.WithCancelCause(lease)
	r.Context, r.Free = ctx, func() { end(nil) }
	return r, end
}
