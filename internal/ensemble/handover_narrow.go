// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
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

	// widestLink is the width from which a link is not narrow: 16 MiB a second.
	widestLink = 32
)

var errNarrow = errors.New("the link is narrow")

// logEnds has the last indexes of a leader's log, the oldest first. It belongs to
// the handover's goroutine, and the zero value is ready to use.
type logEnds []awaitedEntry

// overdue notes the present end of the log, and returns where it ended laggingAfter ago.
func (ends *logEnds) overdue(last uint64) uint64 {
	list := append(*ends, awaitedEntry{last, time.Now()})
	for len(list) > 1 && time.Since(list[1].since) >= laggingAfter {
		list = list[1:]
	}
	*ends = list
	if time.Since(list[0].since) < laggingAfter {
		return 0
	}
	return list[0].index
}

// lagging returns the voters that have waited long for an entry or for their own writes,
// although they accept heartbeats and their disks are quick.
func (h *handover) lagging(l *leadership) []string {
	overdue := l.ends.overdue(h.node.raft.LastIndex())
	return slices.DeleteFunc(h.node.otherVoters(), func(id string) bool {
		polled := h.health.roster.get(id).lastAnswer()
		waits := polled.choked || h.peers.net.Matched(id) < overdue
		return !waits || !h.serves(id) || polled.write >= slowWrite
	})
}

// starved returns the voters that lag behind a narrow link, and the width that a
// successor's links must have. That is over three times theirs, because the leader's
// probes share them with its entries.
func (h *handover) starved(l *leadership) (ids []string, width int) {
	widths, _ := gather(h.lagging(l), func(id string) (int, error) {
		return h.carried(l.ctx, id, widestLink, pollTimeout), nil
	})
	width = 1
	for id, w := range widths {
		if w < widestLink {
			ids, width = append(ids, id), max(width, 3*w+1)
		}
	}
	return ids, width
}

// stillStarved leaves out the voters whose links have healed before the others measured
// theirs. It adds those that have found their own way to the leader narrow.
func (h *handover) stillStarved(ctx context.Context, s *autopilot.Survey, reaches map[string]reach) (ids []string) {
	enough := s.Width/4 + 1
	widths, _ := gather(s.Starved, func(id string) (int, error) {
		return h.carried(ctx, id, enough, pollTimeout/4), nil
	})
	for _, id := range s.Voters {
		if w, tested := widths[id]; tested && w < enough || s.Width > 0 && reaches[id].stats.choked {
			ids = append(ids, id)
		}
	}
	return ids
}

// isChoked reports whether this member's writes wait because its way to the leader lacks a
// width. The leader's own probes test only the other direction.
func (h *handover) isChoked(ctx context.Context, width int) bool {
	leader, _, _ := h.peers.net.Leader()
	return h.health.writesWaited() >= laggingAfter && h.carried(ctx, leader, width, pollTimeout) < width
}

// carried returns how many wide probes reach a member within a timeout, up to a limit.
func (h *handover) carried(ctx context.Context, id string, limit int, timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for sent := range limit {
		// The receiver ignores the bytes.
		if _, err := h.peers.call(ctx, id, kindStatus, make([]byte, wideProbe)); err != nil {
			return sent
		}
	}
	return limit
}
