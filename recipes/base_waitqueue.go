// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// waitQueue defines which znodes a contender must wait for.
type waitQueue struct {
	// blocks reports whether an earlier znode with that name goes first. It may
	// only look at the name.
	blocks    func(name string) bool
	afterScan func(*slog.Logger) // called after every scan; may be nil

	// timeout, if not 0, is the age after which a predecessor no longer blocks.
	timeout time.Duration

	// reader says that the contender is a reader, which other readers do not block.
	reader bool
}

// preceding returns the nearest znode before path that blocks.
func (l waitQueue) preceding(ctx context.Context, s *zk.Session, path string) (zk.Znode, bool, error) {
	if l.reader {
		return l.precedingWriter(ctx, s, path)
	}
	return s.Preceding(ctx, path, l.blocks)
}

// watchPredecessor finds and watches the nearest earlier znode that blocks c,
// without listing the directory. Local reads are enough: a predecessor was
// created earlier in the log, so it is either visible here or deleted.
func (l waitQueue) watchPredecessor(watching context.Context, c *contender) (blocked bool, w wakeup, err error) {
	for {
		nearest, blocked, err := l.preceding(watching, c.s, c.path)
		if l.afterScan != nil {
			l.afterScan(c.s.Logger())
		}
		if err != nil || !blocked {
			return false, wakeup{}, err
		}
		if l.timeout > 0 {
			w.after = l.timeout - c.s.Now().Sub(nearest.Stat.Ctime)
			if w.after <= 0 {
				return false, wakeup{overdue: true}, nil // and so are all before the nearest contender
			}
		} else if nearest.Stat.Czxid != 0 && nearest.Stat.EphemeralOwner == 0 {
			return false, wakeup{}, strayError(nearest.Path)
		}
		_, ok, gone, err := c.s.ExistsW(watching, nearest.Path)
		if err != nil || ok {
			w.changed[0] = gone
			return true, w, err
		}
	}
}

// tryJoin creates a contender in dir with the operation join, if no other would
// block it. Otherwise it returns ErrNotAcquired and leaves no znode, now or
// later.
func (l waitQueue) tryJoin(ctx context.Context, s *zk.Session, dir string, join zk.Op) (*contender, error) {
	for current := false; ; {
		busy, others, err := l.scanDir(ctx, s, dir)
		if err != nil {
			return nil, preferContextError(ctx, err)
		}
		if busy {
			if current {
				return nil, ErrNotAcquired
			}
			if err := s.Sync(ctx); err != nil { // this member may be stale
				return nil, preferContextError(ctx, err)
			}
			current = true
			continue
		}
		if others {
			return l.tryJoinAmong(ctx, s, join)
		}
		c, err := createContender(ctx, s, zk.OpCheckChildren(dir, zk.Less, 1), join)
		if errors.Is(err, zk.ErrGuard) {
			current = true // the rejected write was applied here, so this member is current
			continue
		}
		return c, err
	}
}

