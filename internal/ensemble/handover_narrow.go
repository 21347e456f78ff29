// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
)

// A narrow link answers small probes as quickly as any. So the members test it with wide
// ones. Its width is how many of those it carries in a second (D36).

const (
	// laggingAfter is how long a voter waits for an entry, or for its own write, before its
	// link is tested. By then a poll has shown whether its disk is the cause.
	laggingAfter = pollEvery + pollTimeout

	// wideProbe is the size of a wide probe. It takes half a second at 1 MiB a second, which
	// leaves half of its timeout for the round trip.
	wideProbe = 512 << 10

	// firstProbe is the size of a probe that goes before the wide ones. Buffers take those at
	// once, and a very narrow link would be busy with them long after the test.
	firstProbe = 64 << 10

	// widestLink is the width from which a link is not narrow: 16 MiB a second.
	widestLink = 32

	// probesPerCall is how many wide probes fit into one call.
	probesPerCall = 7

	// leastClog is how many bytes must be on their way to explain slow heartbeats.
	leastClog = 4 << 10
)

// narrowState is the handover's part of a leadership, and belongs to its goroutine.
type narrowState struct {
	ends      []awaitedEntry // the last indexes of the log, the oldest first
	inherited bool           // the last leader has left for narrow links
	eased     bool           // there has been a moment since at which no voter lagged
	tested    bool           // a survey has found a starved voter, and voters have lagged ever since
}

// overdue notes the present end of the log, and returns where it ended some time ago.
func (s *narrowState) overdue(last uint64, ago time.Duration) uint64 {
	s.ends = append(s.ends, awaitedEntry{last, time.Now()})
	for len(s.ends) > 1 && time.Since(s.ends[1].since) >= ago {
		s.ends = s.ends[1:]
	}
	if time.Since(s.ends[0].since) < ago {
		return 0
	}
	return s.ends[0].index
}

// mayBeNarrow reports whether the leader's links are worth a test. Its rest counts only if
// the trouble has come back with the leadership, as it does when a load fills any leader's links.
func (h *handover) mayBeNarrow(l *leadership, lags bool) bool {
	if time.Since(l.began) < takeOverWithin {
		leftNarrow := func(id string) bool { return h.health.roster.get(id).lastAnswer().leftNarrow }
		l.narrow.inherited = l.narrow.inherited || slices.ContainsFunc(h.node.otherVoters(), leftNarrow)
	} else if !lags {
		l.narrow.eased = true
	}
	l.narrow.tested = l.narrow.tested && lags
	cameBack := l.narrow.inherited && !l.narrow.eased
	return lags && !(cameBack && h.rests.Resting(time.Now(), autopilot.NarrowLinks) && h.sendsMuch(l))
}

// sendsMuch reports whether the leader's entries could fill a successor's links. Those carry
// at least one wide probe a second.
func (h *handover) sendsMuch(l *leadership) bool {
	sent := float64(l.appended.Load()) * float64(len(h.members()))
	return sent >= wideProbe/2*time.Since(l.began).Seconds()
}

// lagging returns the voters that have waited long for an entry or for their own writes,
// although they accept heartbeats and their disks are quick.
func (h *handover) lagging(l *leadership) []string {
	overdue := l.narrow.overdue(h.node.raft.LastIndex(), laggingAfter)
	// Writes have waited for the election already, so a new leader looks sooner. It does so only
	// if the others could replace it, because probes would hold up a voter that any leader needs.
	if h.peers.othersCanElect() {
		overdue = max(overdue, l.stuckEntry())
	}
	// Until a leader commits, all writes wait, whatever their links.
	commits := l.epochApplied()
	return slices.DeleteFunc(h.node.otherVoters(), func(id string) bool {
		polled := h.health.roster.get(id).lastAnswer()
		waits := commits && polled.choked || h.peers.net.Matched(id) < overdue
		return !waits || !h.serves(id) || polled.write >= slowWrite
	})
}

