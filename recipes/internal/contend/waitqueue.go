// SPDX-License-Identifier: Apache-2.0

package contend

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/base"
	"github.com/zk/zk/recipes/internal/fault"
)

var MixedLocks base.Mistake[string] // by path

// WaitQueue is a recipe's rule for which earlier znodes a contender must wait
// for. It holds no state: the queue itself is a directory of sequential znodes,
// in the order of their sequence numbers.
type WaitQueue struct {
	// Blocks reports whether the contender must wait for an earlier znode with
	// the given name. The function must look only at the name, because it is
	// sometimes called while the mutex of the member's state is held.
	Blocks    func(name string) bool
	AfterScan func(*slog.Logger) // optional; called after every search for a predecessor

	// timeout, if not 0, is the age after which a predecessor no longer blocks.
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
		c, err := CreateContender(ctx, s, zk.OpCheckChildren(dir, zk.Less, 1), join)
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
	busy, seen, err := l.scanContenders(ctx, s, dir)
	if busy || err != nil {
		return busy, false, err
	}
	st, _, err := s.Exists(ctx, dir)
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
	err = base.ForEachSequential(ctx, s, dir, func(z zk.Znode) bool {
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
	c, err := CreateContender(ctx, s, join)
	if err != nil {
		return nil, err
	}
	_, blocked, err := l.preceding(ctx, s, c.Path)
	if err == nil && !blocked {
		return c, nil
	}
	return nil, c.GiveUp(ctx, err)
}

// LayoutMix detects two likely configuration mistakes, and logs a warning about
// each only once. One is a wait queue that has contenders in both Curator's and
// kazoo's layout. The other is a path that is used by both a Lock and an
// RWLock, because a caller that takes both of them waits for itself.
//
// When a scan of the wait queue finds a configuration mistake, it only sets a
// flag. The warning is logged after the scan, because the scan sometimes runs
// while the mutex of the member's state is held.
type LayoutMix struct {
	What   string
	Path   string
	Layout base.Layout
	Found  atomic.Bool
	once   sync.Once

	otherLock atomic.Bool // a contender of an RWLock blocks a Lock, or the reverse
}

// Blocks reports whether the contender with the given name blocks a later
// contender of kind k. A Lock counts as a writer, so only readers do not block
// each other. As a side effect, blocks records two configuration mistakes:
//
//   - It sets m.found if the contender uses a different layout than m.layout.
//   - It sets m.otherLock if the name shows that a Lock and an RWLock use the
//     same path.
func (m *LayoutMix) Blocks(name string, k layout.Kind) bool {
	// In kazoo's layout, a Lock and a writer have the same names. Try the kinds
	// of the caller's own recipe first, so that such a name is not reported as
	// belonging to the other recipe.
	kinds := [...]layout.Kind{layout.Write, layout.Read, layout.Lock}
	if k == layout.Lock {
		slices.Reverse(kinds[:])
	}
	for _, other := range kinds {
		l, ok := ContenderLayout(other, name)
		if !ok || k == layout.Read && other == layout.Read {
			continue
		}
		if l != m.Layout {
			m.Found.Store(true)
		}
		if (k == layout.Lock) != (other == layout.Lock) {
			m.otherLock.Store(true)
		}
		return true
	}
	return false
}

// ForLock reports whether name is a contender of a Lock or an RWLock.
// The two recipes share one wait queue if they have the same path.
func ForLock(name string) bool {
	return layout.Lock.Contends(name) || layout.Read.Contends(name) || layout.Write.Contends(name)
}

func (m *LayoutMix) WarnIfOtherLock(log *slog.Logger) {
	if m.otherLock.Load() && MixedLocks.First(m.Path) {
		log.Warn("a Lock and an RWLock use the same path, and wait for each other", "path", m.Path,
			"advice", "if one caller needs both at the same time, give one of them a new path")
	}
}

func (m *LayoutMix) WarnIfMixed(log *slog.Logger) {
	m.WarnIfOtherLock(log)
	if m.Found.Load() {
		m.once.Do(func() {
			log.Warn("contenders use different layouts, "+
				"which do not exclude each other in other clients: see recipes."+m.What, "path", m.Path)
		})
	}
}
