// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// Barrier blocks all callers of Wait while it is set.
//
// Layout: the barrier is the znode PATH itself, as in Curator, kazoo and
// ZooKeeper's recipes. If Do has created it, its data is a UUID.
//
// Cost: one write to set it, with a local read if it is up already, and one to
// lift it. Do adds two local reads, and a write if the barrier is up. Wait takes one
// round trip, so that it sees a barrier that was set anywhere before the call, and
// one local watch. Lifting wakes all waiters, and each makes a local read.
//
// A barrier has no owner: any call of Lift lifts it. Unless it is Ephemeral, it
// outlives the process that set it. It does not stop callers that have already
// passed Wait.
//
// If your program exits after a lift or a Wait, end it with [zk.Member.Shutdown],
// which gives the other waiters a second to pass.
type Barrier struct {
	_ noCopy

	Session   zk.SessionSource
	Path      string
	Ephemeral bool // the barrier goes with the session that has set it; a barrier that is already up does not change

	warnOnce sync.Once // warns that the barrier has children

	last    atomic.Pointer[barrierZnode] // the znode that this Barrier set last; nil after a Lift
	lifting atomic.Pointer[barrierLift]  // the latest lift in the background
	lifts   atomic.Int64                 // counts the calls of Lift
}

// barrierZnode is one incarnation of a barrier, until a call of Do takes it over.
type barrierZnode struct {
	s    *zk.Session // the session that has set it
	stat zk.Stat     // zero if the outcome of the create is unknown
	mark []byte      // the data of that create
	acl  []zk.ACL    // as Do has found it, or nil

	otherACL atomic.Bool // it was seen with another ACL than that
}

// barrierLift is the deletion of a barrierZnode in the background.
type barrierLift struct {
	of   *barrierZnode
	done chan struct{}
	err  error // set before done is closed
}

// NewBarrier returns a barrier at path.
func NewBarrier(s zk.SessionSource, path string) *Barrier { return &Barrier{Session: s, Path: path} }

// Set puts the barrier up. It returns nil if it is already up. Errors: those of
// every write. After an unknown outcome, call [Barrier.Lift] until it returns nil: such a
// barrier is not lifted in the background. Do needs no such care.
func (b *Barrier) Set(ctx context.Context) error {
	z, err := b.set(ctx, nil)
	if err == nil {
		b.last.Store(z)
	}
	return err
}

// set puts the barrier up, with mark as its data. It first waits for any lift
// in the background, which would take the barrier down again.
func (b *Barrier) set(ctx context.Context, mark []byte) (*barrierZnode, error) {
	mode := zk.Persistent
	if b.Ephemeral {
		mode = zk.Ephemeral
	}
	z := &barrierZnode{mark: mark}
	return z, onSession(ctx, b.Session, "set barrier", b.Path, func(s *zk.Session) (err error) {
		z.s = s
		if err := b.awaitLift(ctx, s); err != nil {
			return err
		}
		for {
			if z.stat, err = ensureZnode(ctx, s, b.Path, mark, mode); err != nil || mark == nil {
				return err
			}
			err = z.takeOver(ctx, b.Path)
			if !noNode(err) && !errors.Is(err, zk.ErrGuard) && !errors.Is(err, zk.ErrBadVersion) {
				return err
			}
		}
	})
}

// awaitLift waits for the lift in the background, if there is one. A lift that an ACL
// has refused may be between two attempts, so awaitLift completes that itself.
func (b *Barrier) awaitLift(ctx context.Context, s *zk.Session) error {
	l := b.lifting.Load()
	if l == nil {
		return nil
	}
	select {
	case <-l.done:
	case <-ctx.Done():
		return checkContext(ctx, "set barrier", b.Path)
	}
	if noAuth(l.err) {
		if _, err := l.of.remove(ctx, s, b.Path); err != nil {
			return err
		}
	}
	b.lifting.CompareAndSwap(l, nil)
	return nil
}

