// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// tieBreak is how long a new leader waits for the clocks of the remaining
// voters if the clocks of the first quorum to answer disagree.
const tieBreak = 100 * time.Millisecond

// pollClocks polls the voters for their clocks on behalf of a new leader. It
// returns the answers of at least a quorum, or nil if ctx is done first. The
// leader needs the current time because its zxids are derived from its first
// timestamp (D10), which therefore must not come from an old log.
//
// Unlike poll, pollClocks does not wait for a voter that is down, and normally
// returns as soon as a quorum has answered. If the time is in doubt, it waits
// up to tieBreak longer, because another voter may know how much time has
// really passed since the last write. The time is in doubt in these cases:
//
//   - The clocks disagree.
//   - The log's timestamps are ahead of the clocks.
//   - The timestamps would have to jump forward.
func (h *health) pollClocks(ctx context.Context, ahead bool) map[string]serverStats {
	for ctx.Err() == nil {
		if answers, ok := h.askVoters(ctx, ahead); ok {
			return answers
		}
		wait.Sleep(ctx, retryEvery)
	}
	return nil
}

// askVoters makes one attempt for pollClocks, and reports whether a quorum has
// answered. It may return while some of its calls are still running. They are
// not canceled, because canceling a call can close its connection.
func (h *health) askVoters(ctx context.Context, ahead bool) (answers map[string]serverStats, quorum bool) {
	type answer struct {
		id    string
		stats serverStats
		err   error
	}
	voters := h.node.voters()
	results := make(chan answer, len(voters))
	for _, id := range voters {
		if id == h.node.cfg.ID {
			results <- answer{id: id, stats: h.own()}
			continue
		}
		h.node.life.run(func() {
			stats, err := h.pollOne(ctx, id)
			results <- answer{id, stats, err}
		})
	}
	answers = map[string]serverStats{}
	var enough <-chan time.Time
	for range voters {
		select {
		case a := <-results:
			if a.err == nil {
				answers[a.id] = a.stats
			}
		case <-enough:
			return answers, true
		case <-ctx.Done():
			return nil, false
		}
		if !quorum && len(answers) > len(voters)/2 {
			steps := h.node.cfg.Now().UnixMilli()-witnessedStamp(answers) > gapMillis
			if !ahead && !steps && clocksAgree(answers) {
				return answers, true
			}
			quorum, enough = true, time.After(tieBreak)
		}
	}
	return answers, quorum
}

// clocksAgree reports whether the clocks in answers differ by at most
// gapMillis, which counts as ordinary drift.
func clocksAgree(answers map[string]serverStats) bool {
	for _, a := range answers {
		for _, b := range answers {
			if a.clock-b.clock > gapMillis {
				return false
			}
		}
	}
	return true
}

// witnessedStamp returns the latest estimate of the ensemble's time that any
// member reports in answers (see node.countedStamp).
func witnessedStamp(answers map[string]serverStats) (latest int64) {
	for _, a := range answers {
		latest = max(latest, a.stamp)
	}
	return latest
}
