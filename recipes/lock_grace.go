// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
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

const (
	graceSuffix = "-grace"

	// graceMargin is how much longer than its grace a record lives. A time to live
	// counts from the last write, so the holder renews it three times in that margin.
	graceMargin = time.Hour
)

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
	// A grace ends no later than Millis from now. A later end was stored before
	// the ensemble's time was set back, and is replaced.
	latest := ceilMillis(delayStart(s).Add(time.Duration(g.Millis) * time.Millisecond))
	g.fresh = g.Holder != 0 && (g.Until == 0 || g.Until > latest)
	if g.fresh {
		g.Until = latest
		if seen.Holder == g.Holder {
			g.Until = min(seen.Until, latest)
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

// deadlineOps returns the operations that store the end of the grace, so that
// it does not begin again for the next contender.
func (g grace) deadlineOps(path string) []zk.Op {
	if !g.fresh {
		return nil
	}
	return []zk.Op{zk.OpSet(path+graceSuffix, g.encode(), g.version)}
}

func (g grace) encode() []byte {
	data, _ := json.Marshal(g) // a struct of numbers always encodes
	return data
}

func (l *Lock) graceOf(c *contender) grace {
	return grace{Holder: c.token, Millis: max(l.Grace.Milliseconds(), 1)}
}

// writeGrace deletes a predecessor's record, and stores ours. The first contender
// calls it before the grant, so that the lock is never held without the record.
func (l *Lock) writeGrace(ctx context.Context, c *contender, old grace) (err error) {
	if l.Grace == 0 && !old.exists {
		return nil
	}
	path, steps := l.Path+graceSuffix, c.guards()
	if old.exists {
		steps = append(steps, zk.OpDelete(path, zk.AnyVersion))
	}
	if l.Grace == 0 {
		_, err = c.s.Txn(ctx, steps...)
	} else {
		create := zk.OpCreate(path, l.graceOf(c).encode(), zk.Persistent|zk.Parents)
		ttl := min(l.Grace, longestTTL) + 2*c.s.Timeout() + graceMargin
		_, _, err = txnExpiring(ctx, c.s, append(steps, create), len(steps), ttl)
	}
	if errors.Is(err, zk.ErrGuard) {
		return ErrBroken
	}
	return err
}

// renewGrace keeps the record of r from expiring, until r ends.
func (l *Lock) renewGrace(r *grant) {
	renewal := zk.OpSet(l.Path+graceSuffix, l.graceOf(&r.contender).encode(), zk.AnyVersion)
	for wait.Sleep(r.ctx, graceMargin/3) {
		_, err := r.s.Unguarded().Txn(r.ctx, r.guard(), renewal)
		if noNode(err) {
			err = l.writeGrace(r.ctx, &r.contender, grace{})
		}
		if err != nil && r.lost() == nil {
			r.s.Logger().Warn("the record of a lock's grace was not renewed", "path", l.Path, "err", err)
		}
	}
}

// clearGraceOps returns the operations that delete our grace record on release.
func (l *Lock) clearGraceOps() []zk.Op {
	if l.Grace <= 0 {
		return nil
	}
	return []zk.Op{zk.OpDelete(l.Path+graceSuffix, zk.AnyVersion)}
}