// takeOver keeps the late lift of an earlier call from taking down a barrier that Do
// has found up. It counts up the version of the ACL, which that lift checks. A change
// of the data would use up the one watch of a waiter in kazoo.
//
// Another session's ephemeral barrier is left to that session, which would otherwise
// keep it up if this process died.
func (z *barrierZnode) takeOver(ctx context.Context, path string) error {
	acl, st, err := z.s.GetACL(ctx, path)
	if err != nil {
		return unlessRefused(err)
	}
	z.acl = acl
	data, _, err := z.s.GetString(ctx, path)
	if err != nil || data == string(z.mark) || st.EphemeralOwner != 0 && st.EphemeralOwner != z.s.ID() {
		return unlessRefused(err)
	}
	z.stat = st
	_, err = z.s.Txn(ctx, zk.OpCheckCreated(path, zk.Token(st.Czxid)), zk.OpSetACL(path, acl, st.Aversion))
	if err == nil || zk.MaybeApplied(err) {
		z.stat.Aversion++
	}
	return unlessRefused(err)
}

// unlessRefused drops the error of a call that an ACL or a limit has refused. Setting
// and lifting a barrier matter more than telling who has taken it over.
func unlessRefused(err error) error {
	if noAuth(err) || noRoom(err) {
		return nil
	}
	return err
}

// Lift takes the barrier down, even if another process set it. It returns nil
// if the barrier is already down. If ctx is already done, Lift still waits for
// one second. If it gets no answer, a barrier that was set through this Barrier
// is lifted in the background, however long the outage lasts. That also undoes a
// Set by others that has found it still up, but not a Do. Errors: those of every
// write, and [zk.ErrNotEmpty] if the barrier has children.
func (b *Barrier) Lift(ctx context.Context) error {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	b.lifts.Add(1)
	own := b.last.Load()
	err := onSession(ctx, b.Session, "lift barrier", b.Path, func(s *zk.Session) error { return b.liftAny(ctx, s) })
	if err == nil || noNode(err) {
		b.last.CompareAndSwap(own, nil)
		return nil
	}
	if unanswered(err) && own != nil && b.last.CompareAndSwap(own, nil) {
		return b.liftLater(own, err)
	}
	return err
}

// liftAny deletes the barrier, whoever has set it.
func (b *Barrier) liftAny(ctx context.Context, s *zk.Session) error {
	err := s.Delete(ctx, b.Path, zk.AnyVersion)
	if err == nil {
		wait.BarrierOpened(s.Context())
	}
	return err
}

func unanswered(err error) bool { return zk.MaybeApplied(err) || errors.Is(err, zk.ErrUnavailable) }

// liftLater continues in the background a lift that has failed with err, and
// returns err as an unknown outcome.
func (b *Barrier) liftLater(z *barrierZnode, err error) error {
	b.liftDetached(z)
	if e, ok := errors.AsType[*zk.Error](err); ok {
		pending := *e
		pending.MaybeApplied = true
		return &pending
	}
	return err
}

// liftDetached deletes z in the background, for as long as b.Session has a
// session.
func (b *Barrier) liftDetached(z *barrierZnode) *barrierLift {
	l := &barrierLift{of: z, done: make(chan struct{})}
	b.lifting.Store(l)
	go func() {
		defer close(l.done)
		l.err = writeDetached(b.Session, "lift barrier", b.Path, func(ctx context.Context, s *zk.Session) error {
			_, err := z.remove(ctx, s, b.Path)
			return err
		})
	}()
	return l
}

// remove deletes z. It reports false if z is gone, was never created, or has been
// taken over.
func (z *barrierZnode) remove(ctx context.Context, s *zk.Session, path string) (removed bool, err error) {
	created := z.stat.Czxid
	if created == 0 {
		// The create has an unknown outcome. Writes apply in order, so it is
		// settled once this empty one has returned.
		if _, err := s.Txn(ctx); err != nil {
			return false, err
		}
		found, err := peek(ctx, s, path)
		if err != nil || found.Data != string(z.mark) {
			return false, err
		}
		created = found.Stat.Czxid
	}
	steps := deleteOps(path, zk.Token(created), zk.AnyVersion)
	acl := z.acl // it decides who hears of the deletion, so it must stay as it is
	if acl == nil {
		acl, _, err = s.GetACL(ctx, path, zk.Linearizable)
	}
	if err == nil {
		notTakenOver := zk.OpSetACL(path, acl, z.stat.Aversion) // no other operation checks that version
		_, err = s.Txn(ctx, slices.Insert(slices.Clone(steps), 1, notTakenOver)...)
	}
	if noAuth(err) || errors.Is(err, zk.ErrBadVersion) {
		z.compareACL(ctx, s, path)
	}
	if err != nil && unlessRefused(err) == nil || errors.Is(err, zk.ErrBadVersion) && z.otherACL.Load() {
		_, err = s.Txn(ctx, steps...)
	}
	if noNode(err) || errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion) {
		return false, nil
	}
	if err == nil {
		wait.BarrierOpened(s.Context())
	}
	return err == nil, err
}

