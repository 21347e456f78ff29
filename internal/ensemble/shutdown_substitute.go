// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

// substituteTimeout limits how long a stopping leader tries to promote its
// substitute before it transfers the leadership without one.
const substituteTimeout = 5 * time.Second

// PromoteSubstitute does nothing unless this member is a leader whose own
// listener is already closed. Such a leader promotes an observer in its place,
// and then steps down, preferably in favour of that observer.
//
// A closed listener suggests that the host program shuts down its network
// server before it stops the member. In a rollout, the other voters are
// probably about to close their listeners too. If one of them became the
// leader, it could not connect to the others, and the ensemble could lose its
// quorum permanently (D38).
//
// A leader whose listener is still open transfers the leadership first, and
// lets its successor move the vote. A transfer is more dependable, because it
// needs neither the leader's disk nor an observer. PromoteSubstitute therefore
// uses at most half of ctx's time, and leaves the rest for a transfer.
func (s *Stopper) PromoteSubstitute(ctx context.Context, hasDisk bool) {
	n := s.node
	ctx, cancel := withHalfOfTime(ctx, substituteTimeout)
	defer cancel()
	dialing, stop := n.load.WithTimeout(ctx, offerAfter)
	defer stop()
	if !s.hasSubstitute() || !s.peers.listenerClosed(dialing) {
		return
	}
	request := departRequest(s.departure(hasDisk))
	for attempt := 0; s.hasSubstitute(); attempt++ {
		if s.members.ask(ctx, request) == nil || !n.leading() || n.life.sleep(ctx, wait.Backoff(attempt)) != nil {
			return
		}
	}
}

// hasSubstitute reports whether this member is the leader, and can expect to
// promote an observer quickly.
func (s *Stopper) hasSubstitute() bool {
	n := s.node
	if !n.leading() || n.cfg.Voters == 0 || s.health.writeTime() >= slowWrite {
		return false
	}
	return slices.ContainsFunc(s.peers.others(), func(id string) bool {
		m := s.health.roster.get(id)
		// An observer that has joined since the last poll has no answer yet.
		fit := m.answer == nil || m.answer.eligible && m.answer.works()
		return fit && !m.absent && m.departed == nil && !n.isVoter(id) && s.peers.caughtUp(id)
	})
}
