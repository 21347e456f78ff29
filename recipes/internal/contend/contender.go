// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// Contender is the znode that represents one caller in a wait queue, or among
// the holders of a semaphore. A contender can also consist of several znodes
// that were created in one transaction, which are then treated as a unit.
type Contender struct {
	Session *zk.Session
	Path    string
	Token   zk.Token
	more    []string // the paths of any other znodes created in the same transaction
}

// Create runs a transaction whose last operation creates the contender's znode.
// If it returns an error, no znode is left behind. In particular, if ctx is
// done before the outcome is known and the transaction succeeds later, the
// znode is deleted as soon as that result arrives (E10).
func Create(ctx context.Context, s *zk.Session, steps ...zk.Op) (*Contender, error) {
	return CreateN(ctx, s, 1, steps...)
}

// CreateN is like Create for a contender with n znodes, which the last n
// operations create.
func CreateN(ctx context.Context, s *zk.Session, n int, steps ...zk.Op) (*Contender, error) {
	return CreateWithUndo(ctx, s, n, nil, steps...)
}

// CreateWithUndo is like CreateN. If the transaction succeeds after the caller
// has stopped waiting, the cleanup that deletes the znodes also applies the
// operations in undo.
func CreateWithUndo(ctx context.Context, s *zk.Session, n int, undo []zk.Op, steps ...zk.Op) (*Contender, error) {
	made := func(results []zk.Result) *Contender {
		results = results[len(results)-n:]
		c := &Contender{Session: s, Path: results[0].Path, Token: zk.Token(results[0].Stat.Czxid)}
		for _, r := range results[1:] {
			c.more = append(c.more, r.Path)
		}
		return c
	}
	results, err := s.TxnLate(ctx, func(results []zk.Result, err error) {
		if err == nil {
			made(results).RemoveDetached(undo...)
		}
	}, steps...)
	if err != nil {
		if e, ok := errors.AsType[*zk.Error](err); ok && ctx.Err() != nil && e.Code == zk.ErrUnavailable {
			// Return the error without MaybeApplied. Even if the transaction
			// does succeed later, the callback above deletes the znode again.
			return nil, &zk.Error{Op: e.Op, Path: steps[len(steps)-1].Path(), Code: e.Code, Err: e.Err}
		}
		return nil, fault.PreferContextError(ctx, err)
	}
	return made(results), nil
}

// Znodes returns one contender for each of c's znodes.
func (c *Contender) Znodes() []Contender {
	list := []Contender{{Session: c.Session, Path: c.Path, Token: c.Token}}
	for _, path := range c.more {
		list = append(list, Contender{Session: c.Session, Path: path, Token: c.Token})
	}
	return list
}

// Guard returns the precondition that c's first znode still exists.
func (c *Contender) Guard() zk.Op { return zk.OpCheckCreated(c.Path, c.Token) }

// Guards returns the preconditions that make a transaction fail unless all of
// c's znodes still exist.
func (c *Contender) Guards() (steps []zk.Op) {
	for _, z := range c.Znodes() {
		steps = append(steps, z.Guard())
	}
	return steps
}

// DeleteOps returns the operations that delete c's znodes. They include guards,
// so they never delete a newer znode that has the same path.
func (c *Contender) DeleteOps() []zk.Op {
	steps := c.Guards()
	for _, z := range c.Znodes() {
		steps = append(steps, zk.OpDelete(z.Path, zk.AnyVersion))
	}
	return steps
}

