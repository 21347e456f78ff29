// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
)

const (
	// expiryTick is how often the leader looks for sessions that fell silent: a session expires between its timeout
	// and one tick later (SS-7).
	expiryTick = 250 * time.Millisecond

	// reapBatch is how many znodes are reaped in one tick, 4,000 a second at most (DM-83).
	reapBatch = 1000

	// expiryBatch bounds how many expiries one tick proposes: mass expiry is spread over frames.
	expiryBatch = 2048
)

// expire is the leader's clockwork. It runs after the epoch is open, so every session, of whatever age, gets a full
// timeout from here (SS-11).
func (l *leadership) expire() {
	tick := time.NewTicker(expiryTick)
	last := time.Now()
	l.grant(last)
	nextReap := last.Add(l.cfg.ReapInterval)
	after := ""
	for {
		select {
		case <-tick.C:
		case <-l.over.Done():
			return
		}
		now := time.Now()
		l.sweep(last, now)
		last = now
		if now.After(nextReap) {
			if after = l.reap(after); after == "" {
				nextReap = now.Add(l.cfg.ReapInterval)
			}
		}
	}
}

// sweep looks for sessions that fell silent, the time before being last.
func (l *leadership) sweep(last, now time.Time) {
	l.grant(now)
	l.excuse(last, now)
	for _, q := range l.silent(now) {
		l.background(q, &l.stats.Expired)
	}
}

// excuse is for a leader that comes late: who did not tick did not hear heartbeats either, and whoever sent them has
// given up by now. If it is later than a lease's margin, its stall does not count, and nobody expires before the next
// heartbeat has had its time: a third of the timeout at most from the one before, and the margin for its way. No deadline
// becomes later than if a heartbeat had come just now.
func (l *leadership) excuse(last, now time.Time) {
	gap := now.Sub(last)
	if gap <= expiryTick {
		return
	}
	l.machine.Read(func(st *state.State) {
		l.mu.Lock()
		defer l.mu.Unlock()
		st.EachSession(func(s *state.Session) bool {
			d := l.attachedLocked(s, now)
			timeout := time.Duration(s.Timeout) * time.Millisecond
			margin := l.cfg.Margin(timeout)
			if gap-expiryTick <= margin {
				return true
			}
			at := d.at.Add(gap)
			if soonest := now.Add(timeout/3 + margin); at.Before(soonest) {
				at = soonest
			}
			if latest := now.Add(timeout); at.After(latest) {
				at = latest
			}
			if at.After(d.at) {
				d.at = at
				l.deadlines[s.ID] = d
			}
			return true
		})
	})
}

// grant gives a deadline to the sessions that have none yet and forgets those that are gone.
func (l *leadership) grant(now time.Time) {
	l.machine.Read(func(st *state.State) {
		l.mu.Lock()
		defer l.mu.Unlock()
		st.EachSession(func(s *state.Session) bool {
			l.attachedLocked(s, now)
			return true
		})
		if len(l.deadlines) > st.Size().Sessions {
			for id := range l.deadlines {
				if st.Session(id) == nil {
					delete(l.deadlines, id)
					delete(l.closing, id)
				}
			}
		}
	})
}

// attachedLocked gives a session that was opened or attached since it was last seen a full timeout. An expiry that was
// proposed under the former attachment is void.
func (l *leadership) attachedLocked(s *state.Session, now time.Time) deadline {
	d, ok := l.deadlines[s.ID]
	if !ok || d.mark != s.Mark {
		if ok {
			delete(l.closing, s.ID)
		}
		d = deadline{now.Add(time.Duration(s.Timeout) * time.Millisecond), s.Mark}
		l.deadlines[s.ID] = d
	}
	return d
}

// silent picks the sessions whose deadline has passed.
func (l *leadership) silent(now time.Time) (list []state.Request) {
	l.machine.Read(func(st *state.State) {
		l.mu.Lock()
		defer l.mu.Unlock()
		st.EachSession(func(s *state.Session) bool {
			if now.After(l.attachedLocked(s, now).at) {
				l.closing[s.ID] = true
				l.deadlines[s.ID] = deadline{now.Add(4 * expiryTick), s.Mark} // try again if it did not come through
				list = append(list, state.Request{Kind: state.ReqExpire, Session: s.ID, Mark: s.Mark, Term: l.term})
			}
			return len(list) < expiryBatch
		})
	})
	return list
}

// background proposes what nobody waits for, and counts it if it is done and count is not nil. If the queue is full it is tried again later.
func (l *leadership) background(q state.Request, count *atomic.Int64) {
	c := NewCall(state.AppendRequest(nil, &q))
	c.After = func(out state.Outcome, err error) {
		if err != nil || out.Code != 0 {
			return
		}
		if count != nil {
			count.Add(1)
		}
		l.cfg.Hooks.Swept(&q, c.Gone, out)
	}
	l.Enqueue(l.over, c, false)
}

// reap proposes to delete some containers and TTL znodes whose time is over, those after a path. It returns where to go on, ""
// at the end.
func (l *leadership) reap(after string) string {
	var line timeline // as of now
	var now int64
	l.clock.tell(func(l *timeline, at int64) { line, now = *l, at })
	var due []state.Overdue
	l.machine.Read(func(st *state.State) {
		due, after = st.Overdues(after, reapBatch, func(mtime int64) int64 { return line.lived(now, mtime) })
	})
	for _, n := range due {
		var count *atomic.Int64
		if n.TTL {
			count = &l.stats.Reaped
		}
		l.background(state.Request{Kind: state.ReqReap, Path: n.Path, Token: n.Token, Term: l.term}, count)
	}
	return after
}

// touch is the leader's half of a heartbeat: it notes who is alive, and returns the sessions that are not
// acknowledged: unknown, killed, or already being expired.
func (l *leadership) vouch(ids []state.SessionID, received time.Time) (refused []state.SessionID) {
	l.machine.Read(func(st *state.State) {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, id := range ids {
			s := st.Session(id)
			if s == nil {
				refused = append(refused, id)
				continue
			}
			have := l.attachedLocked(s, received)
			if s.Killed || l.closing[id] {
				refused = append(refused, id)
				continue
			}
			if at := received.Add(time.Duration(s.Timeout) * time.Millisecond); at.After(have.at) {
				l.deadlines[id] = deadline{at, s.Mark}
			}
		}
	})
	return refused
}

func appendSessionIDs(b []byte, ids []state.SessionID) []byte {
	b = codec.AppendUvarint(b, uint64(len(ids)))
	last := state.SessionID(0)
	for _, id := range ids {
		b = codec.AppendUvarint(b, uint64(id-last))
		last = id
	}
	return b
}

func readSessionIDs(r *codec.Reader) []state.SessionID {
	ids := make([]state.SessionID, 0, r.Count(1))
	last := state.SessionID(0)
	for range cap(ids) {
		last += state.SessionID(r.Uvarint())
		ids = append(ids, last)
	}
	return ids
}
