// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// contender is the znode that represents one caller in a wait queue, or among
// the holders of a semaphore. A contender can also consist of several znodes
// that were created in one transaction, which are then treated as a unit.
type contender struct {
	s     *zk.Session
	path  string
	token zk.Token
	more  []string // the paths of any other znodes created in the same transaction
}

// createContender runs a transaction whose last operation creates the
// contender's znode. If it returns an error, no znode is left behind. In
// particular, if ctx is done before the outcome is known and the transaction
// succeeds later, the znode is deleted as soon as that result arrives (E10).
func createContender(ctx context.Context, s *zk.Session, steps ...zk.Op) (*contender, error) {
	return createContenderN(ctx, s, 1, steps...)
}

// createContenderN is like createContender for a contender with n znodes, which
// the last n operations create.
func createContenderN(ctx context.Context, s *zk.Session, n int, steps ...zk.Op) (*contender, error) {
	return createContenderUndo(ctx, s, n, nil, steps...)
}

// createContenderUndo is like createContenderN. If the transaction succeeds
// after the caller has stopped waiting, the cleanup that deletes the znodes
// also applies the operations in undo.
func createContenderUndo(ctx context.Context, s *zk.Session, n int, undo []zk.Op, steps ...zk.Op) (*contender, error) {
	made := func(results []zk.Result) *contender {
		results = results[len(results)-n:]
		c := &contender{s: s, path: results[0].Path, token: zk.Token(results[0].Stat.Czxid)}
		for _, r := range results[1:] {
			c.more = append(c.more, r.Path)
		}
		return c
	}
	results, err := s.TxnLate(ctx, func(results []zk.Result, err error) {
		if err == nil {
			made(results).removeDetached(undo...)
		}
	}, steps...)
	if err != nil {
		if e, ok := errors.AsType[*zk.Error](err); ok && ctx.Err() != nil && e.Code == zk.ErrUnavailable {
			// Return the error without MaybeApplied. Even if the transaction
			// does succeed later, the callback above deletes the znode again.
			return nil, &zk.Error{Op: e.Op, Path: steps[len(steps)-1].Path(), Code: e.Code, Err: e.Err}
		}
		return nil, preferContextError(ctx, err)
	}
	return made(results), nil
}

// znodes returns one contender for each of c's znodes.
func (c *contender) znodes() []contender {
	list := []contender{{s: c.s, path: c.path, token: c.token}}
	for _, path := range c.more {
		list = append(list, contender{s: c.s, path: path, token: c.token})
	}
	return list
}

func (c *contender) guard() zk.Op { return zk.OpCheckCreated(c.path, c.token) }

// guards returns the preconditions that make a transaction fail unless all of
// c's znodes still exist.
func (c *contender) guards() (steps []zk.Op) {
	for _, z := range c.znodes() {
		steps = append(steps, z.guard())
	}
	return steps
}

// deleteOps returns the operations that delete c's znodes. They include guards,
// so they never delete a newer znode that has the same path.
func (c *contender) deleteOps() []zk.Op {
	steps := c.guards()
	for _, z := range c.znodes() {
		steps = append(steps, zk.OpDelete(z.path, zk.AnyVersion))
	}
	return steps
}

// remove deletes c's znodes, but never a newer znode that has the same path. If
// possible, it applies the operations in extra in the same transaction. It
// returns nil if the znodes are already gone.
//
// remove needs several transactions if one of c's znodes is already gone, or if
// their paths are too long for one transaction. It then deletes the znode at
// c.path first, because that is the only znode that Held.Guard checks. The
// order matters if the znodes hold different locks: Held.Guard must fail as
// soon as any of those locks is free.
func (c *contender) remove(ctx context.Context, extra ...zk.Op) error {
	if len(extra) > 0 {
		if done, err := c.removeWith(ctx, extra); done {
			return err
		}
	}
	s := c.s.Unguarded()
	split := func(err error) bool { return guardFailed(err) || tooLarge(err) }
	return writeInHalves(c.znodes(), split, func(znodes []contender) error {
		err := deleteTogether(ctx, s, znodes)
		if len(znodes) == 1 && guardFailed(err) {
			return nil
		}
		return err
	})
}

// removeWith tries to delete c's znodes and apply extra in one transaction. It
// reports done as false if the caller still has to delete some of the znodes.
func (c *contender) removeWith(ctx context.Context, extra []zk.Op) (done bool, err error) {
	own := c.deleteOps()
	_, err = c.s.Txn(ctx, append(own, extra...)...)
	txn, ok := errors.AsType[*zk.TxnError](err)
	// If the operations in extra made the transaction fail, the caller must
	// delete the znodes without them.
	if ok && txn.Index >= len(own) || errors.Is(err, zk.ErrRolledBack) || overLimit(err) {
		return false, nil
	}
	if errors.Is(err, zk.ErrGuard) { // one of the znodes is already gone
		return len(c.more) == 0, nil
	}
	return true, err
}