// Remove deletes c's znodes, but never a newer znode that has the same path. If
// possible, it applies the operations in extra in the same transaction. It
// returns nil if the znodes are already gone.
//
// Remove needs several transactions if one of c's znodes is already gone, or if
// their paths are too long for one transaction. It then deletes the znode at
// c.Path first, because that is the only znode that Held.Guard checks. The
// order matters if the znodes hold different locks: Held.Guard must fail as
// soon as any of those locks is free.
func (c *Contender) Remove(ctx context.Context, extra ...zk.Op) error {
	if len(extra) > 0 {
		if done, err := c.removeWith(ctx, extra); done {
			return err
		}
	}
	s := c.Session.Unguarded()
	split := func(err error) bool { return guardFailed(err) || fault.TooLarge(err) }
	return call.WriteInHalves(c.Znodes(), split, func(znodes []Contender) error {
		err := deleteTogether(ctx, s, znodes)
		if len(znodes) == 1 && guardFailed(err) {
			return nil
		}
		return err
	})
}

// removeWith tries to delete c's znodes and apply extra in one transaction. It
// reports done as false if the caller still has to delete some of the znodes.
func (c *Contender) removeWith(ctx context.Context, extra []zk.Op) (done bool, err error) {
	own := c.DeleteOps()
	_, err = c.Session.Txn(ctx, append(own, extra...)...)
	txn, ok := errors.AsType[*zk.TxnError](err)
	// If the operations in extra made the transaction fail, the caller must
	// delete the znodes without them.
	if ok && txn.Index >= len(own) || errors.Is(err, zk.ErrRolledBack) || fault.OverLimit(err) {
		return false, nil
	}
	if errors.Is(err, zk.ErrGuard) { // one of the znodes is already gone
		return len(c.more) == 0, nil
	}
	return true, err
}

// deleteTogether deletes the given znodes in one transaction, which fails if
// any of them has been deleted or replaced.
func deleteTogether(ctx context.Context, s *zk.Session, znodes []Contender) error {
	var guards, deletes []zk.Op
	for _, z := range znodes {
		guards, deletes = append(guards, z.Guard()), append(deletes, zk.OpDelete(z.Path, zk.AnyVersion))
	}
	_, err := s.Txn(ctx, append(guards, deletes...)...)
	// If the transaction is too large, attach the guards to the session
	// instead. A session's guards do not count towards MaxTxnOps, so the
	// deletion then needs no more operations than creating the znodes did. This
	// is not the first choice, because if a session's guard fails, the error
	// does not say why.
	if fault.TooLarge(err) {
		_, err = s.Guarded(nil, guards...).Txn(ctx, deletes...)
	}
	return err
}

// guardFailed reports whether a transaction was rejected by one of its own
// guards, or by a guard attached to its session.
func guardFailed(err error) bool {
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrRolledBack)
}

// RemoveDetached is like Remove, but has no deadline. It returns at the latest
// when the session ends, which also deletes the znodes. If an ACL denies the
// deletion, RemoveDetached returns that error, and keeps retrying in the
// background.
func (c *Contender) RemoveDetached(extra ...zk.Op) error {
	err := c.awaitRemoval(extra)
	if fault.NoAuth(err) {
		own := *c // make a copy, because the caller may reuse c
		own.Session.Logger().Warn(call.RefusedRemoval, "path", own.Path, "err", err)
		go call.RetryWhileDenied(context.Background(), own.Session, func() error { return own.awaitRemoval(extra) })
	}
	return err
}

// awaitRemoval makes one attempt to delete c's znodes, without a deadline. The
// end of the session counts as success.
func (c *Contender) awaitRemoval(extra []zk.Op) error {
	// Use a cancelable context, so that the write waits if too many writes are
	// pending. With context.Background, it would fail instead.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if err := c.Remove(ctx, extra...); !fault.SessionOver(err) {
		return err
	}
	return nil
}

// RemoveAsync runs RemoveDetached in the background, for a caller that has
// stopped waiting.
func (c *Contender) RemoveAsync(extra ...zk.Op) { go c.RemoveDetached(extra...) }

// Check returns ErrBroken unless st is the Stat of the very znode that c
// created. A matching path is not proof of that, because an earlier session of
// this process may have created a znode with the same name.
func (c *Contender) Check(st zk.Stat) error {
	if zk.Token(st.Czxid) != c.Token || st.EphemeralOwner != c.Session.ID() {
		return fault.ErrBroken
	}
	return nil
}