// compareACL tells an operator's change of the ACL from a takeover, which keeps it.
// z remembers the change, because the operator may undo it before the next attempt.
func (z *barrierZnode) compareACL(ctx context.Context, s *zk.Session, path string) {
	acl, _, err := s.GetACL(ctx, path)
	if z.acl != nil && (noAuth(err) || err == nil && !slices.Equal(acl, z.acl)) {
		z.otherACL.Store(true)
	}
}

// Wait returns nil once the barrier was down at some moment after the call
// began, even if it has been set again since. If there are znodes below the
// barrier, Lift fails, and the log says so once. Errors: ctx's, and that of a
// [*zk.Session] if it ends, as in a restore that deletes the barrier.
//
// If the ensemble stops right after the lift, a client that has heard of the lift passes
// after its session's timeout.
func (b *Barrier) Wait(ctx context.Context) error {
	var seen zk.Stat
	return onSession(ctx, b.Session, "wait at barrier", b.Path, func(s *zk.Session) error {
		if err := s.Sync(ctx); err != nil {
			return preferContextError(ctx, err)
		}
		err := b.awaitFall(ctx, s, &seen)
		if err == nil && seen.Czxid != 0 {
			wait.BarrierOpened(s.Context())
			err = b.confirmFall(ctx, s, seen)
		}
		return endOfWait(ctx, s, err)
	})
}

// confirmFall fails if a restore or a recovery has deleted the barrier, whose owner may still have
// a lease. That has ended s too, and the next session begins after that lease. A client has heard
// of that end before the deletion (RS-17), so silence means that the ensemble has stopped after a lift.
func (b *Barrier) confirmFall(ctx context.Context, s *zk.Session, seen zk.Stat) error {
	reading, cancel := context.WithTimeout(ctx, s.Timeout())
	defer cancel()
	_, _, err := s.Exists(reading, b.Path)
	if reading.Err() != nil && ctx.Err() == nil || seen.EphemeralOwner == 0 && errors.Is(err, zk.ErrClosed) {
		return nil
	}
	return unlessRefused(err) // a later barrier may have another ACL
}

// awaitFall returns nil once the barrier that has the Czxid of seen is gone. If
// that is 0, seen becomes the Stat of the present barrier.
func (b *Barrier) awaitFall(ctx context.Context, s *zk.Session, seen *zk.Stat) error {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		_, st, changed, err := s.GetW(watching, b.Path)
		if noNode(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if seen.Czxid == 0 || st.Czxid < seen.Czxid { // a restore has put an older barrier in its place
			*seen = st
		}
		if st.Czxid != seen.Czxid {
			return nil
		}
		if st.NumChildren > 0 { // the znode may be only their parent, not a barrier
			b.warnOnce.Do(func() {
				s.Logger().Warn("a barrier cannot be lifted while it has children", "path", b.Path)
			})
		}
		if ev := <-changed; ev.Type == zk.EventDeleted {
			return nil
		}
	}
}

