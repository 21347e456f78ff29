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

// Held is a lock, lease, leadership or claim that you hold. It belongs to a
// session and to a znode, or to several that were created together. It ends
// when you release it, when the session's lease ends, or when one of the znodes
// is deleted. It then stays ended, and it ends here before another contender
// acquires it. A Held from [TimedLease] ends by the clock, and not with the
// session.
//
// Valid is never true for two handles of one exclusive path at the same time,
// as long as the clocks of two members differ by less than the lease margin in
// a timeout. The tokens of successive grants strictly increase. If an operator
// deletes a holder's znode, or calls [Lock.Break], the first guarantee does not
// hold: until the holder's member has applied that, only tokens and guards
// protect.
//
// Cost: nothing while it is held, neither messages nor goroutines, except for
// those of TimedLease, [Lock.Grace] and Revoked. One write releases it. All methods
// are safe for concurrent use. Do not copy a Held: Retain makes another handle.
type Held struct {
	_        noCopy
	grant    *grant
	released atomic.Bool // this handle was released
}

// grant is the state that all Helds of one acquisition share.
type grant struct {
	contender
	fence zk.Token        // what Held.Token returns
	lease context.Context // the session's lease at the time of the grant
	ctx   context.Context // canceled when the grant ends
	free  func()          // ends the grant; may be called twice
	gone  chan struct{}   // closed when cleanUp has finished
	stale func() error    // may report the end before ctx does; may be nil

	skipCleanUp func() bool // prevents cleanUp, or reports false if that has begun; set by begin

	acking atomic.Bool // the holder is deleting the znode, which is not a loss

	mu      sync.Mutex   // guards the fields below
	refs    int          // Helds not yet released
	release func() error // replaces the deletion in an orderly release; may be nil
	orderly bool         // it was released, not lost
	err     error        // of the removal; set before gone is closed
	revoked chan struct{}
}

// newGrant returns a grant that lasts while the contender's znodes exist and
// the lease is valid. It returns zk.ErrNoNode if one of those incarnations is
// gone, zk.ErrSuspended if the lease is not valid, or the session's error.
// waiting limits only this call, in which a client needs its member.
func newGrant(waiting context.Context, c contender) (*grant, error) {
	r, err := watchContender(waiting, c)
	if err == nil {
		r.begin()
	}
	return r, err
}

// watchContender is newGrant for a contender that may still have to wait. Call
// begin once it has acquired, or else free.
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
	if lease.Err() != nil { // a new lease may have begun, but Valid checks this one
		free()
		return nil, opError("grant", c.path, zk.ErrSuspended)
	}
	r := &grant{contender: c, fence: c.token, lease: lease, ctx: ctx, free: free, gone: make(chan struct{}), refs: 1}
	return r, nil
}

// freeDeleted ends a grant whose holder has deleted its znode.
func (r *grant) freeDeleted() {
	if r.skipCleanUp() {
		close(r.gone)
	}
	r.free()
}

// begin starts the grant: from now on, its end deletes its znodes.
func (r *grant) begin() { r.skipCleanUp = context.AfterFunc(r.ctx, r.cleanUp) }

