// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/wait"
)

// A link whose streams break every few round trips carries heartbeats, so the leader stays.
// But no longer call ends on it, such as a renewal of leases, or a survey (D36).

// breakingVoters returns the voters whose streams keep breaking.
func (h *handover) breakingVoters() []string {
	return slices.DeleteFunc(h.heardVoters(), func(id string) bool { return !h.peers.keepsBreaking(id) })
}

// allStreamsBreak reports whether that is so for all voters that the leader hears, as it is
// if its own host or network is the cause.
func (h *handover) allStreamsBreak() bool {
	breaking := h.breakingVoters()
	return len(breaking) > 0 && len(breaking) == len(h.heardVoters())
}

// starvedByBreaks returns the starved voters whose streams have broken since a time. That
// may be why they lag, and another voter might pass the test of width by luck. It returns
// none if the leader's streams to all have broken.
func (h *handover) starvedByBreaks(starved []string, since time.Time) []string {
	steady := slices.DeleteFunc(h.heardVoters(), func(id string) bool { return h.peers.brokeSince(id, since) })
	if len(steady) == 0 {
		return nil
	}
	return without(starved, steady)
}

// holdStreams tests the links to some members. It returns the best round trips of those on
// which a stream lasts.
func (h *handover) holdStreams(ctx context.Context, ids []string) autopilot.Trips {
	steady, _ := gather(ids, func(id string) (time.Duration, error) { return h.holdStream(ctx, id) })
	return steady
}

// holdStream keeps probing a member, because only a call notices a break. A break in the first
// probe does not count, since its stream may have broken long ago.
func (h *handover) holdStream(ctx context.Context, id string) (best time.Duration, _ error) {
	ctx, cancel := context.WithTimeout(ctx, steadyFor+pollTimeout/4)
	defer cancel()
	began := time.Now()
	stats, err := h.health.probeWithin(ctx, id, pollTimeout)
	best = stats.roundTrip
	for opened := time.Now(); err == nil && time.Since(began) < steadyFor; {
		wait.Sleep(ctx, min(pollTimeout/4, steadyFor-time.Since(began)))
		stats, err = h.health.probeWithin(ctx, id, pollTimeout)
		best = min(best, stats.roundTrip)
		if h.peers.brokeSince(id, opened) {
			err = errors.New("a stream has broken")
		}
	}
	return best, err
}

// keptAnswer is a voter's answer to the newest survey. The leader's stream may break before
// it is ready, and the leader then repeats its question.
type keptAnswer struct {
	survey uint64
	ready  chan struct{} // closed once body is set
	body   []byte
}

// answerOnce is answer, but goes on if the stream breaks. A repeated question waits for that.
func (h *handover) answerOnce(q question) []byte {
	next := &keptAnswer{survey: q.survey, ready: make(chan struct{})}
	if last := h.kept.Load(); last != nil && last.survey == q.survey {
		<-last.ready
		return last.body
	}
	h.kept.Store(next)
	defer close(next.ready)
	next.body = h.answer(h.node.life.ctx, q)
	return next.body
}