// Wakeup lists the events that make a waiting contender check its condition
// again. A change to the contender's own znode always does so, and is not
// listed here.
type Wakeup struct {
	Changed [2]<-chan zk.Event // watches to wait on; unused entries are nil
	After   time.Duration      // check again after this long; 0 means no timer
	Deleted func()             // called if Changed[0] reports a deletion; may be nil

	// Overdue means that there are still contenders ahead, which no longer
	// block only because they are older than WaitQueue.Timeout.
	Overdue bool
}

// AwaitCondition calls check repeatedly until it reports done. Between calls,
// it waits until c's znode changes or the wakeup that check returned fires. The
// context passed to check is canceled before the next call, which removes any
// watches that check has set.
//
// AwaitCondition fails if check returns an error, c's znode is deleted, the
// session ends or ctx is done.
func (c *Contender) AwaitCondition(
	ctx context.Context, check func(watching context.Context) (done bool, w Wakeup, err error),
) error {
	for {
		done, err := c.checkCondition(ctx, check)
		if err != nil {
			return c.NotAcquired(ctx, err)
		}
		if done {
			return nil
		}
	}
}

// NotAcquired converts the error that ended a wait, as WaitError does. If the
// wait ended because ctx is done, it also adds why the caller was still
// waiting: zk.ErrSuspended if the session is not active, and otherwise
// ErrNotAcquired.
func (c *Contender) NotAcquired(ctx context.Context, err error) error {
	if err = c.WaitError(ctx, err); ctx.Err() == nil || fault.SessionOver(err) {
		return err
	}
	why := error(fault.ErrNotAcquired)
	if c.Session.State() != zk.StateActive {
		why = zk.ErrSuspended
	}
	return fmt.Errorf("%w: %w", why, err)
}

func (c *Contender) checkCondition(
	ctx context.Context, check func(watching context.Context) (done bool, w Wakeup, err error),
) (done bool, err error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	st, _, own, err := c.Session.ExistsW(watching, c.Path)
	if err == nil {
		err = c.Check(st)
	}
	if err != nil {
		return false, err
	}
	done, w, err := check(watching)
	if done || err != nil {
		return done, err
	}
	return false, AwaitWakeup(ctx, w, own)
}

// AwaitWakeup blocks until one of w's events occurs or the channel own
// delivers. If ctx is done first, it returns the context's error.
func AwaitWakeup[T any](ctx context.Context, w Wakeup, own <-chan T) error {
	var due <-chan time.Time
	if w.After > 0 {
		t := time.NewTimer(w.After)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-own:
	case ev := <-w.Changed[0]:
		if ev.Type == zk.EventDeleted && w.Deleted != nil {
			w.Deleted()
		}
	case <-w.Changed[1]:
	case <-due:
	case <-ctx.Done():
		return wait.Cause(ctx)
	}
	return nil
}

// AwaitAndGrant waits until check reports done and then returns the grant, like
// AwaitCondition followed by AwaitGrant. Unlike that pair, it sets the grant's
// watch before it starts waiting, which saves a client two round trips each
// time a lock changes hands.
func (c *Contender) AwaitAndGrant(
	ctx context.Context, check func(watching context.Context) (done bool, w Wakeup, err error),
) (*Grant, error) {
	// done is kept while the session is suspended, because c keeps its place in
	// the wait queue.
	for done := false; ; {
		r, err := WatchedGrant(ctx, *c)
		if errors.Is(err, zk.ErrSuspended) {
			if err = AwaitActive(ctx, c.Session); err == nil {
				continue
			}
		}
		if err != nil {
			return nil, c.NotAcquired(ctx, err)
		}
		for !done && err == nil && r.ctx.Err() == nil {
			watching, cancel := context.WithCancel(ctx)
			var w Wakeup
			if done, w, err = check(watching); !done && err == nil {
				err = AwaitWakeup(ctx, w, r.ctx.Done())
			}
			cancel()
		}
		// Check the session's lease last, for the reason given at AwaitGrant.
		if done && err == nil && c.Session.State() == zk.StateActive && r.ctx.Err() == nil {
			r.Begin()
			return r, nil
		}
		r.free()
		if err != nil {
			return nil, c.NotAcquired(ctx, err)
		}
	}
}

