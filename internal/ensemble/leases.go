// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/lease"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// maxHeartbeat is how many sessions one call renews. Each takes up to ten bytes,
// and members refuse a call of more than 4 MiB.
const maxHeartbeat = 400_000

// maxReopens bounds how often Begin replaces a session that has expired. A member
// may be so slow that each one does.
const maxReopens = 3

// Leases carries the heartbeats of sessions to the leader. On the leader it ends
// the sessions and znodes whose time is over.
//
// Invariant: the leader acknowledges a heartbeat only after a quorum has confirmed
// its leadership anew. So a deposed leader extends no lease (D28).
//
// Invariant: a member renews leases only while it applies what is committed. Otherwise
// its sessions would keep locks that they never learn of (D61).
type Leases struct {
	node   *node
	peers  *peers
	roles  *RoleTracker
	reads  *ReadIndex
	writes *Writer
	health *health
	stats  *Counters

	legacyTerm atomic.Uint64 // the last term whose leader did not know kindRenewInTerm
}

// Withheld returns why this member grants and renews no lease, or nil: it has met
// a larger ensemble, which may grant the same locks (D26).
func (s *Leases) Withheld() error {
	if why := s.health.splitBrainReason(); why != "" {
		return fmt.Errorf("%w: %s", state.ErrClusterMismatch, why)
	}
	return nil
}

// shortLag is a lag that no session minds.
const shortLag = time.Second

// Lag returns for how long this member has left a committed write unapplied, or
// 0 if that is short. It first asks the leader, which may excuse the lag while
// the ensemble cannot commit: see due. The lag of this member's own writes counts too.
func (s *Leases) Lag(ctx context.Context) time.Duration {
	if s.node.lag() < shortLag {
		return s.writes.lag()
	}
	ctx, cancel := s.node.load.WithTimeout(ctx, roundTimeout)
	defer cancel()
	s.send(ctx, nil) // if this heartbeat fails, the lag is reported as it is
	return max(s.node.lag(), s.writes.lag())
}

// CaughtUp reports whether this member has applied all writes that leaders have named.
func (s *Leases) CaughtUp() bool { return s.node.lag() == 0 }

// AwaitCaughtUp reports whether this member applies the writes named so far within MaxLag.
func (s *Leases) AwaitCaughtUp() bool {
	ctx, cancel := s.node.load.WithTimeout(s.node.life.ctx, MaxLag)
	defer cancel()
	return s.node.awaitBacklog(ctx) == nil
}

// Hung reports whether a stalled disk keeps this member from applying a committed write.
func (s *Leases) Hung() bool { return !s.CaughtUp() && s.health.diskStalled() }

// Begin submits a request that opens or attaches a session, and returns the time
// from which its first lease counts. It waits while no lease may begin.
//
// A member that is far behind, as one is that waits for a snapshot, may learn of its
// new session only after that has expired. Begin then opens another.
func (s *Leases) Begin(ctx context.Context, op string, q *state.Request) (state.Outcome, time.Time, error) {
	third := time.Duration(q.Timeout) * time.Millisecond / 3
	for reopened := 0; ; reopened++ {
		out, sent, err := s.submit(ctx, op, q)
		if err != nil || time.Since(sent) <= third {
			return out, sent, err
		}
		opens, id := q.Kind == state.ReqOpen, q.Session
		if opens {
			id = out.ID
		}
		sent, expired := s.tryRenew(id, third, sent)
		if !expired || !opens || reopened == maxReopens {
			return out, sent, nil
		}
	}
}