// Do sets the barrier, calls fn, and lifts the barrier, even if fn panics or
// ctx is done. It also lifts a barrier that was up before. It waits for the lift
// for at most 10 s, which then continues in the background, however long the
// outage or the refusal of an ACL lasts. If the process may die in fn, set Ephemeral.
//
// A lift is late if ctx is done or the session's lease has ended, as after the loss
// of a lock. A late lift leaves a barrier that was lifted and set again since. It also
// leaves a persistent one that another Do has found up, if both have [zk.PermAdmin].
// That call lifts it.
//
// fn's context is canceled when ctx is done, or when the barrier is lost. An
// Ephemeral barrier is lost like a lock, before any waiter passes. If it was up
// before and is another session's, fn is canceled only after it has gone, for
// whatever reason. A persistent barrier is never lost.
//
// Otherwise a lift is no loss, because anyone may lift a barrier. fn goes on while
// the waiters pass, and a lift by others is only logged. So put calls of Do that
// may overlap under a Lock.
//
// The error joins those of fn and of the lift, and [ErrLost] if the barrier was
// lost before fn returned.
func (b *Barrier) Do(ctx context.Context, fn func(ctx context.Context) error) (err error) {
	if fn == nil {
		return badArgument("set barrier", b.Path, "nil function")
	}
	z, err := b.set(ctx, []byte(newUUID()))
	if zk.MaybeApplied(err) || err != nil && z.stat.Czxid != 0 {
		return errors.Join(err, b.liftOnly(ctx, z))
	}
	if err != nil {
		return err
	}
	h, err := b.hold(ctx, z)
	if err != nil {
		return errors.Join(err, b.liftOnly(ctx, z))
	}
	b.last.Store(z)
	lease := z.s.Context()
	defer func() {
		lost := h.Err() != nil
		h.grant.free()
		if lost {
			err = errors.Join(err, b.liftOnly(ctx, z))
		} else {
			err = errors.Join(err, b.liftAfterDo(ctx, z, func() bool { return ctx.Err() != nil || lease.Err() != nil }))
		}
	}()
	under, cancel := h.Context(ctx)
	defer cancel()
	return h.withLoss(ctx, fn(under))
}

// liftAfterDo lifts z. Unless it is late, it also lifts a barrier that another
// call has set since. It tries z alone first, because a write that waits for
// the end of an outage becomes late on its way.
func (b *Barrier) liftAfterDo(ctx context.Context, z *barrierZnode, late func() bool) error {
	b.last.CompareAndSwap(z, nil)
	err := finishWithin(ctx, z.s, closeTimeout, func(ctx context.Context) error {
		return onSession(ctx, b.Session, "lift barrier", b.Path, func(s *zk.Session) error {
			removed, err := z.remove(ctx, s, b.Path)
			// Without PermRead there is no telling whose barrier it is.
			if !noAuth(err) && (err != nil || removed || late()) {
				return err
			}
			return b.liftAny(ctx, s)
		})
	})
	if noNode(err) {
		return nil
	}
	if noAuth(err) {
		b.liftDetached(z)
	}
	if unanswered(err) {
		return b.liftLater(z, err)
	}
	return err
}

// liftOnly lifts z, but no barrier that another caller has set in its place.
func (b *Barrier) liftOnly(ctx context.Context, z *barrierZnode) error {
	l := b.liftDetached(z)
	return finishWithin(ctx, z.s, closeTimeout, func(ctx context.Context) error {
		select {
		case <-l.done:
			return l.err
		case <-ctx.Done():
			return unknownOutcome(ctx, "lift barrier", b.Path)
		}
	})
}

// hold returns a Held that is lost with z. Its end deletes nothing, because the
// barrier should stay up for as long as the function runs.
func (b *Barrier) hold(ctx context.Context, z *barrierZnode) (*Held, error) {
	lifts := b.lifts.Load()
	lease := context.Background()
	if z.stat.EphemeralOwner == z.s.ID() {
		if err := awaitActive(ctx, z.s); err != nil {
			return nil, err
		}
		lease = z.s.Context()
	}
	standing, end := context.WithCancelCause(lease)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		seen := z.stat
		err := onSession(standing, b.Session, "watch barrier", b.Path, func(s *zk.Session) error {
			return outlastRefusal(standing, s, func() error { return b.awaitFall(standing, s, &seen) })
		})
		if err != nil || b.lifts.Load() != lifts {
			return
		}
		if owner := z.stat.EphemeralOwner; owner != 0 && owner != z.s.ID() {
			end(zk.ErrNoNode)
		} else {
			z.s.Logger().Warn("a barrier was lifted while a function runs under it", "path", b.Path)
		}
	})
	free := func() {
		end(nil)
		watcher.Wait()
	}
	return &Held{grant: &grant{contender: contender{s: z.s}, lease: lease, ctx: standing, free: free}}, nil
}
