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

// contender is our znode in a wait queue, or among the holders of a semaphore.
// It may consist of several znodes that one transaction created, which are then
// treated as one.
type contender struct {
	s     *zk.Session
	path  string
	token zk.Token
	more  []string // further znodes that were created with the one at path
}

// createContender runs a transaction whose last operation creates the
// contender's znode. If it returns an error, no znode remains: if ctx is done
// before the outcome is known, a znode that is created late is deleted at once
// (E10).
func createContender(ctx context.Context, s *zk.Session, steps ...zk.Op) (*contender, error) {
	return createContenderN(ctx, s, 1, steps...)
}

// createContenderN is createContender for n znodes, which the last n operations
// create.
func createContenderN(ctx context.Context, s *zk.Session, n int, steps ...zk.Op) (*contender, error) {
	return createContenderUndo(ctx, s, n, nil, steps...)
}

// createContenderUndo is createContenderN that applies undo when it deletes a
// znode that was created late.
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
			// The error leaves out MaybeApplied, because the callback above
			// deletes a znode that is created late.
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

// guards make a transaction fail unless all the znodes are there.
func (c *contender) guards() (steps []zk.Op) {
	for _, z := range c.znodes() {
		steps = append(steps, z.guard())
	}
	return steps
}

// deleteOps returns the operations that delete these incarnations of the
// znodes.
func (c *contender) deleteOps() []zk.Op {
	steps := c.guards()
	for _, z := range c.znodes() {
		steps = append(steps, zk.OpDelete(z.path, zk.AnyVersion))
	}
	return steps
}

// remove deletes these incarnations of the znodes, and applies extra in the
// same transaction if it can. It returns nil if they are already gone.
//
// If one of them is gone, or their paths are too long for one transaction, the
// others go in several. The znode at c.path goes first, so no lock is free while
// Held.Guard still passes.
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

// removeWith tries to delete the znodes together with extra. It is not done if some must still go.
func (c *contender) removeWith(ctx context.Context, extra []zk.Op) (done bool, err error) {
	own := c.deleteOps()
	_, err = c.s.Txn(ctx, append(own, extra...)...)
	txn, ok := errors.AsType[*zk.TxnError](err)
	if ok && txn.Index >= len(own) || errors.Is(err, zk.ErrRolledBack) || overLimit(err) { // extra has failed
		return false, nil
	}
	if errors.Is(err, zk.ErrGuard) { // one znode is gone
		return len(c.more) == 0, nil
	}
	return true, err
}

// deleteTogether deletes these incarnations of the znodes in one transaction.
func deleteTogether(ctx context.Context, s *zk.Session, znodes []contender) error {
	var guards, deletes []zk.Op
	for _, z := range znodes {
		guards, deletes = append(guards, z.guard()), append(deletes, zk.OpDelete(z.path, zk.AnyVersion))
	}
	_, err := s.Txn(ctx, append(guards, deletes...)...)
	// MaxTxnOps does not count the guards of a session, so this takes no more
	// operations than the creation. But it hides why a guard has failed.
	if tooLarge(err) {
		_, err = s.Guarded(nil, guards...).Txn(ctx, deletes...)
	}
	return err
}

// guardFailed reports whether a guard of a transaction, or of its session, has failed.
func guardFailed(err error) bool {
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrRolledBack)
}

// removeDetached is remove without a deadline. It returns at the latest when
// the session ends, which deletes the znode too. If an ACL refuses the removal,
// it returns that error, and keeps trying in the background.
func (c *contender) removeDetached(extra ...zk.Op) error {
	err := c.awaitRemoval(extra)
	if noAuth(err) {
		own := *c // the caller may reuse c
		own.s.Logger().Warn(refusedRemoval, "path", own.path, "err", err)
		go outlastRefusal(context.Background(), own.s, func() error { return own.awaitRemoval(extra) })
	}
	return err
}

// awaitRemoval is one attempt of removeDetached.
func (c *contender) awaitRemoval(extra []zk.Op) error {
	// With a context that can be canceled, the write waits when too many are
	// pending. With context.Background it would fail.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if err := c.remove(ctx, extra...); !sessionOver(err) {
		return err
	}
	return nil
}

// removeAsync is removeDetached in the background, for a caller that has
// stopped waiting.
func (c *contender) removeAsync(extra ...zk.Op) { go c.removeDetached(extra...) }

// check returns nil if the znode is there and ours; its name is not enough,
// because an earlier session of this process may have created it.
func (c *contender) check(st zk.Stat) error {
	if zk.Token(st.Czxid) != c.token || st.EphemeralOwner != c.s.ID() {
		return ErrBroken
	}
	return nil
}

// wakeup lists the events that make a contender check again, besides a change
// of its own znode.
type wakeup struct {
	changed [2]<-chan zk.Event // unused entries are nil
	after   time.Duration      // 0: no timer
	deleted func()             // called if changed[0] reports a deletion; may be nil
	overdue bool               // there is nothing to wait for only because those ahead have timed out
}

// awaitCondition calls check until it reports done, and again whenever c's
// znode changes or check's wakeup fires. The watches that check sets on its
// context end before the next call. The error is check's, or says that the
// znode, the session or ctx is done.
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

// notAcquired is waitError. If ctx has ended the wait, it adds whether a holder
// or a suspension was in the way.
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

// awaitWakeup returns when w or own fires, or with ctx's error.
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

// awaitAndGrant is awaitCondition followed by awaitGrant. It sets the grant's watch
// before it waits, which saves a client two round trips in each handoff.
func (c *contender) awaitAndGrant(
	ctx context.Context, check func(watching context.Context) (done bool, w wakeup, err error),
) (*grant, error) {
	for done := false; ; { // done outlasts a suspension, because c keeps its place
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
		// The lease is checked last, as in awaitGrant.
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

// strayError reports a znode that blocks others and that no session owns, so
// that it never goes away.
func strayError(path string) error {
	return fmt.Errorf("%w: %s is in the way and is not ephemeral: delete it",
		ErrMismatch, path)
}

// acquire returns the grant once no predecessor blocks c and the session's
// lease is valid. It watches c's znode and the nearest predecessor, and does
// not poll.
func (c *contender) acquire(ctx context.Context, l waitQueue) (*grant, error) {
	return c.awaitAndGrant(ctx, func(watching context.Context) (bool, wakeup, error) {
		blocked, w, err := l.watchPredecessor(watching, c)
		return !blocked, w, err
	})
}

// awaitGrant returns the grant of a contender that has no predecessor left,
// waiting for a valid lease if necessary. The lease is checked last, so a
// lagging member can delay a grant but never make a wrong one.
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

// held returns a Held for r. If err is not nil, it removes c from the wait
// queue instead.
func (c *contender) held(r *grant, err error) (*Held, error) {
	if err != nil {
		c.removeAsync()
		return nil, err
	}
	return &Held{grant: r}, nil
}

// waitError turns the error that ended a wait into the one for the caller.
func (c *contender) waitError(ctx context.Context, err error) error {
	if noNode(err) || errors.Is(err, ErrBroken) {
		// The znode may have been deleted with the session.
		if _, err := c.s.Session(context.Background()); err != nil {
			return err
		}
		return ErrBroken
	}
	return endOfWait(ctx, c.s, err)
}

// awaitActive returns once the session is active. It is the session's error if
// it ends instead.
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