// submit is one attempt of Begin. It returns when it sent the request.
func (s *Leases) submit(ctx context.Context, op string, q *state.Request) (state.Outcome, time.Time, error) {
	opens := q.Kind == state.ReqOpen
	for {
		if err := s.awaitBegin(ctx, op, opens); err != nil {
			return state.Outcome{}, time.Time{}, err
		}
		sent := s.node.now()
		out, err := s.writes.Request(ctx, op, q)
		// The applied write proves that this member was current. So a new
		// session can read with Fresh, even if no barrier has succeeded yet.
		if err == nil {
			s.reads.recordCurrentAt(sent)
		}
		draining, now := false, s.node.machine.Now()
		s.node.machine.Read(func(st *state.State) { draining = st.Draining(now) != "" })
		switch {
		case opens && out.Code == state.ErrUnavailable: // a restore came first, so the loop waits for it
		case opens && err == nil && draining:
			// A restore is ending all sessions, and may have missed this one.
			// So it is closed, and the loop opens another.
			s.writes.post(&state.Request{Kind: state.ReqClose, Session: out.ID, AttachZxid: out.Zxid})
		default:
			return out, sent.mono, err
		}
	}
}

// CheckOpen returns why Begin would wait before it opens a session, or nil.
func (s *Leases) CheckOpen() (why error) {
	now := s.node.machine.Now()
	s.node.machine.Read(func(st *state.State) { why = s.obstacle(st, now, true) })
	return why
}

// ExplainWait is the error of a call whose context was canceled while it waited
// for a session that another call is opening.
func (s *Leases) ExplainWait(ctx context.Context) error {
	if why := s.CheckOpen(); why != nil {
		return fmt.Errorf("%w; %w", s.roles.explainWait(ctx), why)
	}
	return s.roles.explainWait(ctx)
}

// obstacle returns why no lease may begin. A restore holds up only new sessions.
func (s *Leases) obstacle(st *state.State, now int64, opens bool) error {
	if opens && (st.Lapsing() > 0 || st.Draining(now) != "") {
		return errRestoring
	}
	return s.Withheld()
}

// awaitBegin waits until a lease may begin.
func (s *Leases) awaitBegin(ctx context.Context, op string, opens bool) error {
	n := s.node
	for {
		var why error
		now := n.machine.Now()
		// The wait is short, because Withheld can change without a change of the state.
		round, cancel := context.WithTimeout(ctx, lease.Tick)
		n.await(round, func(st *state.State) bool {
			why = s.obstacle(st, now, opens)
			return why == nil
		})
		cancel()
		switch {
		case why == nil:
			return nil
		case n.life.ctx.Err() != nil:
			return &zkerr.Error{Op: op, Code: state.ErrClosed, Err: n.life.Failure()}
		case ctx.Err() != nil:
			err := fmt.Errorf("%w; %w", s.roles.explainWait(ctx), why)
			return &zkerr.Error{Op: op, Code: state.ErrUnavailable, Err: err}
		}
	}
}

// Release tells the ensemble that the lease that began at attachZxid has ended.
// It does not wait. If the request is lost, the leader lets the lease run out.
func (s *Leases) Release(id state.SessionID, attachZxid state.Zxid) {
	q := &state.Request{Kind: state.ReqRelease, Session: id, AttachZxid: attachZxid}
	c := NewCall(state.AppendRequest(nil, q))
	c.After = func(out state.Outcome, _ error) { s.node.cfg.Hooks.Swept(q, c.Gone, out) }
	// Enqueue runs on another goroutine, because the caller may hold the state's lock.
	s.node.life.Spawn(func() { s.writes.Enqueue(s.node.life.ctx, c, true) })
}

// Heartbeat asks the leader to renew sessions, and returns those that it rejects.
// It gives up after interval, when the next heartbeat is due. On busy hosts it waits for a
// late response, because another attempt would be no quicker.
func (s *Leases) Heartbeat(ids []state.SessionID, interval time.Duration) (rejected []state.SessionID, err error) {
	ctx, cancel := s.node.load.WithTimeout(s.node.life.ctx, max(interval, 50*time.Millisecond))
	defer cancel()
	for ; len(ids) > maxHeartbeat; ids = ids[maxHeartbeat:] {
		some, err := s.send(ctx, ids[:maxHeartbeat:maxHeartbeat])
		if err != nil {
			return nil, err
		}
		rejected = append(rejected, some...)
	}
	some, err := s.send(ctx, ids)
	return append(rejected, some...), err
}

