// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/zk/zk"
)

// grace is the content of PATH-grace while a holder with Lock.Grace has the
// lock. A release deletes it, so a successor that finds it knows that the
// holder vanished, and waits. It is a sibling of the lock's znode, because that
// container is reaped when it is empty, and the record must survive a crash.
type grace struct {
	Holder zk.Token `json:"holder"`
	Millis int64    `json:"millis"` // to wait from the moment the vacancy was seen
	// Until is the end of the grace in ms of the ensemble's time. The first
	// contender that sees the vacancy sets it.
	Until int64 `json:"until,omitempty"`

	exists  bool  // the znode exists, whatever it holds
	version int32 // of the znode
	fresh   bool  // Until is not in the tree yet
}

const graceSuffix = "-grace"

// readGrace reads the record that the last holder left, if any. The caller is
// first in the wait queue, so it has seen the vacancy. seen is the result of
// its previous call, whose deadline is kept.
func (l *Lock) readGrace(ctx context.Context, s *zk.Session, seen grace) (grace, error) {
	data, st, err := s.Get(ctx, l.Path+graceSuffix)
	if noNode(err) {
		return grace{}, nil
	}
	if err != nil {
		return grace{}, err
	}
	var g grace
	if json.Unmarshal(data, &g) != nil || g.Holder == 0 || g.Millis <= 0 {
		g = grace{} // not a valid record
	}
	g.exists, g.version = true, st.Version
	if g.fresh = g.Holder != 0 && g.Until == 0; g.fresh {
		g.Until = s.Now().Add(time.Duration(g.Millis) * time.Millisecond).UnixMilli()
		if seen.Holder == g.Holder {
			g.Until = seen.Until
		}
	}
	return g, nil
}

// remaining returns how much of the grace is left.
func (g grace) remaining(s *zk.Session) time.Duration {
	if g.Holder == 0 {
		return 0
	}
	return time.UnixMilli(g.Until).Sub(s.Now())
}

// deadlineOps returns the operations that store the end of the grace, for
// callers of TryAcquire, which do not stay in the wait queue.
func (g grace) deadlineOps(path string) []zk.Op {
	if !g.fresh {
		return nil
	}
	data, err := json.Marshal(g)
	if err != nil {
		return nil
	}
	return []zk.Op{zk.OpSet(path+graceSuffix, data, g.version)}
}

// writeGrace stores our grace record, or deletes a predecessor's expired one.
// The first contender calls it before the grant, so that the lock is never held
// without the record.
func (l *Lock) writeGrace(ctx context.Context, c *contender, old grace) error {
	var step zk.Op
	switch path := l.Path + graceSuffix; {
	case l.Grace > 0:
		data, err := json.Marshal(grace{Holder: c.token, Millis: max(l.Grace.Milliseconds(), 1)})
		if err != nil {
			return err
		}
		step = zk.OpCreate(path, data, zk.Persistent|zk.Parents)
		if old.exists {
			step = zk.OpSet(path, data, zk.AnyVersion)
		}
	case old.exists:
		step = zk.OpDelete(path, zk.AnyVersion)
	default:
		return nil
	}
	_, err := c.s.Txn(ctx, c.guard(), step)
	if errors.Is(err, zk.ErrGuard) {
		return ErrBroken
	}
	return err
}

// clearGraceOps returns the operations that delete our grace record on release.
func (l *Lock) clearGraceOps() []zk.Op {
	if l.Grace <= 0 {
		return nil
	}
	return []zk.Op{zk.OpDelete(l.Path+graceSuffix, zk.AnyVersion)}
}
