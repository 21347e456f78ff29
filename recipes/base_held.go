// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
)

// Held is a handle on something that you have acquired: a lock, a lease, a
// leadership or the claim on a job. Use it to find out whether you still hold
// that thing ([Held.Lost], [Held.Context]), to fence your writes
// ([Held.Fenced], [Held.Token]), and to release it ([Held.Release]).
//
// A Held is tied to a session and to a znode, or to several znodes that were
// created together. It ends when you release it, when the session's lease runs
// out, or when one of its znodes is deleted. Once it has ended, it never
// becomes valid again. The Held of a [TimedLease] ends at a fixed time instead
// of with the session.
//
// All methods are safe for concurrent use. Do not copy a Held. If you need a
// second handle, call [Held.Retain].
//
// # Guarantees
//
// A Held ends in the holder's process before another contender can acquire the
// same thing. For something that allows only one holder, such as a Lock,
// [Held.Valid] is therefore never true for two holders at the same time. In
// addition, the fencing tokens of successive holders strictly increase.
//
// The guarantee that holders do not overlap assumes that clocks run at nearly
// the same speed. A session's lease ends a safety margin earlier than the
// session's timeout. During one session timeout, the clocks of any two members
// must drift apart by less than that margin.
//
// Two holders can overlap if an operator deletes a holder's znode or calls
// [Lock.Break]. The old Held then stays valid until the deletion has been
// applied on the member that the old holder uses. In the meantime, only fencing
// tokens and [Held.Guard] preconditions protect against the old holder.
//
// # Cost
//
// Keeping a Held needs no messages and no goroutines, except with a TimedLease,
// [Lock.Grace] or [Held.Revoked]. Releasing it takes one write.
type Held struct {
	_        noCopy
	grant    *grant
	released atomic.Bool // this handle was released
}

// grant is the state of one acquisition of a lock, lease, leadership or claim.
// The original Held and all handles that Retain makes from it share one grant.
type grant struct {
	contender
	fence zk.Token        // the fencing token that Held.Token returns
	lease context.Context // the session's lease at the time of the acquisition
	ctx   context.Context // canceled when the grant ends
	free  func()          // ends the grant; may be called twice
	gone  chan struct{}   // closed when cleanUp has finished
	stale func() error    // optional; can report the end of the grant before ctx is canceled

	// skipCleanUp keeps cleanUp from running, or reports false if cleanUp has
	// already started. It is set by begin.
	skipCleanUp func() bool

	acking atomic.Bool // the holder is deleting the znode itself, so the deletion is not a loss

	mu      sync.Mutex   // guards the fields below
	refs    int          // the number of Helds that have not been released yet
	release func() error // optional; called in an orderly release instead of deleting the znodes
	orderly bool         // the grant ended because it was released, not because it was lost
	err     error        // the error from deleting the znodes; set before gone is closed
	revoked chan struct{}
}

// newGrant returns a grant that lasts as long as the contender's znodes exist
// and the session's lease is valid. It returns zk.ErrNoNode if one of the
// znodes has been deleted or replaced, zk.ErrSuspended if the lease is not
// valid, or the session's error.
//
// The context waiting bounds only this call, not the grant. The call can block
// on a client, which has to contact its member.
func newGrant(waiting context.Context, c contender) (*grant, error) {
	r, err := watchContender(waiting, c)
	if err == nil {
		r.begin()
	}
	return r, err
}

// watchContender is like newGrant, but does not start the grant, so it can be
// used for a contender that may still have to wait. Call the grant's begin
// method once the contender has become the holder, or its free function if the
// contender gives up.
func watchContender(waiting context.Context, c contender) (*grant, error) {
	lease := c.s.Context()
	ctx, abort := context.WithCancel(context.Background())
	keep := context.AfterFunc(waiting, abort)
	defer keep()
	frees := []func(){abort}
	free := func() {
		for _, f := range slices.Backward(frees) {
			f()
		}
	}
	for _, z := range c.znodes() {
		held, f, err := c.s.ContextWhile(ctx, z.path, z.token)
		if err != nil {
			free()
			return nil, preferContextError(waiting, err)
		}
		ctx, frees = held, append(frees, f)
	}
	if !keep() {
		free()
		return nil, checkContext(waiting, "grant", c.path)
	}
	// Fail if the lease that was read above has ended. The session may have a
	// new lease by now, but Held.Valid would check the old one.
	if lease.Err() != nil {
		free()
		return nil, opError("grant", c.path, zk.ErrSuspended)
	}
	r := &grant{contender: c, fence: c.token, lease: lease, ctx: ctx, free: free, gone: make(chan struct{}), refs: 1}
	return r, nil
}