// tryRenew renews one session within limit, and returns when it sent the heartbeat.
// If that fails it returns last, and whether the leader has rejected the session.
func (s *Leases) tryRenew(id state.SessionID, limit time.Duration, last time.Time) (_ time.Time, expired bool) {
	for began := time.Now(); time.Since(began) < limit; {
		sent := time.Now()
		rejected, err := s.Heartbeat([]state.SessionID{id}, limit)
		switch {
		case err == nil && len(rejected) == 0:
			return sent, false
		case err == nil || !wait.Sleep(s.node.life.ctx, retryEvery): // a new leader may not respond yet
			return last, err == nil
		}
	}
	return last, false
}

// Renew renews one session, and tries until a leader responds or ctx is canceled.
// The session then lives for its timeout from the time returned.
func (s *Leases) Renew(ctx context.Context, id state.SessionID) (time.Time, error) {
	life := s.node.life.ctx
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(life, cancel)()
	for attempt := 0; ; attempt++ {
		sent := time.Now()
		round, stop := s.node.load.WithTimeout(ctx, roundTimeout)
		rejected, err := s.send(round, []state.SessionID{id})
		stop()
		switch {
		case err == nil && len(rejected) > 0:
			return time.Time{}, state.ErrSessionExpired
		case err == nil:
			return sent, nil
		case wait.Sleep(ctx, wait.Backoff(attempt)):
		case life.Err() != nil:
			return time.Time{}, state.ErrClosed
		default:
			return time.Time{}, state.ErrUnavailable
		}
	}
}

func (s *Leases) send(ctx context.Context, ids []state.SessionID) (rejected []state.SessionID, err error) {
	if err := s.Withheld(); err != nil {
		return nil, err
	}
	call := s.peers.callLeader
	if id := s.peers.nextLeader(); id != "" {
		call = func(ctx context.Context, kind byte, body []byte) (codec.Reader, error) {
			return s.peers.call(ctx, id, kind, body)
		}
	} else if l := s.node.leadership.Load(); l != nil {
		// A leader has no backlog. A recovery may have lost the writes that an
		// earlier leader told it of.
		s.node.owe(0)
		return s.acknowledge(ctx, l, ids, witness{})
	}
	err = s.roles.whileSameLeader(ctx, func(ctx context.Context) error {
		r, err := s.callRenew(ctx, call, appendSessionIDs(nil, ids))
		if err != nil {
			return err
		}
		answer := readRenewal(&r)
		rejected = answer.rejected
		s.node.owe(answer.due)
		return r.Done()
	})
	return rejected, err
}

// callRenew makes the newest call that the leader knows.
func (s *Leases) callRenew(
	ctx context.Context, call func(context.Context, byte, []byte) (codec.Reader, error), ids []byte,
) (codec.Reader, error) {
	if term := s.node.store.Term(); term != s.legacyTerm.Load() {
		r, err := call(ctx, kindRenewInTerm, codec.AppendUvarint(ids, term))
		if state.CodeOf(err) != state.ErrUnimplemented {
			return r, err
		}
		s.legacyTerm.Store(term) // the leader is of a release up to 19b5a3e6
	}
	r, err := call(ctx, kindRenew, ids)
	if state.CodeOf(err) == state.ErrUnimplemented { // the leader is of a release up to 2026-12-28
		return call(ctx, kindHeartbeat, ids)
	}
	return r, err
}

func (s *Leases) handleHeartbeat(ctx context.Context, from raftnet.Identity, kind byte, r *codec.Reader) []byte {
	ids, l, w := readSessionIDs(r), s.node.leadership.Load(), witness{Identity: from}
	if kind == kindRenewInTerm {
		w.term = r.Uvarint()
	}
	switch {
	case r.Done() != nil:
		return response(state.ErrMarshalling, nil)
	case l == nil:
		return response(errNotLeader, nil)
	}
	if err := s.Withheld(); err != nil { // the sender may not know yet, or be of an earlier release
		return response(err, nil)
	}
	rejected, err := s.acknowledge(ctx, l, ids, w)
	if kind == kindHeartbeat {
		return response(err, appendSessionIDs(nil, rejected))
	}
	return response(err, appendRenewal(nil, renewal{rejected, s.due(l)}))
}

