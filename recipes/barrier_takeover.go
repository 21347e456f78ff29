// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// A Lift that continues in the background must undo every Set from before the
// call of Lift, and no later one. So each Set increments the ACL version of the
// barrier's znode, and Lift deletes the znode only at the version that it read
// when it was called.
//
// A client cannot make that read during an outage. It notes the time instead,
// and afterwards looks up in a feed whether the last increment was earlier. A
// change of an ACL has no time, so Set's transaction also creates and deletes a
// znode, the stamp, whose ctime the feed reports. A stamp that stayed in the
// tree would outlive a barrier that another program lifts.

// setAgain is like takeOver, for a call of Set that finds the barrier already
// set. It does nothing while a call of Do is registered, because that call lifts
// the barrier in any case.
func (z *barrierZnode) setAgain(ctx context.Context, path string) error {
	acl, st, err := z.s.GetACL(ctx, path)
	if err != nil || st.EphemeralOwner != 0 && st.EphemeralOwner != z.s.ID() {
		return unlessRefused(err)
	}
	z.stat = st
	dir := path + callsSuffix
	stamp := zkpath.Join(dir, contend.NewUUID())
	steps := []zk.Op{
		zk.OpCheckCreated(path, zk.Token(st.Czxid)), zk.OpCheckChildren(dir, zk.Equal, 0),
		zk.OpSetACL(path, acl, st.Aversion),
	}
	_, err = z.s.Txn(ctx, append(steps,
		zk.OpCreate(stamp, nil, zk.Parents), zk.OpDelete(stamp, zk.AnyVersion), zk.OpDelete(dir, zk.AnyVersion))...)
	txn, failed := errors.AsType[*zk.TxnError](err)
	if failed && txn.Index >= len(steps) || fault.OverLimit(err) {
		_, err = z.s.Txn(ctx, steps...)
		txn, failed = errors.AsType[*zk.TxnError](err)
	}
	switch {
	case err == nil:
		z.stat.Aversion++
	case failed && txn.Index > 0:
		// A call of Do is registered, the takeover is not allowed, or another
		// caller has taken the barrier over since the read, which is as good.
		return nil
	}
	return unlessRefused(err)
}

// liftTime says when Lift was called.
type liftTime struct {
	called time.Time // in the ensemble's time
	seen   zk.Zxid   // the transactions up to this zxid were earlier
}

// asOfNow returns the barrier that a call of Lift means. z is the barrier that
// was set through the same Barrier value, or nil.
func (z *barrierZnode) asOfNow() *barrierZnode {
	if z == nil || z.mark != nil {
		return z
	}
	return &barrierZnode{s: z.s, stat: z.stat, unread: &liftTime{z.s.Now(), z.s.LastZxid()}}
}

// deleteBarrier deletes the barrier's znode for a call of Lift. meant is the
// result of asOfNow, in which deleteBarrier stores the ACL version that it reads.
//
// The deletion checks that version too, because a write that gets no answer may
// still be applied after the outage.
func deleteBarrier(ctx context.Context, s *zk.Session, path string, meant *barrierZnode) error {
	if meant != nil && meant.unread != nil {
		acl, st, err := s.GetACL(ctx, path)
		if err == nil && st.Czxid == meant.stat.Czxid {
			meant.stat, meant.unread = st, nil
			_, err = s.Txn(ctx, zk.OpCheckCreated(path, zk.Token(st.Czxid)),
				zk.OpSetACL(path, acl, st.Aversion), zk.OpDelete(path, zk.AnyVersion))
			if err == nil || unanswered(err) {
				return err
			}
		}
		if ctx.Err() != nil {
			return fault.UnknownOutcome(ctx, "lift barrier", path)
		}
	}
	return s.Delete(ctx, path, zk.AnyVersion)
}

// followsTakeovers reports whether all takeovers of the barrier that s has seen
// were earlier than t. If it cannot tell, it logs a warning and returns false.
func (t *liftTime) followsTakeovers(ctx context.Context, s *zk.Session, path string) (bool, error) {
	takeover, _, err := lastChange(ctx, s, path, zk.EventACL, t.seen)
	if err == nil && takeover == 0 {
		return true, nil
	}
	var stamped zk.Zxid
	var stamp zk.Stat
	if err == nil {
		stamped, stamp, err = lastChange(ctx, s, path+callsSuffix, zk.EventCreated, t.seen)
	}
	if err != nil && !fault.SessionOver(err) {
		s.Logger().Warn("a barrier was not lifted, because it may have been set again", "path", path, "err", err)
		return false, nil
	}
	return err == nil && stamped == takeover && stamp.Ctime.Before(t.called), err
}

// lastChange returns the zxid and the Stat of the last change of the given type
// at or below path. It considers the transactions after the given zxid, at least
// up to the last one that s has seen. The zxid is 0 if there is no such change.
func lastChange(
	ctx context.Context, s *zk.Session, path string, kind zk.EventType, after zk.Zxid,
) (last zk.Zxid, st zk.Stat, err error) {
	end := s.LastZxid()
	feed, err := s.Feed(ctx, path, zk.FeedOptions{After: after, Progress: true})
	if err != nil {
		return 0, st, err
	}
	defer feed.Close()
	for update := range feed.Updates() {
		for _, change := range update.Changes {
			if change.Type == kind {
				last, st = update.Zxid, change.Stat
			}
		}
		if update.Zxid >= end {
			return last, st, nil
		}
	}
	return 0, st, feed.Err()
}