// scanDir reports whether dir has a contender that blocks, and otherwise
// whether it has any children.
func (l waitQueue) scanDir(ctx context.Context, s *zk.Session, dir string) (busy, others bool, err error) {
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

// scanContenders reports whether dir has a contender that blocks, and whether
// it has seen any sequential child.
func (l waitQueue) scanContenders(ctx context.Context, s *zk.Session, dir string) (busy, seen bool, err error) {
	if l.reader {
		z, busy, err := l.firstWriter(ctx, s, dir)
		if busy && z.Stat.Czxid != 0 && z.Stat.EphemeralOwner == 0 {
			err = strayError(z.Path)
		}
		return busy, busy, err
	}
	var failed error
	err = forEachSequential(ctx, s, dir, func(z zk.Znode) bool {
		seen = true
		busy = l.blocks(zkpath.Base(z.Path))
		if busy && z.Stat.EphemeralOwner == 0 {
			failed = strayError(z.Path)
		}
		return !busy
	})
	if err == nil {
		err = failed
	}
	return busy, seen, err
}

// tryJoinAmong is tryJoin for a directory with other children, where a guard on
// their number cannot work. It creates the znode, and deletes it if it is
// blocked.
func (l waitQueue) tryJoinAmong(ctx context.Context, s *zk.Session, join zk.Op) (*contender, error) {
	c, err := createContender(ctx, s, join)
	if err != nil {
		return nil, err
	}
	_, blocked, err := l.preceding(ctx, s, c.path)
	if err == nil && !blocked {
		return c, nil
	}
	return nil, c.giveUp(ctx, err)
}

// giveUp removes a contender whose attempt has failed. It returns
// ErrNotAcquired, or err if that is set, or the error of the removal, which
// then continues in the background.
func (c *contender) giveUp(ctx context.Context, err error, extra ...zk.Op) error {
	if err == nil {
		if err = c.remove(ctx, extra...); err == nil {
			return ErrNotAcquired
		}
	}
	c.removeAsync()
	return c.waitError(ctx, err)
}

// layoutMix warns, once, that a wait queue has contenders of both Curator's and
// kazoo's layout, or of both a Lock and an RWLock. A scan only takes note of them,
// because it may run under the lock of the member's state.
type layoutMix struct {
	what   string
	path   string
	layout Layout
	found  atomic.Bool
	once   sync.Once

	otherLock atomic.Bool // a Lock has passed a contender of an RWLock, or the reverse
}

// contends is Kind.Contends for several kinds. It also records a contender of
// another layout than ours, and one of the other lock that it passes.
func (m *layoutMix) contends(name string, kinds ...layout.Kind) bool {
	for _, k := range kinds {
		if l, ok := contenderLayout(k, name); ok {
			if l != m.layout {
				m.found.Store(true)
			}
			return true
		}
	}
	// A Lock's name comes this far only in an RWLock, and a writer's only in a Lock.
	if layout.Lock.Contends(name) || layout.Write.Contends(name) ||
		kinds[0] == layout.Lock && layout.Read.Contends(name) {
		m.otherLock.Store(true)
	}
	return false
}

func (m *layoutMix) warnIfOtherLock(log *slog.Logger) {
	if m.otherLock.Load() && mixedLocks.first(m.path) {
		log.Warn("a Lock and an RWLock use the same path, and do not exclude each other", "path", m.path,
			"advice", "give the RWLock a new path, and acquire both until no instance uses the Lock alone")
	}
}

func (m *layoutMix) warnIfMixed(log *slog.Logger) {
	m.warnIfOtherLock(log)
	if m.found.Load() {
		m.once.Do(func() {
			log.Warn("contenders use different layouts, "+
				"which do not exclude each other in other clients: see recipes."+m.what, "path", m.path)
		})
	}
}

// Contender is a waiter or a holder, as of the moment when it was listed. It is
// a plain value. A list lacks the contenders that an ACL hides from the caller, and
// Holding does not take them into account.
type Contender struct {
	// Path is the contender's znode.
	Path string

	// Seq is the number in its name, which is its place in the wait queue: lower
	// ones go first. Never use it as a fencing token. It starts again at 0 when
	// the directory has been reaped or deleted, and other programs may write any
	// number.
	Seq int64

	// Token is the zxid that created the znode. Revoke and Lock.Break use it to
	// find this very znode. It is also the holder's Held.Token, which strictly
	// increases from one holder of a path to the next, forever. For a reader that
	// was a writer (RWLock.Downgrade) it is higher than its Held.Token.
	Token zk.Token

	Session zk.SessionID // the owner of the znode; 0 if it is not ephemeral
	Data    []byte       // the znode's: what the contender says of itself, or the mark of Revoke
	Holding bool         // it is a holder, or will be once its own member sees the same
}

// contenders lists the children of dir that are contenders, in the order of
// their numbers, as this member knows it, and marks the holders.
func contenders(ctx context.Context, s *zk.Session, dir string, contends func(name string) bool) ([]Contender, error) {
	var list []Contender
	err := forEachSequential(ctx, s, dir, func(z zk.Znode) bool {
		if name := zkpath.Base(z.Path); contends(name) {
			seq, _ := zk.Sequence(name)
			list = append(list, Contender{
				Path:    z.Path,
				Seq:     seq,
				Token:   zk.Token(z.Stat.Czxid),
				Session: z.Stat.EphemeralOwner,
				Data:    []byte(z.Data),
			})
		}
		return true
	})
	if err != nil {
		return nil, preferContextError(ctx, err)
	}
	for i := range layout.Holders(list, func(c Contender) string { return zkpath.Base(c.Path) }) {
		list[i].Holding = list[i].Session != 0 // a znode without a session holds nothing
	}
	return list, nil
}

// contenderData returns the data of a contender's znode: the user's, or by
// default the ids of the member and the session.
func contenderData(s *zk.Session, data []byte) []byte {
	if data != nil {
		return data
	}
	return labelOf(s)
}
