// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/wait"
)

// A voter flushes its log, and stores a term and a vote, before it responds. A
// candidate waits for that as long as the voter's disk is working on it (D60).

const (
	// writesPerVote is how many writes a vote may take, with one to spare.
	writesPerVote = 4

	// headStart lets raft take up the held timer before it sees a pre-vote. If both
	// were waiting for it, it would pick one at random.
	headStart = time.Millisecond
)

// RequestPreVote holds the election timer once the pre-vote may succeed. Raft sets
// that timer before it stores its own term and vote, and looks at it only afterwards.
func (t *transport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.node.store.Stalled() {
		return raftnet.ErrStalled
	}
	if err := t.RaftTransport.RequestPreVote(id, addr, args, resp); err != nil {
		return err
	}
	if resp.Granted {
		defer t.node.timer.hold()()
		wait.Sleep(t.node.life.ctx, headStart)
	}
	return nil
}

// RequestVote asks again until the voter responds, or the campaign is over. The campaign
// may wait long for one voter's disk, so a lost request to another must not be final. A
// voter that has stored its vote meanwhile grants the repeated request too.
func (t *transport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	n, began := t.node, time.Now()
	ctx, cancel := context.WithCancel(n.life.ctx)
	defer cancel()
	n.life.Spawn(func() { t.awaitSlowVoter(ctx, string(id), args.Term) })
	for attempt := 0; ; attempt++ {
		err := t.RaftTransport.RequestVote(id, addr, args, resp)
		if err == nil {
			n.ballots.add(args.Term, string(id))
			return nil
		}
		// Raft's election times out within two timeouts, unless a disk holds the timer.
		open := time.Since(began) < 2*n.load.Stretch(n.cfg.Election) || n.timer.held()
		if !open || !wait.Sleep(ctx, wait.Backoff(attempt)) || !t.campaigns(args.Term) || !n.mayCampaign() {
			return err
		}
	}
}

func (t *transport) campaigns(term uint64) bool {
	return t.node.campaigning() && t.node.store.Term() == term
}

// awaitSlowVoter holds the election timer while a voter's disk is slow. It returns when
// ctx is canceled or the campaign is over.
func (t *transport) awaitSlowVoter(ctx context.Context, id string, term uint64) {
	n, began := t.node, time.Now()
	release := func() {}
	defer func() { release() }()
	for wait.Sleep(ctx, n.cfg.Election/4) && t.campaigns(term) {
		// The probe ignores ctx, because canceling a call closes its connection.
		stats, err := t.health.probe(n.life.ctx, id)
		// If a quorum has responded, the vote is split, and another election can
		// do without this voter. Then it gets only as long as this member's disk
		// would need.
		needed := 1+n.ballots.count(term) <= len(n.voters())/2
		inTime := time.Since(began) < writesPerVote*t.health.writeTime()
		releaseLast := release
		release = func() {}
		if err == nil && stats.write >= slowWrite && (needed || inTime) {
			release = n.timer.hold()
		}
		releaseLast()
	}
}