// deleteTogether deletes the given znodes in one transaction, which fails if
// any of them has been deleted or replaced.
func deleteTogether(ctx context.Context, s *zk.Session, znodes []contender) error {
	var guards, deletes []zk.Op
	for _, z := range znodes {
		guards, deletes = append(guards, z.guard()), append(deletes, zk.OpDelete(z.path, zk.AnyVersion))
	}
	_, err := s.Txn(ctx, append(guards, deletes...)...)
	// If the transaction is too large, attach the guards to the session
	// instead. A session's guards do not count towards MaxTxnOps, so the
	// deletion then needs no more operations than creating the znodes did. This
	// is not the first choice, because if a session's guard fails, the error
	// does not say why.
	if tooLarge(err) {
		_, err = s.Guarded(nil, guards...).Txn(ctx, deletes...)
	}
	return err
}

// guardFailed reports whether a transaction was rejected by one of its own
// guards, or by a guard attached to its session.
func guardFailed(err error) bool {
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrRolledBack)
}

// removeDetached is like remove, but has no deadline. It returns at the latest
// when the session ends, which also deletes the znodes. If an ACL denies the
// deletion, removeDetached returns that error, and keeps retrying in the
// background.
func (c *contender) removeDetached(extra ...zk.Op) error {
	err := c.awaitRemoval(extra)
	if noAuth(err) {
		own := *c // make a copy, because the caller may reuse c
		own.s.Logger().Warn(refusedRemoval, "path", own.path, "err", err)
		go retryWhileDenied(context.Background(), own.s, func() error { return own.awaitRemoval(extra) })
	}
	return err
}

// awaitRemoval makes one attempt to delete c's znodes, without a deadline. The
// end of the session counts as success.
func (c *contender) awaitRemoval(extra []zk.Op) error {
	// Use a cancelable context, so that the write waits if too many writes are
	// pending. With context.Background, it would fail instead.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if err := c.remove(ctx, extra...); !sessionOver(err) {
		return err
	}
	return nil
}

// removeAsync runs removeDetached in the background, for a caller that has
// stopped waiting.
func (c *contender) removeAsync(extra ...zk.Op) { go c.removeDetached(extra...) }

// check returns ErrBroken unless st is the Stat of the very znode that c
// created. A matching path is not proof of that, because an earlier session of
// this process may have created a znode with the same name.
func (c *contender) check(st zk.Stat) error {
	if zk.Token(st.Czxid) != c.token || st.EphemeralOwner != c.s.ID() {
		return ErrBroken
	}
	return nil
}

// wakeup lists the events that make a waiting contender check its condition
// again. A change to the contender's own znode always does so, and is not
// listed here.
type wakeup struct {
	changed [2]<-chan zk.Event // watches to wait on; unused entries are nil
	after   time.Duration      // check again after this long; 0 means no timer
	deleted func()             // called if changed[0] reports a deletion; may be nil

	// overdue means that there are still contenders ahead, which no longer
	// block only because they are older than waitQueue.timeout.
	overdue bool
}

// awaitCondition calls check repeatedly until it reports done. Between calls,
// it waits until c's znode changes or the wakeup that check returned fires. The
// context passed to check is canceled before the next call, which removes any
// watches that check has set.
//
// awaitCondition fails if check returns an error, c's znode is deleted, the
// session ends or ctx is done.
func (c *contender) awaitCondition(
	ctx context.Context, check func(watching context.Context) (done bool, w wakeup, err error),
) error {
	for {
		done, err := c.checkCondition(ctx, check)
		if err != nil {
			return c.notAcquired(ctx, err)
		}
		if done {
			return nil
		}
	}
}

// notAcquired converts the error that ended a wait, as waitError does. If the
// wait ended because ctx is done, it also adds why the caller was still
// waiting: zk.ErrSuspended if the session is not active, and otherwise
// ErrNotAcquired.
func (c *contender) notAcquired(ctx context.Context, err error) error {
	if err = c.waitError(ctx, err); ctx.Err() == nil || sessionOver(err) {
		return err
	}
	why := error(ErrNotAcquired)
	if c.s.State() != zk.StateActive {
		why = zk.ErrSuspended
	}
	return fmt.Errorf("%w: %w", why, err)
}

func (c *contender) checkCondition(
	ctx context.Context, check func(watching context.Context) (done bool, w wakeup, err error),
) (done bool, err error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	st, _, own, err := c.s.ExistsW(watching, c.path)
	if err == nil {
		err = c.check(st)
	}
	if err != nil {
		return false, err
	}
	done, w, err := check(watching)
	if done || err != nil {
		return done, err
	}
	return false, awaitWakeup(ctx, w, own)
}