// freeDeleted ends a grant whose holder has already deleted the znode, so that
// there is nothing to clean up.
func (r *grant) freeDeleted() {
	if r.skipCleanUp() {
		close(r.gone)
	}
	r.free()
}

// begin starts the grant. From now on, cleanUp deletes the grant's znodes when
// the grant ends.
func (r *grant) begin() { r.skipCleanUp = context.AfterFunc(r.ctx, r.cleanUp) }

// cleanUp deletes the znodes of a grant that has ended, unless they are already
// gone. It runs once, in the background and without a deadline, so the znodes
// are deleted even if the holder stops waiting for the release.
func (r *grant) cleanUp() {
	defer close(r.gone)
	r.free() // stop watching the session's lease and any other znodes of the grant
	switch cause := context.Cause(r.ctx); {
	case sessionOver(cause), errors.Is(cause, zk.ErrNoNode) && len(r.more) == 0:
		return
	// These causes mean that a TimedLease has expired or may have a new holder,
	// so its znode must not be deleted.
	case errors.Is(cause, context.DeadlineExceeded), errors.Is(cause, ErrMismatch), noAuth(cause):
		return
	}
	r.mu.Lock()
	release := r.release
	if release == nil || !r.orderly {
		release = func() error { return r.contender.removeDetached() }
	}
	r.mu.Unlock()
	err := release()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// onRelease adds operations to the transaction that deletes the grant's znodes.
// They run only if the holder releases the grant, not if the grant is lost.
func (r *grant) onRelease(steps []zk.Op) {
	r.setRelease(func() error { return r.contender.removeDetached(steps...) })
}

// setRelease sets a function to call instead of deleting the znodes when the
// holder releases the grant. The function is not called if the grant is lost.
func (r *grant) setRelease(release func() error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.release = release
}

// releaseWith marks h as released, and replaces the way in which h's grant is
// cleaned up: the cleanup calls the given release function instead of deleting
// the znodes. The caller must then end the grant.
//
// This works only if no other Held shares the grant (see Retain). Otherwise
// releaseWith changes nothing and returns false.
func (h *Held) releaseWith(release func() error) (alone bool) {
	r := h.grant
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refs != 1 || h.released.Swap(true) {
		return false
	}
	r.refs, r.orderly, r.release = 0, r.ctx.Err() == nil, release
	return true
}

// lost returns nil while the grant is valid. After the grant has ended, it
// returns ErrReleased, or ErrLost with the cause.
func (r *grant) lost() error {
	// State checks the clock, so a holder that was paused past the end of its
	// lease detects that now.
	r.s.State()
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
		return ErrReleased
	}
	return fmt.Errorf("%w: %w", ErrLost, cause)
}

// Lost returns a channel that is closed when the Held ends for any reason,
// including a release, much like a context's Done channel. This works without
// the network: a local timer closes the channel at the latest when the lease
// that the Held depends on runs out.
func (h *Held) Lost() <-chan struct{} { return h.grant.ctx.Done() }

// Err returns nil while the Held is valid. It returns [ErrReleased] after you
// have released the Held, and an error that wraps [ErrLost] and the cause if
// the Held was lost.
func (h *Held) Err() error {
	if err := h.grant.lost(); err != nil {
		return err
	}
	if h.released.Load() {
		return ErrReleased
	}
	return nil
}

// Valid reports whether the Held has been neither lost nor released. It checks
// only local state, such as the clock and the lease, and does no I/O.
func (h *Held) Valid() bool { return h.Err() == nil }

// Token returns the fencing token, a number that strictly increases from one
// holder of a path to the next, forever. It is the zxid at which the holder's
// znode was created.
//
// Send the token with every request that you make to a system outside the tree.
// That system can then reject requests from an earlier holder, which carry a
// lower token.
func (h *Held) Token() zk.Token { return h.grant.fence }

