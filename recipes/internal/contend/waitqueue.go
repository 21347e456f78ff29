// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/readahead"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
)

// MixedLocks remembers the paths for which this process has warned that
// different recipes share one wait queue.
var MixedLocks fault.Mistake[string]

// WaitQueue is a recipe's rule for which earlier znodes a contender must wait
// for. It holds no state: the queue itself is a directory of sequential znodes,
// in the order of their sequence numbers.
type WaitQueue struct {
	// Blocks reports whether the contender must wait for an earlier znode with
	// the given name. The function must look only at the name, because it is
	// sometimes called while the mutex of the member's state is held.
	Blocks    func(name string) bool
	AfterScan func(*slog.Logger) // optional; called after every search for a predecessor

	// Timeout, if not 0, is the age after which a predecessor no longer blocks.
	Timeout time.Duration

	// Reader is true if the contender is a reader of an RWLock, which does not
	// wait for other readers.
	Reader bool
}

// preceding returns the nearest znode ahead of path that the contender at path
// must wait for.
func (l WaitQueue) preceding(ctx context.Context, s *zk.Session, path string) (zk.Znode, bool, error) {
	if l.Reader {
		return l.precedingWriter(ctx, s, path)
	}
	return s.Preceding(ctx, path, l.Blocks)
}

// WatchPredecessor finds the nearest earlier znode that blocks c and sets a
// watch on it, without listing the directory.
//
// Local reads cannot miss a predecessor. Every predecessor was created earlier
// in the log than c's znode, so this member has already applied its creation.
// If a predecessor is absent from this member's tree, it must have been
// deleted.
func (l WaitQueue) WatchPredecessor(watching context.Context, c *Contender) (blocked bool, w Wakeup, err error) {
	for {
		nearest, blocked, err := l.preceding(watching, c.Session, c.Path)
		if l.AfterScan != nil {
			l.AfterScan(c.Session.Logger())
		}
		if err != nil || !blocked {
			return false, Wakeup{}, err
		}
		if l.Timeout > 0 {
			w.After = l.Timeout - c.Session.Now().Sub(nearest.Stat.Ctime)
			if w.After <= 0 {
				// The nearest predecessor has timed out. All earlier ones are
				// older, so they have timed out too.
				return false, Wakeup{Overdue: true}, nil
			}
		} else if nearest.Stat.Czxid != 0 && nearest.Stat.EphemeralOwner == 0 {
			return false, Wakeup{}, StrayError(nearest.Path)
		}
		_, ok, gone, err := c.Session.ExistsW(watching, nearest.Path)
		if err != nil || ok {
			w.Changed[0] = gone
			return true, w, err
		}
	}
}

// TryJoin creates a contender in dir, provided that the new contender would not
// have to wait. The join argument is the operation that creates the contender's
// znode. If the contender would have to wait, TryJoin returns ErrNotAcquired.
// In that case it leaves no znode behind, and none appears later.
func (l WaitQueue) TryJoin(ctx context.Context, s *zk.Session, dir string, join zk.Op) (*Contender, error) {
	for current := false; ; {
		busy, others, err := l.scanDir(ctx, s, dir)
		if err != nil {
			return nil, fault.PreferContextError(ctx, err)
		}
		if busy {
			if current {
				return nil, fault.ErrNotAcquired
			}
			if err := s.Sync(ctx); err != nil { // this member may lag, so catch up before giving up
				return nil, fault.PreferContextError(ctx, err)
			}
			current = true
			continue
		}
		if others {
			return l.tryJoinAmong(ctx, s, join)
		}
		c, err := Create(ctx, s, zk.OpCheckChildren(dir, zk.Less, 1), join)
		if errors.Is(err, zk.ErrGuard) {
			current = true // this member has applied the rejected write, so it is up to date
			continue
		}
		return c, err
	}
}

// scanDir looks for contenders in dir. The result busy is true if dir has a
// contender that would block a new contender. If busy is false, the result
// others reports whether dir has any other children.
func (l WaitQueue) scanDir(ctx context.Context, s *zk.Session, dir string) (busy, others bool, err error) {
	reading, ahead := readahead.Begin(ctx, s)
	listing := readahead.Sequential(dir)
	if l.Reader {
		listing = readahead.Names(dir, "")
	}
	ahead.Expect(listing, readahead.Exists(dir))
	busy, seen, err := l.scanContenders(reading, s, dir)
	if busy || err != nil {
		return busy, false, err
	}
	st, _, err := s.Exists(reading, dir)
	if err == nil && st.NumChildren > 0 && !seen { // a contender may have joined between the two reads
		busy, _, err = l.scanContenders(ctx, s, dir)
	}
	return busy, !busy && st.NumChildren > 0, err
}

// scanContenders scans the sequential children of dir. The result busy is true
// if one of them would block a new contender, and seen is true if the scan came
// across any of them.
func (l WaitQueue) scanContenders(ctx context.Context, s *zk.Session, dir string) (busy, seen bool, err error) {
	if l.Reader {
		z, busy, err := l.firstWriter(ctx, s, dir)
		if busy && z.Stat.Czxid != 0 && z.Stat.EphemeralOwner == 0 {
			err = StrayError(z.Path)
		}
		return busy, busy, err
	}
	var failed error
	err = call.ForEachSequential(ctx, s, dir, func(z zk.Znode) bool {
		seen = true
		busy = l.Blocks(zkpath.Base(z.Path))
		if busy && z.Stat.EphemeralOwner == 0 {
			failed = StrayError(z.Path)
		}
		return !busy
	})
	if err == nil {
		err = failed
	}
	return busy, seen, err
}

// tryJoinAmong implements TryJoin for a directory that has children which do
// not block the contender. Normally, TryJoin makes the create conditional on
// the directory being empty, but that condition would always fail here.
// Instead, tryJoinAmong creates the znode unconditionally, and deletes it again
// if an earlier znode turns out to block it.
func (l WaitQueue) tryJoinAmong(ctx context.Context, s *zk.Session, join zk.Op) (*Contender, error) {
	c, err := Create(ctx, s, join)
	if err != nil {
		return nil, err
	}
	_, blocked, err := l.preceding(ctx, s, c.Path)
	if err == nil && !blocked {
		return c, nil
	}
	return nil, c.GiveUp(ctx, err)
}
