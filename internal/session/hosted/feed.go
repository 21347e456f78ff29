// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"context"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// These constants are measured in periods of Config.Heartbeat.
const (
	// StaleBeats is how many heartbeat periods a member may go without
	// confirming that it is up to date before it is reported as stale. An
	// election takes less time than that.
	StaleBeats = 3

	// progressBeats is how many heartbeat periods a feed reader waits before it
	// gets an empty page that only tells it that its cursor has advanced.
	progressBeats = 5
)

// Stale implements session.Backend.
func (s *Session) Stale() bool { return s.m.Ensemble.Reads.Age() > StaleBeats*s.m.cfg.Heartbeat }

// Changes implements session.Backend.
func (s *Session) Changes(ctx context.Context, at session.Target, q feed.Query) (feed.Page, error) {
	ring, beat := s.m.Feed, s.m.cfg.Heartbeat
	if ring == nil {
		return feed.Page{}, at.Reject(state.ErrUnimplemented, "the member keeps no feed (Config.FeedBytes)")
	}
	if err := s.m.Await(ctx, Loaded, at.Op, at.Path); err != nil {
		return feed.Page{}, err
	}
	s.m.Replica.countRead()
	for asked, began := q.After, time.Now(); ; {
		// If the reader already knows that the feed is stale, don't delay its
		// changes by asking the leader again.
		stale := s.Stale() && (q.Stale || !s.m.Ensemble.Reads.Fresh(ctx, StaleBeats*beat))
		ours, err := s.checkCursor(ctx, at, q.After, stale)
		if err != nil {
			return feed.Page{}, err
		}
		p, code := feed.Page{Through: q.After}, state.Code(0)
		if ours {
			p, code = ring.Read(at.Full, q, s.Identities())
		}
		if code != 0 {
			return feed.Page{}, at.Reject(code,
				"the member no longer has all changes after zxid "+asked.String()+" (Config.FeedBytes)")
		}
		p.Stale = stale
		moved := p.Through > asked && time.Since(began) >= progressBeats*beat
		if !q.Wait || len(p.Changes) > 0 || stale != q.Stale || moved {
			return p, nil
		}
		if next := s.awaitChange(ctx, at.Full, p.Through); ours {
			q.After = next
		}
		if err := s.Check(ctx, at.Op, at.Path); err != nil {
			return feed.Page{}, err
		}
	}
}

// checkCursor verifies that a feed's cursor is a zxid of this ensemble's
// history. It fails with ErrCompacted if the cursor comes from another history,
// for example from a write that was lost in a rollback, or if the cursor is too
// old to check. The feed could otherwise skip changes silently.
//
// It returns false and no error if this member cannot tell yet, because it has
// not caught up with the cursor.
func (s *Session) checkCursor(ctx context.Context, at session.Target, cursor state.Zxid, stale bool) (bool, error) {
	if cursor > s.LastZxid() {
		if stale {
			return false, nil
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.m.cfg.Heartbeat)
		defer cancel()
	}
	err := s.m.CheckZxid(ctx, at.Op, cursor)
	if zkerr.Is(err, state.ErrOtherHistory) {
		return false, &zkerr.Error{Op: at.Op, Path: at.Path, Code: state.ErrCompacted, Err: state.NotOurs(cursor)}
	}
	var forgotten bool
	s.m.Replica.ReadAny(func(t *state.State) { forgotten = t.Forgotten(cursor) })
	if forgotten {
		return false, at.Reject(state.ErrCompacted, "zxid "+cursor.String()+" is too many leaders ago")
	}
	return err == nil, nil
}

// awaitChange waits at most one heartbeat period for a change at or below the
// path full. It returns the cursor, advanced past the requests that changed
// nothing in that subtree.
func (s *Session) awaitChange(ctx context.Context, full string, cursor state.Zxid) state.Zxid {
	ring := s.m.Feed
	w := ring.Wait(full, cursor)
	if w == nil {
		return cursor
	}
	t := time.NewTimer(s.m.cfg.Heartbeat)
	defer t.Stop()
	select {
	case <-w.Woken():
	case <-t.C:
	case <-ctx.Done():
	case <-s.Done():
	}
	return max(cursor, ring.Leave(w))
}