// cleanUp deletes the znodes of a grant that has ended, unless they are already
// gone. It runs once, in the background and without a deadline, so a holder
// that stops waiting leaves nothing behind.
func (r *grant) cleanUp() {
	defer close(r.gone)
	r.free() // this ends the watches on the lease and on any other znodes of the grant
	switch cause := context.Cause(r.ctx); {
	case sessionOver(cause), errors.Is(cause, zk.ErrNoNode) && len(r.more) == 0:
		return
	// A timed lease has expired or may have a new holder, so its znode stays.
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

// onRelease adds operations to the transaction of an orderly release.
func (r *grant) onRelease(steps []zk.Op) {
	r.setRelease(func() error { return r.contender.removeDetached(steps...) })
}

// setRelease makes an orderly release call release instead of deleting the znodes.
func (r *grant) setRelease(release func() error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.release = release
}

// releaseWith makes the coming end of the grant an orderly release that calls
// release instead of deleting the znodes. It reports false, and changes
// nothing, if h is not the only handle.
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

// lost returns nil while the grant is valid, and then why it is not.
func (r *grant) lost() error {
	r.s.State() // State checks the clock, so a holder that was paused past its lease finds out now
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

// Lost returns a channel that is closed when the Held ends for any reason, even
// by a release, like a context's Done. It needs no network: a local timer
// closes it at the end of the lease at the latest.
func (h *Held) Lost() <-chan struct{} { return h.grant.ctx.Done() }

// Err returns nil while the Held is valid, [ErrReleased] after you have released
// it, or [ErrLost] with the cause.
func (h *Held) Err() error {
	if err := h.grant.lost(); err != nil {
		return err
	}
	if h.released.Load() {
		return ErrReleased
	}
	return nil
}

// Valid reports whether you still hold it. It only looks at the local clock and
// lease, without I/O.
func (h *Held) Valid() bool { return h.Err() == nil }

// Token returns the fencing token, which is the zxid of the grant's znode. It
// strictly increases from one holder of a path to the next, forever. Send it
// along with everything that you do outside the tree.
func (h *Held) Token() zk.Token { return h.grant.fence }

// Session returns the session of the Held. Use [Held.Guard] in its transactions.
func (h *Held) Session() *zk.Session { return h.grant.s }

// Path returns the znode of the Held, or the first one if it has several.
func (h *Held) Path() string { return h.grant.path }

// Guard returns a precondition that makes a transaction fail with [zk.ErrGuard]
// if the znode at Path is gone, or another one has taken its place. Put it
// first. Use it with Session, or with a session of the same prefix. A Held from
// [LockAll] or [Semaphore.AcquireN] has several znodes, and Guards returns a
// precondition for each.
func (h *Held) Guard() zk.Op { return h.grant.guard() }

// Guards returns the preconditions that make a transaction fail with
// [zk.ErrGuard] unless all znodes of the Held still exist: Guard, and more of its
// kind if there are more znodes.
func (h *Held) Guards() []zk.Op { return h.grant.guards() }

// Fenced returns the session with a check of the Held in every write. Create,
// Txn and all other writes are rejected unless you still hold it at that very
// moment. Give it to recipes in place of a [*zk.Member], and their writes are
// fenced too:
//
//	jobs := recipes.NewCounter(h.Fenced(), "/app/jobs")
//
// A write that is rejected fails with the error of Err: [ErrLost], or
// [ErrReleased]. No recipe tries it again. Reads and watches still work. What you
// have created stays when the Held ends, and ephemerals stay as long as the
// session. You can still release locks, claims and the like that you got
// through it. If you take a lock through it, the Fenced of that lock checks
// both. Its Close does nothing.
//
// Cost: one more operation in each write for each znode of the Held, and no
// message.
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

// errDeleted does not wrap zk.ErrNoNode, because a writer would conclude that
// its target is missing, and create it.
var errDeleted = fmt.Errorf("%w: its znode was deleted", ErrLost)

// Verify asks the leader whether you still hold it, in one round trip. So it
// notices that the znode was deleted even if this member does not know it yet.
// It returns nil, the error of Err, or that of the read. The answer was true at
// some time after the call began. Only a guard can tell you at the moment of a
// write.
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
		opts = nil // this member is now as current as the first read
	}
	return nil
}

// Context returns a copy of parent that also ends when the Held is lost or
// released. The error of Err is then its cause. Call cancel when the work is
// done. A nil parent is context.Background.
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

// Revoked returns a channel that is closed when another client asks the holder
// to release, with Revoke or with Curator. This ends nothing by itself. The
// first call starts a goroutine for each znode, which ends with the Held.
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
	revokeData = "__REVOKE__" // the mark that Curator writes
	unlockData = "unlock"     // the mark that ZooKeeper's recipes page describes
)

// watchRevocation calls onRevoke when the znode's data becomes a revocation
// mark.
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
			<-changed // the channel is closed when ctx ends, so this cannot hang
		}
	}
	outlastLimits(ctx, c.s, noRoomToFollow, c.path, func() error { return outlastRefusal(ctx, c.s, watch) })
}

// Retain returns another handle on the same lock or lease, which is held until
// all its handles are released. Use it in code that is called under a lock and
// wants to keep it for longer than its caller. If h has ended or was released,
// the new handle is released too.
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

// Release ends the Held: first here, at once, and then in the ensemble. It
// returns nil when the znode or the session is gone, even if that was long ago.
// It deletes only the znode that it has created itself. If ctx is done first,
// it returns ctx's error, and the deletion continues. Call Release again to
// wait for it. The deletion also continues after [zk.ErrNoAuth], until the ACL
// allows it. After Retain only the last release counts.
//
// ctx may be one that the release itself ends, such as that of Context or Do.
// Release then waits for at most the session's timeout.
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

// do runs fn while h is held, and then calls end with a context that outlives
// ctx.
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

// withLoss adds the loss of h, if any, to the result of a function that has run
// under h. ctx is the caller's.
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

// interrupted wraps the error of a function whose Held was lost. It hides
// context.Canceled, so that the caller does not mistake the loss for the end of
// its own context.
type interrupted struct{ err error }

func (e *interrupted) Error() string { return e.err.Error() }
func (e *interrupted) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.err, target)
}
func (e *interrupted) As(target any) bool { return errors.As(e.err, target) }

// serve runs fn while h is held, and then releases h, in the background if that
// takes too long. It returns fn's error, unless that results from the end of
// ctx, or h was lost. Any error may come from a loss: a command that is killed,
// for example, does not return the context's.
func (h *Held) serve(ctx context.Context, fn func(context.Context) error) (lost bool, err error) {
	var failure error
	loss := h.do(ctx, func(ctx context.Context) error {
		ctx, end := context.WithCancel(ctx)
		defer end() // fn's context ends before the release begins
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

// logInterruption logs the error of a canceled function that no caller will
// see, unless it only repeats the cause.
func (h *Held) logInterruption(err, cause error) {
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, cause) && !isRecoverable(err) {
		h.Session().Logger().Warn("function failed after it was canceled", "path", h.Path(), "cause", cause, "err", err)
	}
}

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
// [ErrLost] if the Held was lost before fn returned. The release waits for at
// most the session's timeout, and then continues in the background. A message
// that fn has not acknowledged can be received again. Do costs what acquire and
// [Held.Release] cost.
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

// Close is [Held.Release] for callers whose context is already done, as in a graceful
// shutdown: defer h.Close(). It waits for at most the session's timeout. It is
// idempotent.
func (h *Held) Close() error { return closeWithin(h.grant.s, h.grant.s.Timeout(), h.Release) }
