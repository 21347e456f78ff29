// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// The code in this file is needed only while the ensemble still has a member of
// an earlier release. The data format then stays at a version that this member
// supports (D35), so the features of newer formats are not available.

const (
	// drainEvery is how often restore.drain tells the state that the restore is
	// still in progress.
	drainEvery = 10 * time.Second

	// drainRounds is how many times restore.drain kills all sessions. The
	// second round catches the sessions that were being opened during the
	// first. Repeating until no session is left might never end: if the leader
	// and other members run a release before commit f698658, they may keep
	// opening new sessions.
	drainRounds = 2

	// oldMaxEntries is how many log entries the releases up to 2026-12-28
	// accept in one request.
	oldMaxEntries = 1024
)

// drain kills all sessions before a restore, and waits until they have expired.
// It is needed only if the ensemble's data format is older than 6. From format
// 6 on, the state itself waits for the sessions' leases to end. An ensemble
// with an older format may have members of a release before commit f698658, so
// drain uses only requests that those releases know.
//
// It first sends an empty part of the backup, which tells the members not to
// open new sessions (see state.State.Draining).
func (r *restore) drain(ctx context.Context) error {
	if err := r.send(ctx, state.ReqPart, nil); err != nil {
		return err
	}
	for range drainRounds {
		ids := r.sessions()
		for _, id := range ids {
			kill := NewCall(state.AppendRequest(nil, &state.Request{Kind: state.ReqKill, Session: id}))
			if err := r.writes.Enqueue(ctx, kill, true); err != nil {
				return err
			}
			r.killed++
		}
		if err := r.awaitEnd(ctx, ids); err != nil {
			return err
		}
	}
	if n := len(r.sessions()); n > 0 {
		r.node.log.Warn("members of an earlier release keep opening sessions: the restore does not wait for them",
			"sessions", n)
	}
	return nil
}

func (r *restore) sessions() (ids []state.SessionID) {
	r.node.machine.Read(func(st *state.State) {
		st.EachSession(func(s *state.Session) bool {
			ids = append(ids, s.ID)
			return true
		})
	})
	return ids
}

// awaitEnd pauses the restore until the given sessions have ended. The state
// machine would discard a restore that stays idle for too long, so awaitEnd
// keeps sending restore requests without data while it waits.
func (r *restore) awaitEnd(ctx context.Context, ids []state.SessionID) error {
	gone := func(st *state.State) bool {
		for len(ids) > 0 && st.Session(ids[0]) == nil {
			ids = ids[1:]
		}
		return len(ids) == 0
	}
	for {
		round, cancel := context.WithTimeout(ctx, drainEvery)
		r.node.await(round, gone)
		cancel()
		if err := r.send(ctx, state.ReqPart, nil); err != nil || len(ids) == 0 {
			return err
		}
	}
}

// checkDrain makes the leader reject a batch that would open a session while a
// restore is waiting for all sessions to end. Members of a release before
// f698658 may not hold such a batch back themselves. They resend the rejected
// batch later.
//
// Batches from the member that runs the restore are accepted, because the
// restore's own requests would otherwise be stuck behind them.
func checkDrain(m Machine, b *state.Batch) (err error) {
	if !slices.ContainsFunc(b.Requests, state.Opens) {
		return nil
	}
	now := m.Now()
	m.Read(func(st *state.State) {
		if by := st.Draining(now); by != "" && by != b.Origin {
			err = &zkerr.Error{Op: "new session", Code: state.ErrUnavailable, Err: errRestoring}
		}
	})
	return err
}

// canReplace reports whether the ensemble's format allows a new data directory
// to take the place of an existing member. This needs format 3, which releases
// before 2026-12-23 lack.
func (n *node) canReplace() (can bool) {
	n.machine.Read(func(st *state.State) { can = st.Format >= state.FormatSuccessors })
	return can
}

// mayReplace reports whether a new data directory may take the place of member
// id, either in the current format or after raising the format. The format
// cannot be raised while another member might run a release that lacks format
// 3.
func (c *changer) mayReplace(id string) bool {
	return c.node.canReplace() || c.health.commonFormat(c.health.roster.answers(), id) >= state.FormatSuccessors
}

// mayForget reports whether all members that will remain in the ensemble
// support format 3, in which a removed member can come back. Earlier releases
// do not support it.
func (p *pilot) mayForget(l *leadership, servers []autopilot.Server, answers map[string]serverStats) bool {
	tooOld := func(s autopilot.Server) bool {
		remains := s.Voter || s.Silent < autopilot.RemoveAfter
		return remains && !s.Leader && answers[s.ID].format < state.FormatSuccessors
	}
	return p.node.canReplace() || l.format.Load() >= state.FormatSuccessors || !slices.ContainsFunc(servers, tooOld)
}

// tryLegacyVoters lets the leader step down in favour of a voter that runs a
// release up to 634f3b9f. Such a voter reports no rank, so package rank never
// chooses it. The leader steps down for it only if the leader is degraded, or
// cannot reach a member that the voter can reach. Once that voter leads, the
// rules of its own release apply.
func (h *handover) tryLegacyVoters(l *leadership, v rank.View, ids []string) {
	ids = slices.DeleteFunc(ids, func(id string) bool { return !v.Peers[id].Legacy })
	h.impaired = streak(h.impaired, len(ids) > 0 && (!v.Own.Healthy || len(v.Silent) > 0))
	if h.impaired < patience {
		return
	}
	h.impaired = 0
	helps := func(id string) bool {
		ctx, cancel := h.node.load.WithTimeout(l.ctx, 2*h.prober.lostAfter)
		defer cancel()
		if v.Own.Healthy {
			r, err := h.peers.call(ctx, id, kindReach, state.AppendIDs(nil, v.Silent))
			if reached := r.Uvarint(); err != nil || reached == 0 {
				return false
			}
			v.Own.Cut = v.Silent
		}
		return h.peers.retryOnBrokenConn(ctx, id, func() error { return h.health.checkDisk(ctx, id, slowWrite) }) == nil
	}
	h.act(func() {
		if i := slices.IndexFunc(ids, helps); i >= 0 {
			h.stepDown(l, v, rank.Move{To: ids[i]})
		}
	})
}

// handleReach answers a leader that runs a release up to 634f3b9f. It reports
// this voter's round-trip times to the members that the leader asks about.
func (h *health) handleReach(ctx context.Context, r *codec.Reader) []byte {
	asked := union(state.ReadIDs(r))
	answers, _ := h.pollAll(ctx, without(h.peers.others(), without(h.peers.others(), asked)))
	body := codec.AppendUvarint(nil, uint64(len(answers)))
	for id, stats := range answers {
		body = codec.AppendVarint(codec.AppendString(body, id), int64(stats.roundTrip))
	}
	return response(nil, body)
}