// awaitWakeup blocks until one of w's events occurs or the channel own
// delivers. If ctx is done first, it returns the context's error.
func awaitWakeup[T any](ctx context.Context, w wakeup, own <-chan T) error {
	var due <-chan time.Time
	if w.after > 0 {
		t := time.NewTimer(w.after)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-own:
	case ev := <-w.changed[0]:
		if ev.Type == zk.EventDeleted && w.deleted != nil {
			w.deleted()
		}
	case <-w.changed[1]:
	case <-due:
	case <-ctx.Done():
		return wait.Cause(ctx)
	}
	return nil
}

// awaitAndGrant waits until check reports done and then returns the grant, like
// awaitCondition followed by awaitGrant. Unlike that pair, it sets the grant's
// watch before it starts waiting, which saves a client two round trips each
// time a lock changes hands.
func (c *contender) awaitAndGrant(
	ctx context.Context, check func(watching context.Context) (done bool, w wakeup, err error),
) (*grant, error) {
	// done is kept while the session is suspended, because c keeps its place in
	// the wait queue.
	for done := false; ; {
		r, err := watchContender(ctx, *c)
		if errors.Is(err, zk.ErrSuspended) {
			if err = awaitActive(ctx, c.s); err == nil {
				continue
			}
		}
		if err != nil {
			return nil, c.notAcquired(ctx, err)
		}
		for !done && err == nil && r.ctx.Err() == nil {
			watching, cancel := context.WithCancel(ctx)
			var w wakeup
			if done, w, err = check(watching); !done && err == nil {
				err = awaitWakeup(ctx, w, r.ctx.Done())
			}
			cancel()
		}
		// Check the session's lease last, for the reason given at awaitGrant.
		if done && err == nil && c.s.State() == zk.StateActive && r.ctx.Err() == nil {
			r.begin()
			return r, nil
		}
		r.free()
		if err != nil {
			return nil, c.notAcquired(ctx, err)
		}
	}
}

// strayError returns the error for a stray znode, meaning one that blocks other
// contenders but is not owned by any session, and so is never deleted
// automatically.
func strayError(path string) error {
	return fmt.Errorf("%w: %s is in the way and is not ephemeral: delete it",
		ErrMismatch, path)
}

// acquire waits until no predecessor blocks c and the session's lease is valid,
// and then returns the grant. It watches c's own znode and its nearest
// predecessor, and does not poll.
func (c *contender) acquire(ctx context.Context, l waitQueue) (*grant, error) {
	return c.awaitAndGrant(ctx, func(watching context.Context) (bool, wakeup, error) {
		blocked, w, err := l.watchPredecessor(watching, c)
		return !blocked, w, err
	})
}

// awaitGrant returns the grant for a contender that has no predecessor left. If
// the session is suspended, it first waits until the session has a valid lease
// again.
//
// The session's lease is the last thing that is checked before the contender
// becomes the holder. With this order, a member that lags behind can delay the
// acquisition, but can never cause a wrong one.
func (c *contender) awaitGrant(ctx context.Context) (*grant, error) {
	for {
		r, err := newGrant(ctx, *c)
		if errors.Is(err, zk.ErrSuspended) {
			if err = awaitActive(ctx, c.s); err == nil {
				continue
			}
		}
		if err != nil {
			return nil, c.waitError(ctx, err)
		}
		return r, nil
	}
}

// held returns a Held for grant r if err is nil. Otherwise it deletes c's
// znodes in the background and returns err.
func (c *contender) held(r *grant, err error) (*Held, error) {
	if err != nil {
		c.removeAsync()
		return nil, err
	}
	return &Held{grant: r}, nil
}

// waitError converts the error that ended a wait into the error to return to
// the caller. If the wait ended because c's znode is gone, the result depends
// on the session: waitError returns the session's error if the session has
// ended, and ErrBroken if it has not.
func (c *contender) waitError(ctx context.Context, err error) error {
	if noNode(err) || errors.Is(err, ErrBroken) {
		// The znode may have been deleted because its session ended.
		if _, err := c.s.Session(context.Background()); err != nil {
			return err
		}
		return ErrBroken
	}
	return endOfWait(ctx, c.s, err)
}

// awaitActive blocks until the session is active. If the session ends instead,
// it returns the session's error.
func awaitActive(ctx context.Context, s *zk.Session) error {
	for st, err := range s.States(ctx) {
		if err != nil {
			return err
		}
		if st == zk.StateActive {
			return nil
		}
	}
	_, err := s.Session(ctx)
	return err
}
