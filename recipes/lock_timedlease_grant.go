// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// timedGrant is a grant that ends by the clock.
type timedGrant struct {
	held    *Held
	timer   *alarm
	covered time.Duration // the For that its znode's time to live is made for; 0 if it has none

	mu  sync.Mutex  // guards the fields below
	end time.Time   // the ensemble's time
	s   *zk.Session // the session that last wrote end
	at  zk.Zxid     // the zxid of that write
}

// newTimedGrant returns the grant for a lease znode that was just written. It
// first waits until its watch has seen the znode: if the session ends before
// that, a restore may have undone the write.
func (t *TimedLease) newTimedGrant(
	caller context.Context, c contender, at zk.Zxid, end time.Time, left time.Duration,
) (*timedGrant, error) {
	began := time.Now()
	ctx, cancel := context.WithCancelCause(context.Background())
	g := &timedGrant{timer: newAlarm(c.s, left, func() { cancel(context.DeadlineExceeded) }), end: end, s: c.s, at: at}
	r := &grant{contender: c, fence: c.token, lease: context.Background(), ctx: ctx, gone: make(chan struct{}), refs: 1}
	r.free = func() {
		g.timer.stop()
		cancel(context.Canceled)
	}
	r.stale = func() error {
		g.mu.Lock()
		defer g.mu.Unlock()
		if c.s.Now().Before(g.end) {
			return nil
		}
		return context.DeadlineExceeded
	}
	r.release = func() error { // no session owns the znode, so any may delete it
		return writeDetached(t.Session, "release", c.path, func(ctx context.Context, s *zk.Session) error {
			if over := r.stale() != nil; over { // kazoo may have written the next holder into this znode
				return nil
			}
			return removeLease(ctx, &contender{s: s, path: c.path, token: c.token})
		})
	}
	g.held = &Held{grant: r}
	context.AfterFunc(ctx, r.cleanUp)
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
	r.free() // this releases the lease in the background
	return nil, uncertain(c.path, err)
}

// removeLease deletes a lease's znode, together with its leaseExtension.
func removeLease(ctx context.Context, c *contender) error {
	if err := c.remove(ctx); !errors.Is(err, zk.ErrNotEmpty) {
		return err
	}
	extension := zk.OpDelete(zkpath.Join(c.path, leaseExtension), zk.AnyVersion)
	_, err := c.s.Txn(ctx, c.guard(), extension, zk.OpDelete(c.path, zk.AnyVersion))
	if noNode(err) || isConflict(err) { // one of them has gone meanwhile
		return c.remove(ctx)
	}
	return err
}

// uncertain returns the error of a Try that has written the lease, but cannot
// tell who holds it now.
func uncertain(path string, err error) error {
	code := zk.ErrUnavailable
	errors.As(err, &code)
	return &zk.Error{Op: "try lease", Path: path, Code: code, MaybeApplied: true, Err: err}
}

// watch ends the grant if another client deletes or replaces its znode, or
// writes another holder into it. If the last session ends before a change could
// be read, or an ACL hides it, the grant ends too. watch sends nil to started after
// its first read, or the error that prevented it.
func (g *timedGrant) watch(src zk.SessionSource, holder string, lose context.CancelCauseFunc, started chan<- error) {
	ctx, c, unread := g.held.grant.ctx, g.held.grant.contender, false
	err := eachSession(ctx, src, "timed lease", c.path, func(s *zk.Session) error {
		for {
			data, st, changed, err := s.GetW(ctx, c.path)
			if noNode(err) || err == nil && zk.Token(st.Czxid) != c.token {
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
			switch ev := <-changed; ev.Type { // the channel is closed when ctx ends, so this cannot hang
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
	if unread && sessionOver(err) || noAuth(err) {
		lose(err)
	}
}

// extend moves the end of the grant to what s has written. It reports false if
// the grant has already ended.
func (g *timedGrant) extend(s *zk.Session, at zk.Zxid, end time.Time, left time.Duration) bool {
	if g.held.Err() != nil {
		g.held.grant.free()
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if left <= 0 || !g.timer.reset(left) {
		g.held.grant.free()
		return false
	}
	g.end, g.s, g.at = end, s, at
	return true
}

// shorten cuts the end of the grant down to the one that s has read, unless
// that read predates the last renewal. Zxids are compared only within one
// session, because a restored backup has older ones and ends the session that
// renewed.
func (g *timedGrant) shorten(s *zk.Session, at zk.Zxid, end time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if end.Before(g.end) && (s != g.s || at > g.at) && g.timer.stop() {
		g.end = end
		g.timer.reset(max(end.Sub(s.Now()), 0))
	}
}
