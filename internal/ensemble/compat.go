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

// This file serves only ensembles in which a member of an earlier release still
// runs. The format stays as low as that member needs (D35).

const (
	// drainEvery is how often a drain tells the state that its restore is still
	// running.
	drainEvery = 10 * time.Second

	// drainRounds is how often a drain kills all sessions. The second round
	// takes those whose opening was under way. There are no more rounds,
	// because new sessions may never stop coming if the leader and other
	// members are of a release before f698658.
	drainRounds = 2

	// oldMaxEntries is how many entries the releases up to 2026-12-28 take at once.
	oldMaxEntries = 1024
)

// drain kills all sessions, and waits until they have expired. It stands in for
// format 6, which releases before f698658 lack, and uses only requests that
// they know. It begins with an empty part, which keeps new sessions out: see
// state.State.Draining.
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

// awaitEnd waits until the sessions are gone. It sends empty parts meanwhile,
// because the state drops a restore that stands still.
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

// checkDrain refuses a batch that would open a session during a drain. Members
// of a release before f698658 may not hold such a batch back, and they send it
// again later. The restoring member's own batches pass, or its restore would
// wait behind them.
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

// canReplace reports whether the format lets a new data directory take a member's
// place. That is format 3, which releases before 2026-12-23 lack.
func (n *node) canReplace() (can bool) {
	n.machine.Read(func(st *state.State) { can = st.Format >= state.FormatSuccessors })
	return can
}

// mayReplace reports whether the format lets a new data directory take the place of the
// member id, or can be raised so that it does. It cannot while another member
// may be of a release before format 3.
func (c *changer) mayReplace(id string) bool {
	return c.node.canReplace() || c.health.commonFormat(c.health.roster.answers(), id) >= state.FormatSuccessors
}

// mayForget reports whether the members that remain know the format in which a
// removed member can come back. Those of a release before format 3 do not.
func (p *pilot) mayForget(l *leadership, servers []autopilot.Server, answers map[string]serverStats) bool {
	tooOld := func(s autopilot.Server) bool {
		remains := s.Voter || s.Silent < autopilot.RemoveAfter
		return remains && !s.Leader && answers[s.ID].format < state.FormatSuccessors
	}
	return p.node.canReplace() || l.format.Load() >= state.FormatSuccessors || !slices.ContainsFunc(servers, tooOld)
}

// tryLegacyVoters steps down for a voter of a release up to 634f3b9f, which has no rank. The
// leader must be degraded, or miss a member that this voter reaches. It then goes by its own rules.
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
		return h.peers.outlastBreaks(ctx, id, func() error { return h.health.checkDisk(ctx, id, slowWrite) }) == nil
	}
	h.act(func() {
		if i := slices.IndexFunc(ids, helps); i >= 0 {
			h.stepDown(l, v, rank.Move{To: ids[i]})
		}
	})
}

// handleReach tells a leader of such a release this voter's round trips to some members.
func (h *health) handleReach(ctx context.Context, r *codec.Reader) []byte {
	asked := union(state.ReadIDs(r))
	answers, _ := h.probeAll(ctx, without(h.peers.others(), without(h.peers.others(), asked)))
	body := codec.AppendUvarint(nil, uint64(len(answers)))
	for id, stats := range answers {
		body = codec.AppendVarint(codec.AppendString(body, id), int64(stats.roundTrip))
	}
	return response(nil, body)
}