// due returns the zxid up to which members have to apply. It leaves out the last writes
// while the ensemble cannot commit. When all disks stall, one does so first, and its
// member then lacks those writes, but holds up nobody.
func (s *Leases) due(l *leadership) state.Zxid {
	if l.commitLag() >= shortLag/2 {
		return l.overtaken.load()
	}
	return s.node.zxid()
}

// acknowledge is the leader's side of a heartbeat.
func (s *Leases) acknowledge(
	ctx context.Context, l *leadership, ids []state.SessionID, from witness,
) ([]state.SessionID, error) {
	if err := l.awaitEpoch(ctx); err != nil {
		return nil, err
	}
	received := time.Now()
	renew := func(st *state.State) { ids = l.leases.Renew(st, ids, received) }
	s.node.machine.Read(renew)
	_, err := s.reads.confirmFor(ctx, l, from)
	if err == nil && len(ids) > 0 {
		// The rejected sessions get a second try, because the sender may have
		// applied a new session before the leader did.
		s.node.machine.Read(renew)
	}
	return ids, err
}

// expire ticks until the leadership ends. It begins when the epoch is applied, so
// every session gets a full timeout from a new leader (SS-11). It cannot sleep
// until the next deadline, because it has to notice a pause of its own.
func (s *Leases) expire(l *leadership) {
	last := time.Now()
	s.node.machine.Read(func(st *state.State) { l.leases.Grant(st, last) })
	s.node.life.run(func() { s.reapWhileLeading(l) })
	for wait.Tick(l.ctx, lease.Tick) {
		now := time.Now()
		l.commitLag() // this times an entry from the first call that sees it, and due needs that time
		l.overtaken.advance(s.node.zxid(), now)
		s.expireSessions(l, last, now)
		last = now
	}
}

// expireSessions runs one tick. last is the time of the tick before.
func (s *Leases) expireSessions(l *leadership, last, now time.Time) {
	var expired []state.Request
	read := s.node.machine.Read // one pass at a time, so that the applier gets the lock in between
	read(func(st *state.State) { l.leases.Grant(st, now) })
	read(func(st *state.State) { l.leases.ExtendAfterStall(st, last, now, s.node.cfg.Margin) })
	read(func(st *state.State) { expired = l.leases.Expired(st, now, l.term) })
	for _, q := range expired {
		s.propose(l, q, &s.stats.Expired)
	}
}

// propose enqueues an expiry, and counts its success. If the queue is full, a
// later tick tries again.
func (s *Leases) propose(l *leadership, q state.Request, count *atomic.Int64) {
	c := NewCall(state.AppendRequest(nil, &q))
	c.After = func(out state.Outcome, err error) {
		if err != nil || out.Code != 0 {
			return
		}
		count.Add(1)
		s.node.cfg.Hooks.Swept(&q, c.Gone, out)
	}
	s.writes.Enqueue(l.ctx, c, false)
}

// renewal is the response to kindRenew. That to kindHeartbeat ends before due.
type renewal struct {
	rejected []state.SessionID
	due      state.Zxid
}

func appendRenewal(b []byte, a renewal) []byte {
	return codec.AppendVarint(appendSessionIDs(b, a.rejected), int64(a.due))
}

func readRenewal(r *codec.Reader) renewal {
	a := renewal{rejected: readSessionIDs(r)}
	if r.Len() > 0 {
		a.due = state.Zxid(r.Varint())
	}
	return a
}

// appendSessionIDs encodes the differences between ids, which are small if the
// list is sorted.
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