// Session returns the session that the Held belongs to. Writes through that
// session are not fenced, so add [Held.Guard] to its transactions.
func (h *Held) Session() *zk.Session { return h.grant.s }

// Path returns the path of the Held's znode. If the Held has several znodes,
// Path returns the first.
func (h *Held) Path() string { return h.grant.path }

// Guard returns a precondition that makes a transaction fail with [zk.ErrGuard]
// if the holder's znode, at [Held.Path], has been deleted or replaced. Make it
// the first operation of the transaction. Run the transaction on
// [Held.Session], or on another session that has the same path prefix.
//
// A Held from [LockAll] or [Semaphore.AcquireN] has several znodes, of which
// Guard checks only the first. Use [Held.Guards] to check them all.
func (h *Held) Guard() zk.Op { return h.grant.guard() }

// Guards is like [Held.Guard], but returns one precondition for each znode of
// the Held. Together they make a transaction fail with [zk.ErrGuard] unless all
// of those znodes still exist.
func (h *Held) Guards() []zk.Op { return h.grant.guards() }

// Fenced returns a view of the Held's session in which every write also checks
// the Held. Create, Txn and all other writes are rejected unless you are still
// the holder at the moment when the write is applied. Pass the fenced session
// to another recipe in place of a [*zk.Member] to fence that recipe's writes
// too:
//
//	jobs := recipes.NewCounter(h.Fenced(), "/app/jobs")
//
// Once the Held has ended, writes through the fenced session fail with the same
// error as [Held.Err], which is [ErrLost] or [ErrReleased]. No recipe retries
// such a write. Reads and watches keep working, and you can still release
// locks, claims and the like that you acquired through the fenced session.
//
// Znodes that you create through the fenced session are not deleted when the
// Held ends. Ephemeral znodes last as long as the underlying session.
//
// If you acquire another lock through the fenced session, that lock's Fenced
// session checks both Helds. Calling Close on a fenced session does nothing.
//
// Fencing adds one operation to each write for each znode of the Held, and
// needs no additional message.
func (h *Held) Fenced() *zk.Session {
	r := h.grant
	return r.s.Guarded(func(refused bool) error {
		err := r.lost()
		if err == nil && refused || noNode(err) {
			return errDeleted
		}
		return err
	}, r.guards()...)
}

// errDeleted is the error of a fenced write after the holder's znode was
// deleted. It deliberately does not wrap zk.ErrNoNode, because the caller would
// conclude that the znode it was writing to is missing, and try to create it.
var errDeleted = fmt.Errorf("%w: its znode was deleted", ErrLost)

// Verify checks with the ensemble's leader that you are still the holder, which
// takes one round trip. Unlike [Held.Valid], it detects that the holder's znode
// was deleted even if this member has not learned of that yet. It returns nil
// if the Held is valid, and otherwise the error of [Held.Err] or the error of
// the read.
//
// If Verify returns nil, the Held was valid at some moment after the call
// began. The Held can still be lost immediately afterwards. To make sure that
// you are the holder at the moment when a write is applied, use [Held.Fenced]
// or [Held.Guard].
func (h *Held) Verify(ctx context.Context) error {
	if err := checkContext(ctx, "verify", h.grant.path); err != nil {
		return err
	}
	opts := []zk.ReadOption{zk.Linearizable}
	for _, z := range h.grant.znodes() {
		st, ok, err := z.s.Exists(ctx, z.path, opts...)
		if lost := h.Err(); lost != nil {
			return lost
		}
		if err != nil {
			return err
		}
		if !ok || zk.Token(st.Czxid) != z.token {
			return fmt.Errorf("%w: %w", ErrLost, zk.ErrNoNode)
		}
		opts = nil // the first read has brought this member up to date
	}
	return nil
}

// Context returns a copy of parent that is also canceled when the Held is lost
// or released. In that case, context.Cause returns the error of [Held.Err].
// Call cancel when the work is done. A nil parent is treated as
// context.Background.
func (h *Held) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		parent = context.Background()
	}
	ctx, end := context.WithCancelCause(parent)
	stop := context.AfterFunc(h.grant.ctx, func() { end(h.grant.lost()) })
	if err := h.Err(); err != nil {
		end(err)
	}
	return ctx, func() {
		stop()
		end(nil)
	}
}