// isClogged reports whether a new leader's entries fill its links. It has committed nothing,
// and its heartbeats are slow, although the others, a quorum without it, have just voted
// twice as quickly. A survey over such links would take seconds.
func (h *handover) isClogged(l *leadership) bool {
	if l.stuckEntry() == 0 || !h.isFarFromQuorum() || h.rests.Resting(time.Now(), autopilot.NarrowLinks) {
		return false
	}
	n, trip, quick, sending := h.node, h.toQuorum(), 0, 0
	for _, id := range n.otherVoters() {
		// The link may have begun to fill before the vote, and then only the pre-vote was quick.
		// Only the vote shows that the voter's disk works.
		vote := n.ballots.of(id)
		if vote.cameWithin(trip/2) || vote.cameWithin(trip) && n.preVotes.of(id).cameWithin(trip/2) {
			bytes, _ := h.peers.net.Sending(id)
			quick, sending = quick+1, sending+bytes
		}
	}
	return quick > len(n.voters())/2 && sending >= leastClog
}

// noteNarrow has this member's links prove a width before it gets the leadership back.
func (h *handover) noteNarrow(width int) {
	h.mustCarry.Store(int64(min(width, widestLink)))
	h.health.leftNarrow.Store(new(time.Now()))
}

// starved returns the lagging voters that are behind a narrow link, and the width that a
// successor's links must have, or 0 for none. That is over three times theirs, because the
// leader's probes share them with its entries.
func (h *handover) starved(ctx context.Context, lagging []string) (ids []string, width int) {
	widths, _ := gather(lagging, func(id string) (int, error) { return h.carried(ctx, id, widestLink, 1), nil })
	for id, w := range widths {
		if w < widestLink {
			ids, width = append(ids, id), max(width, 3*w+1)
		}
	}
	return ids, width
}

// stillStarved tests the leader's links as the voters have just tested theirs, because they
// may have healed meanwhile. late are voters that have begun to lag during the survey, and
// would otherwise wait for the next.
func (h *handover) stillStarved(ctx context.Context, s *autopilot.Survey, reached, late []string) []string {
	ids := union(s.Starved, late)
	wide, _ := gather(ids, func(id string) (bool, error) {
		if slices.Contains(s.Starved, id) {
			return slices.Contains(reached, id) && h.hasWidth(ctx, id, s.Width), nil
		}
		return h.hasWidth(ctx, id, (s.Width+2)/3), nil
	})
	return slices.DeleteFunc(ids, func(id string) bool { return wide[id] })
}

// hasWidth sends few calls, so that a long round trip does not make a link seem narrow.
func (h *handover) hasWidth(ctx context.Context, id string, width int) bool {
	return h.carried(ctx, id, width, probesPerCall) == width
}

// carried returns how many wide probes cross the link to a member in a second, up to a
// limit.
func (h *handover) carried(ctx context.Context, id string, limit, perCall int) int {
	if h.cross(ctx, id, pollTimeout/2, firstProbe, firstProbe) == 0 {
		return 0
	}
	return h.cross(ctx, id, pollTimeout, limit*wideProbe, perCall*wideProbe) / wideProbe
}

// cross returns how many bytes cross the link to a member in time, up to a limit. The
// narrower direction counts, since a traffic shaper often limits only one.
func (h *handover) cross(ctx context.Context, id string, timeout time.Duration, limit, perCall int) int {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	count := func(kind byte, request func(size int) []byte) (crossed int) {
		for crossed < limit {
			size := min(perCall, limit-crossed)
			_, err := h.peers.call(ctx, id, kind, request(size))
			if state.CodeOf(err) == state.ErrUnimplemented { // an earlier release sends none back
				return limit
			}
			if err != nil {
				break
			}
			crossed += size
		}
		return crossed
	}
	back := make(chan int)
	go func() {
		back <- count(kindFill, func(size int) []byte { return codec.AppendUvarint(nil, uint64(size)) })
	}()
	sent := count(kindStatus, func(size int) []byte { return make([]byte, size) }) // the receiver ignores the bytes
	return min(sent, <-back)
}

// handleFill is the other member's side of cross.
func handleFill(r *codec.Reader) []byte {
	return response(nil, make([]byte, min(r.Uvarint(), probesPerCall*wideProbe)))
}
