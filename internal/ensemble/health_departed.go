// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"time"
)

// departure is the graceful shutdown of a member. An observer stays in the
// configuration for an hour after that, or for good, and its silence is no fault.
type departure struct {
	at          time.Time // when this member has learned of it first hand; zero if from a leader
	incarnation uint64
}

// observeDeparture updates departed from the answer to a leader's poll. An
// answer shows that the member is back only if the poll began after its
// goodbye. A new incarnation shows it too, because a member may come back and
// crash between two polls.
func (m *memberRecord) observeDeparture(incarnation uint64) {
	switch s, left := m.answer, m.departed; {
	case s != nil && s.stopping:
		m.departed = &departure{s.received, incarnation}
	case left == nil:
	case left.incarnation != incarnation || s != nil && s.received.Add(-s.roundTrip).After(left.at):
		m.departed = nil
	}
}

// hasLeft reports whether a member has shut down, and has not been met since. A voter still
// votes while it is stopping. So it must have said so itself. If this member has never met it,
// the leader's report has to do, which comes as soon as the voter is stopping.
func (h *health) hasLeft(id string) bool {
	m, met := h.roster.get(id), h.peers.lastHandshake(id).Incarnation
	return m.departed != nil && m.departed.incarnation == met &&
		(!h.node.isVoter(id) || h.peers.saidGoodbye(id) || met == 0 && m.absent)
}

// pollPresent is poll for a shutdown. It does not wait for the members that have left,
// whose addresses may drop packets.
func (h *health) pollPresent(ctx context.Context) (answers map[string]serverStats, failures map[string]error) {
	return h.probeAll(ctx, slices.DeleteFunc(slices.Clone(h.peers.others()), h.hasLeft))
}

// followDeparted adopts the leader's sorted list of departed members. It keeps
// a goodbye that has just arrived, which the leader may not know of yet.
func (h *health) followDeparted(ids []string) {
	for _, id := range union(ids, h.roster.departed()) {
		var told *departure
		if inSorted(ids, id) {
			told = &departure{incarnation: h.peers.lastHandshake(id).Incarnation}
		}
		h.roster.update(id, func(m *memberRecord) {
			if m.departed == nil || time.Since(m.departed.at) > 2*pollEvery {
				m.departed = told
			}
		})
	}
}

func (h *health) handleGoodbye(id string) []byte {
	if h.node.isServer(id) {
		left := &departure{time.Now(), h.peers.lastHandshake(id).Incarnation}
		h.roster.update(id, func(m *memberRecord) { m.departed = left })
	}
	return response(nil, nil)
}