// Revoked returns a channel that is closed when someone asks the holder to
// release the Held, by calling [Revoke] or through Curator. The request does
// not end the Held: it is up to you to release it.
//
// The first call to Revoked starts one goroutine for each znode of the Held.
// These goroutines exit when the Held ends.
func (h *Held) Revoked() <-chan struct{} {
	r := h.grant
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.revoked == nil {
		revoked := make(chan struct{})
		r.revoked = revoked
		onRevoke := sync.OnceFunc(func() { close(revoked) })
		for _, z := range r.znodes() {
			go z.watchRevocation(r.ctx, onRevoke)
		}
	}
	return r.revoked
}

const (
	revokeData = "__REVOKE__" // the revocation marker that Curator writes
	unlockData = "unlock"     // the revocation marker that ZooKeeper's recipes page describes
)

// watchRevocation calls onRevoke when the data of c's znode is set to a
// revocation marker.
func (c *contender) watchRevocation(ctx context.Context, onRevoke func()) {
	watch := func() error {
		for {
			data, _, changed, err := c.s.GetW(ctx, c.path)
			if err != nil {
				return err
			}
			if string(data) == revokeData || string(data) == unlockData {
				onRevoke()
				return nil
			}
			<-changed // the channel is closed when ctx is done, so this cannot hang
		}
	}
	retryAtLimit(ctx, c.s, noRoomToFollow, c.path, func() error { return retryWhileDenied(ctx, c.s, watch) })
}

// Retain returns another handle on the same lock or lease, which then stays
// held until all of its handles have been released. Use Retain in code that is
// called with a lock held, and needs to keep the lock after its caller has
// released it.
//
// Releasing a handle makes its [Held.Err] return [ErrReleased]. As long as
// another handle remains, however, releasing a handle does not close
// [Held.Lost], cancel existing contexts from [Held.Context], or stop writes
// through [Held.Fenced].
//
// If h has already been lost or released, the new handle is not valid either.
func (h *Held) Retain() *Held {
	again := &Held{grant: h.grant}
	h.grant.mu.Lock()
	defer h.grant.mu.Unlock()
	if h.released.Load() || h.grant.refs == 0 {
		again.released.Store(true)
	} else {
		h.grant.refs++
	}
	return again
}

// Release gives up the Held. The Held ends immediately in this process, and
// Release then deletes the holder's znode so that the next contender can
// proceed. Release only ever deletes a znode that was created for this Held. If
// [Held.Retain] has made other handles, only the release of the last handle has
// these effects.
//
// Release returns nil once the holder's znode or its session is gone, even if
// that happened long before the call. If ctx is done first, Release returns the
// context's error and the deletion continues in the background. You can call
// Release again to wait for the deletion. If an ACL forbids the deletion,
// Release returns [zk.ErrNoAuth], and the deletion is retried in the background
// until the ACL allows it.
//
// It is safe to pass a context that the release itself cancels, such as the one
// from [Held.Context] or [Do]. Release then waits for the deletion for at most
// the session's timeout.
func (h *Held) Release(ctx context.Context) error {
	if ctx == nil {
		return badArgument("release", h.grant.path, "nil context")
	}
	r := h.grant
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
	if !awaitRelease(ctx, r.s, r.gone) {
		return unknownOutcome(ctx, "release", r.path)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// do calls fn with a context that is canceled when h is lost or released. It
// then gives up h by calling the end function, with a context that is not
// canceled when ctx is. If fn panics, h is released with Release, and the end
// function is not called.
func (h *Held) do(ctx context.Context, fn func(context.Context) error, end func(context.Context) error) (err error) {
	finish := func(end func(context.Context) error) error {
		return finishWithin(ctx, h.grant.s, h.grant.s.Timeout(), end)
	}
	returned := false
	defer func() {
		if !returned { // fn has panicked, or called runtime.Goexit
			finish(h.Release)
		}
	}()
	under, cancel := h.Context(ctx)
	defer cancel()
	err = h.withLoss(ctx, fn(under))
	returned = true
	return errors.Join(err, finish(end))
}

// withLoss takes the error of a function that ran while h was held, and joins
// it with h's own error if h was lost. ctx is the caller's context, not the one
// that the function was given.
func (h *Held) withLoss(ctx context.Context, err error) error {
	lost := h.Err()
	if !errors.Is(lost, ErrLost) {
		return err
	}
	if err != nil && ctx.Err() == nil {
		err = &interrupted{err}
	}
	return errors.Join(err, lost)
}

// interrupted wraps the error that a function returned after its Held was lost.
// With errors.Is, the wrapper never matches context.Canceled, even if the
// wrapped error does. Otherwise the caller could mistake the loss for the
// cancellation of its own context.
type interrupted struct{ err error }

func (e *interrupted) Error() string { return e.err.Error() }
func (e *interrupted) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.err, target)
}
func (e *interrupted) As(target any) bool { return errors.As(e.err, target) }

