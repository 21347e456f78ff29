// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/clock"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// grace is the grace record, which lets the next holder of a lock tell a crash
// from a release. A holder that has set Lock.Grace stores the record as JSON in
// the znode PATH-grace, and deletes it when it releases the lock. If the next
// contender still finds the record, the holder must have vanished without
// releasing, so the contender waits out the grace period.
//
// The record is a sibling of the lock's znode rather than a child. The lock's
// znode is a container, which is meant to be deleted once it has no contenders,
// whereas the record must survive the holder's crash.
type grace struct {
	Holder zk.Token `json:"holder"`
	Millis int64    `json:"millis"` // length of the grace period, counted from when the holder is seen to be gone
	// Until is the end of the grace period, in Unix milliseconds of the
	// ensemble's time. It is zero while the lock is held. If the holder
	// disappears without releasing the lock, the first contender that notices
	// sets Until.
	Until int64 `json:"until,omitempty"`

	exists  bool  // the znode exists, even if its data is not a valid record
	version int32 // the znode's version
	fresh   bool  // Until was computed locally, and has not been stored yet
}

const (
	graceSuffix = layout.GraceSuffix

	// graceMargin is extra time in the TTL of the grace record, on top of the
	// grace period. A TTL counts from the znode's last write. To keep the
	// record from expiring, a live holder therefore rewrites it at intervals of
	// a third of graceMargin.
	graceMargin = time.Hour
)

// readGrace reads the grace record that the previous holder left behind, if
// any. The caller must be first in the wait queue, which means that the
// previous holder is gone. If the record has no end time yet, readGrace starts
// the grace period now.
//
// Pass the result of the previous call to readGrace as the seen argument. If
// that call computed when the grace period ends, readGrace keeps that end time,
// so that reading the record again does not restart the grace period.
func readGrace(ctx context.Context, s *zk.Session, path string, seen grace) (grace, error) {
	data, st, err := s.GetString(ctx, path+graceSuffix)
	if fault.NoNode(err) {
		return grace{}, nil
	}
	if err != nil {
		return grace{}, err
	}
	var g grace
	if json.Unmarshal([]byte(data), &g) != nil || g.Holder == 0 || g.Millis <= 0 {
		g = grace{} // not a valid record
	}
	g.exists, g.version = true, st.Version
	// The latest possible end is g.Millis from now, which is when a grace
	// period that starts now would end. A later end in the record must have
	// been stored before the ensemble's time was set back, so replace it.
	latest := clock.CeilMillis(clock.DelayStart(s).Add(time.Duration(g.Millis) * time.Millisecond))
	g.fresh = g.Holder != 0 && (g.Until == 0 || g.Until > latest)
	if g.fresh {
		g.Until = latest
		if seen.Holder == g.Holder {
			g.Until = min(seen.Until, latest)
		}
	}
	return g, nil
}

// remaining returns how much of the grace period is left.
func (g grace) remaining(s *zk.Session) time.Duration {
	if g.Holder == 0 {
		return 0
	}
	return time.UnixMilli(g.Until).Sub(s.Now())
}

// deadlineOps returns the operations that store the end of the grace period in
// the record, so that the period does not restart for the next contender. It
// returns nil if there is no new end time to store.
func (g grace) deadlineOps(path string) []zk.Op {
	if !g.fresh {
		return nil
	}
	return []zk.Op{zk.OpSet(path+graceSuffix, g.encode(), g.version)}
}

// start stores the end of the grace period, unless it is stored already, and
// returns how much of the period is left. c is first in the wait queue of path.
func (g grace) start(ctx context.Context, c *contend.Contender, path string) time.Duration {
	if steps := g.deadlineOps(path); steps != nil {
		// If this write fails, the only effect is that the next contender waits
		// longer.
		c.Session.Txn(ctx, append(steps, c.Guard())...)
	}
	return g.remaining(c.Session)
}

func (g grace) encode() []byte {
	data, _ := json.Marshal(g) // a struct of numbers always encodes
	return data
}

func (l *Lock) graceOf(c *contend.Contender) grace {
	return grace{Holder: c.Token, Millis: max(l.Grace.Milliseconds(), 1)}
}

// writeGrace deletes the previous holder's grace record, if there is one, and
// stores a record for c if l.Grace is set. The first contender calls it before
// taking the lock, so that a lock with a grace period is never held without its
// record.
func (l *Lock) writeGrace(ctx context.Context, c *contend.Contender, old grace) (err error) {
	if l.Grace == 0 && !old.exists {
		return nil
	}
	path, steps := l.Path+graceSuffix, c.Guards()
	if old.exists {
		steps = append(steps, zk.OpDelete(path, zk.AnyVersion))
	}
	if l.Grace == 0 {
		_, err = c.Session.Txn(ctx, steps...)
	} else {
		create := zk.OpCreate(path, l.graceOf(c).encode(), zk.Persistent|zk.Parents)
		ttl := min(l.Grace, clock.LongestTTL) + 2*c.Session.Timeout() + graceMargin
		_, _, err = clock.TxnExpiring(ctx, c.Session, append(steps, create), len(steps), ttl)
	}
	if errors.Is(err, zk.ErrGuard) {
		return ErrBroken
	}
	return err
}

// renewGrace periodically rewrites the grace record of grant r, so that the
// record's TTL does not expire while the lock is held. It returns when r ends.
func (l *Lock) renewGrace(r *contend.Grant) {
	renewal := zk.OpSet(l.Path+graceSuffix, l.graceOf(&r.Contender).encode(), zk.AnyVersion)
	for wait.Sleep(r.Context(), graceMargin/3) {
		_, err := r.Session.Unguarded().Txn(r.Context(), r.Guard(), renewal)
		if fault.NoNode(err) {
			err = l.writeGrace(r.Context(), &r.Contender, grace{})
		}
		if err != nil && r.Err() == nil {
			r.Session.Logger().Warn("the record of a lock's grace was not renewed", "path", l.Path, "err", err)
		}
	}
}

// clearGraceOps returns the operations that delete this holder's grace record
// when it releases the lock.
func (l *Lock) clearGraceOps() []zk.Op {
	if l.Grace <= 0 {
		return nil
	}
	return []zk.Op{zk.OpDelete(l.Path+graceSuffix, zk.AnyVersion)}
}
