// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/clock"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// timedGrant is the state of an acquired TimedLease. Unlike other grants, it
// ends at a fixed time instead of with the session.
type timedGrant struct {
	held    *Held
	timer   *clock.Alarm
	covered time.Duration // the value of For that the znode's TTL was chosen for; 0 if there is no TTL

	mu  sync.Mutex  // guards the fields below
	end time.Time   // when the lease ends, in the ensemble's time
	s   *zk.Session // the session that last wrote the end time
	at  zk.Zxid     // the zxid of that write
}

// newTimedGrant returns the grant for a lease znode that has just been written.
// It waits until the grant's watch has read the znode once. If the session ends
// before that read, it returns an error, because restoring a backup may have
// undone the write.
func (t *TimedLease) newTimedGrant(
	caller context.Context, c contend.Contender, at zk.Zxid, end time.Time, left time.Duration,
) (*timedGrant, error) {
	began := time.Now()
	ctx, cancel := context.WithCancelCause(context.Background())
	timer := clock.NewAlarm(c.Session, left, func() { cancel(context.DeadlineExceeded) })
	g := &timedGrant{timer: timer, end: end, s: c.Session, at: at}
	stale := func() error {
		g.mu.Lock()
		defer g.mu.Unlock()
		if c.Session.Now().Before(g.end) {
			return nil
		}
		return context.DeadlineExceeded
	}
	free := func() {
		timer.Stop()
		cancel(context.Canceled)
	}
	r := contend.CustomGrant(c, contend.Terms{Context: ctx, Free: free, Lease: context.Background(), Stale: stale})
	r.SetRelease(func() error { // no session owns the znode, so any session may delete it
		return call.WriteDetached(t.Session, "release", c.Path, func(ctx context.Context, s *zk.Session) error {
			// Leave an expired lease alone, because kazoo may already have
			// written the next holder into the same znode.
			if over := stale() != nil; over {
				return nil
			}
			return removeLease(ctx, &contend.Contender{Session: s, Path: c.Path, Token: c.Token})
		})
	})
	g.held = newHeld(r)
	r.Begin()
	started := make(chan error, 1)
	go g.watch(t.Session, t.Holder, cancel, started)
	var err error
	select {
	case err = <-started:
	case <-caller.Done():
		err = wait.Cause(caller)
	}
	if err == nil {
		if time.Since(began) >= left {
			cancel(context.DeadlineExceeded) // the timer may not have fired yet
		}
		return g, nil
	}
	r.Free() // this releases the lease in the background
	return nil, fault.Uncertain("try lease", c.Path, err)
}

// removeLease deletes a lease's znode, together with its leaseExtension.
func removeLease(ctx context.Context, c *contend.Contender) error {
	if err := c.Remove(ctx); !errors.Is(err, zk.ErrNotEmpty) {
		return err
	}
	extension := zk.OpDelete(zkpath.Join(c.Path, leaseExtension), zk.AnyVersion)
	_, err := c.Session.Txn(ctx, c.Guard(), extension, zk.OpDelete(c.Path, zk.AnyVersion))
	if fault.NoNode(err) || cas.IsConflict(err) { // one of the two znodes was deleted in the meantime
		return c.Remove(ctx)
	}
	return err
}

// watch monitors the lease's znode, and ends the grant if another client
// deletes or replaces the znode, or writes another holder's name into it. It
// also ends the grant if it cannot tell whether the lease is still held: when
// an ACL hides the znode, or when the znode has changed and no session is left
// to read it with.
//
// watch sends nil to started after its first successful read, or else the error
// that prevented that read.
func (g *timedGrant) watch(src zk.SessionSource, holder string, lose context.CancelCauseFunc, started chan<- error) {
	ctx, c, unread := g.held.core.Grant.Context(), g.held.core.Grant.Contender, false
	err := call.EachSession(ctx, src, "timed lease", c.Path, func(s *zk.Session) error {
		for {
			data, st, changed, err := s.GetW(ctx, c.Path)
			if fault.NoNode(err) || err == nil && zk.Token(st.Czxid) != c.Token {
				lose(zk.ErrNoNode)
				return nil
			}
			if err != nil {
				return err
			}
			unread = false
			select {
			case started <- nil:
			default: // only the first read is reported
			}
			var now leaseRecord
			if json.Unmarshal(data, &now) != nil || now.Holder != holder {
				lose(ErrMismatch)
				return nil
			}
			end, err := time.Parse(leaseTime, now.End)
			if err != nil {
				lose(ErrMismatch)
				return nil
			}
			g.shorten(s, st.Mzxid, end)
			switch ev := <-changed; ev.Type { // the channel is closed when ctx is done, so this cannot hang
			case zk.EventDeleted:
				lose(zk.ErrNoNode)
				return nil
			case zk.EventChanged:
				unread = true
			}
		}
	})
	select {
	case started <- err:
	default:
	}
	if unread && fault.SessionOver(err) || fault.NoAuth(err) {
		lose(err)
	}
}

// extend moves the end of the grant after session s has written a renewal at
// the given zxid. It reports false if the grant has already ended.
func (g *timedGrant) extend(s *zk.Session, at zk.Zxid, end time.Time, left time.Duration) bool {
	if g.held.Err() != nil {
		g.held.core.Grant.Free()
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if left <= 0 || !g.timer.Reset(left) {
		g.held.core.Grant.Free()
		return false
	}
	g.end, g.s, g.at = end, s, at
	return true
}

// shorten is called when session s has read the lease's end time from the
// znode. If that time is earlier than the grant's current end, shorten moves
// the grant's end to it. It does nothing if the data that was read is older
// than the last renewal.
//
// To tell whether a read is older than the last renewal, shorten compares their
// zxids, but only if both used the same session. A read on another session is
// never ignored, because a backup may have been restored in between. A restore
// brings back older zxids, and also ends the session that made the renewal.
func (g *timedGrant) shorten(s *zk.Session, at zk.Zxid, end time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if end.Before(g.end) && (s != g.s || at > g.at) && g.timer.Stop() {
		g.end = end
		g.timer.Reset(max(end.Sub(s.Now()), 0))
	}
}