// serve runs fn while h is held, and then releases h. If the release takes too
// long, serve returns and the release continues in the background. The first
// result reports whether h was lost.
//
// serve returns fn's error, with two exceptions. It drops an error that only
// says that ctx is done. It also drops every error if h was lost, because the
// loss can make fn fail in any way. For example, a subprocess that is killed
// when its context is canceled does not return the context's error.
func (h *Held) serve(ctx context.Context, fn func(context.Context) error) (lost bool, err error) {
	var failure error
	loss := h.do(ctx, func(ctx context.Context) error {
		ctx, end := context.WithCancel(ctx)
		defer end() // cancel fn's context before the release begins
		failure = fn(ctx)
		return nil
	}, func(rest context.Context) error {
		h.Release(rest)
		return nil
	})
	if loss != nil {
		h.logInterruption(failure, loss)
		return true, nil
	}
	if ctx.Err() != nil && (errors.Is(failure, ctx.Err()) || errors.Is(failure, context.Cause(ctx))) {
		return false, nil
	}
	return false, failure
}

// logInterruption logs the error of a function that was canceled, for cases in
// which that error is not returned to any caller. It skips errors that only
// repeat the cause of the cancellation.
func (h *Held) logInterruption(err, cause error) {
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, cause) && !isRecoverable(err) {
		h.Session().Logger().Warn("function failed after it was canceled", "path", h.Path(), "cause", cause, "err", err)
	}
}

// Right is the type constraint for what [Do] acquires and releases. It is
// satisfied by *Held, and by *Leadership, *Membership and *Message, which embed
// a Held.
type Right interface{ self() *Held }

func (h *Held) self() *Held { return h }

// Do acquires a lock, lease or claim by calling acquire, calls fn, and then
// releases what it acquired, even if fn panics or ctx is done. The context
// passed to fn is canceled when the Held is lost or ctx is done. For acquire,
// pass a method of a recipe:
//
//	err := recipes.Do(ctx, semaphore.Acquire, func(ctx context.Context, h *recipes.Held) error { ... })
//
// If acquire fails, Do returns that error without calling fn. Otherwise it
// joins fn's error with any error from the release, and with [ErrLost] if the
// Held was lost before fn returned.
//
// If the release takes longer than the session's timeout, Do returns, and the
// release continues in the background. Do costs no more than calling the
// acquire function and [Held.Release] yourself.
//
// If you use Do to receive a [Message] from a queue, and fn does not
// acknowledge the message, then the message can be received again.
func Do[R Right](
	ctx context.Context, acquire func(context.Context) (R, error), fn func(ctx context.Context, right R) error,
) error {
	if err := checkContext(ctx, "do", ""); err != nil {
		return err
	}
	if acquire == nil || fn == nil {
		return badArgument("do", "", "nil function")
	}
	held, err := acquire(ctx)
	if err != nil {
		return err
	}
	h := held.self()
	return h.do(ctx, func(ctx context.Context) error { return fn(ctx, held) }, h.Release)
}

// Close is like [Held.Release], but takes no context, and waits for at most the
// session's timeout. Use it, typically as defer h.Close(), where your context
// may already be done, such as during a graceful shutdown. Close is idempotent.
func (h *Held) Close() error { return closeWithin(h.grant.s, h.grant.s.Timeout(), h.Release) }