// StrayError returns the error for a stray znode, meaning one that blocks other
// contenders but is not owned by any session, and so is never deleted
// automatically.
func StrayError(path string) error {
	return fmt.Errorf("%w: %s is in the way and is not ephemeral: delete it",
		fault.ErrMismatch, path)
}

// AwaitGrant returns the grant for a contender that has no predecessor left. If
// the session is suspended, it first waits until the session has a valid lease
// again.
//
// The session's lease is the last thing that is checked before the contender
// becomes the holder. With this order, a member that lags behind can delay the
// acquisition, but can never cause a wrong one.
func (c *Contender) AwaitGrant(ctx context.Context) (*Grant, error) {
	for {
		r, err := NewGrant(ctx, *c)
		if errors.Is(err, zk.ErrSuspended) {
			if err = AwaitActive(ctx, c.Session); err == nil {
				continue
			}
		}
		if err != nil {
			return nil, c.WaitError(ctx, err)
		}
		return r, nil
	}
}

// WaitError converts the error that ended a wait into the error to return to
// the caller. If the wait ended because c's znode is gone, the result depends
// on the session: WaitError returns the session's error if the session has
// ended, and ErrBroken if it has not.
func (c *Contender) WaitError(ctx context.Context, err error) error {
	if fault.NoNode(err) || errors.Is(err, fault.ErrBroken) {
		// The znode may have been deleted because its session ended.
		if _, err := c.Session.Session(context.Background()); err != nil {
			return err
		}
		return fault.ErrBroken
	}
	return fault.EndOfWait(ctx, c.Session, err)
}

// AwaitActive blocks until the session is active. If the session ends instead,
// it returns the session's error.
func AwaitActive(ctx context.Context, s *zk.Session) error {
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

const (
	RevokeData = "__REVOKE__" // the revocation marker that Curator writes
	unlockData = "unlock"     // the revocation marker that ZooKeeper's recipes page describes
)

// IsRevocation reports whether a znode's data is a revocation marker.
func IsRevocation(data []byte) bool { return string(data) == RevokeData || string(data) == unlockData }

// watchRevocation calls onRevoke when the data of c's znode is set to a
// revocation marker.
func (c *Contender) watchRevocation(ctx context.Context, onRevoke func()) {
	watch := func() error {
		for {
			data, _, changed, err := c.Session.GetW(ctx, c.Path)
			if err != nil {
				return err
			}
			if IsRevocation(data) {
				onRevoke()
				return nil
			}
			<-changed // the channel is closed when ctx is done, so this cannot hang
		}
	}
	call.RetryAtLimit(ctx, c.Session, call.NoRoomToFollow, c.Path, func() error {
		return call.RetryWhileDenied(ctx, c.Session, watch)
	})
}

// GiveUp deletes the znode of a contender whose attempt to acquire without
// waiting has failed.
//
// If the err argument is nil, GiveUp waits until the contender's znode is
// deleted, and returns ErrNotAcquired. If err is not nil, or the deletion
// fails, GiveUp returns that error and deletes the znode in the background.
func (c *Contender) GiveUp(ctx context.Context, err error, extra ...zk.Op) error {
	if err == nil {
		if err = c.Remove(ctx, extra...); err == nil {
			return fault.ErrNotAcquired
		}
	}
	c.RemoveAsync()
	return c.WaitError(ctx, err)
}

// Data returns the data for a contender's znode. That is the user's data if it
// is not nil, and otherwise the default from call.LabelOf, which identifies the
// session.
func Data(s *zk.Session, data []byte) []byte {
	if data != nil {
		return data
	}
	return call.LabelOf(s)
}
