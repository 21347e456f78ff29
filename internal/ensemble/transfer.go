// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// catchUpTimeout is how long a transfer waits for a voter to catch up, unless its
// link is slow. The caller may then try again.
const catchUpTimeout = time.Second

// transferer transfers leadership (D36). The leader stops proposing, lets the
// transferee catch up, and tells it to campaign.
//
// Invariant: it never calls raft's LeadershipTransfer. That needs the leader's disk, and
// a failed one can make raft refuse all writes in later terms (hashicorp/raft, issue 696).
type transferer struct {
	node   *node
	peers  *peers
	roles  *RoleTracker
	health *health
}

// transferState is the transferer's part of a leadership.
type transferState struct {
	current   atomic.Pointer[transferee] // nil unless a transfer runs
	proposing atomic.Int64               // calls that are handing raft an entry
}

type transferee struct {
	id   string
	over chan struct{} // closed when that member has taken over, or the leader keeps leading
}

// begin starts a transfer unless one runs already, and returns the one that runs.
func (t *transferer) begin(l *leadership, id string) *transferee {
	next := &transferee{id, make(chan struct{})}
	for !l.transfer.current.CompareAndSwap(nil, next) {
		if running := l.transfer.current.Load(); running != nil {
			return running
		}
	}
	t.node.life.Spawn(func() {
		defer close(next.over)
		defer l.transfer.current.Store(nil)
		if !t.awaitLog(l, id) {
			return
		}
		if t.campaign(l.ctx, id, t.timeout(id)) == nil {
			wait.Sleep(l.ctx, t.timeout(id))
		}
	})
	return next
}

// campaign sends the request. A voter that has obeyed it refuses a repetition.
func (t *transferer) campaign(ctx context.Context, id string, timeout time.Duration) error {
	repeating, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return t.peers.outlastBreaks(repeating, id, func() error {
		return t.peers.net.Campaign(ctx, id, t.node.raftAddress(id), timeout)
	})
}

// awaitLog waits for a transferee to get the log, and reports whether it has
// enough. With the whole log, no voter refuses it. But a hung disk or a low-bandwidth
// link may keep entries from leaving the leader, and then the committed ones
// are enough. If another voter has more, that one is elected next.
func (t *transferer) awaitLog(l *leadership, id string) bool {
	n, net := t.node, t.peers.net
	timeout := t.timeout(id)
	// The leader's disk hangs, so only the entries that are already on their way can still arrive.
	if t.health.overdueWrite() >= n.cfg.Election {
		timeout = 2*(net.RoundTrip(id)+t.health.roster.get(id).lastAnswer().write) + slowWrite
	}
	ctx, cancel := context.WithTimeout(l.ctx, min(timeout, t.timeout(id)))
	defer cancel()
	for complete := false; ctx.Err() == nil; wait.Sleep(ctx, time.Millisecond) {
		complete = complete || l.transfer.proposing.Load() == 0 && net.AwaitRaft(ctx) == nil
		if complete && net.Matched(id) >= n.raft.LastIndex() {
			return true
		}
	}
	return l.current() && net.Matched(id) >= n.raft.CommitIndex()
}

// admitVote spares a leader with a slow disk its vote, if the transferee wins without it.
// The member applies nothing until it has stored the next term, so each write brings it
// closer to losing its sessions.
func (t *transferer) admitVote(q *raft.RequestVoteRequest) error {
	n, l := t.node, t.node.leadership.Load()
	// The winner's first request may overtake this one, and then the leader has resigned.
	leaves := l != nil && l.transfer.current.Load() != nil || n.hasResigned(n.store.Term())
	if !leaves || n.store.Writing() == 0 || t.health.writeTime() < slowWrite {
		return nil
	}
	// This costs no time, because a vote would wait for the flush too. The wait outlasts
	// the leadership, which ends before the network has noted the next leader.
	n.store.FlushedContext(n.life.ctx, n.raft.LastIndex())
	if _, _, term := t.peers.net.Leader(); term >= q.Term {
		return errors.New("the election is over")
	}
	return nil
}

// timeout returns how long each step of a transfer may take. Writes wait meanwhile.
func (t *transferer) timeout(id string) time.Duration {
	write := min(t.health.roster.get(id).lastAnswer().write, t.health.writeTime())
	return max(t.node.load.Stretch(t.node.cfg.Election), t.peers.linkAllowance(id), writesPerVote*write)
}

// transfer makes another voter the leader, the best one if id is "". It returns
// when this leadership is over.
func (t *transferer) transfer(ctx context.Context, l *leadership, id string) error {
	if id == t.node.cfg.ID {
		return nil
	}
	to, err := t.choose(ctx, id)
	if err != nil {
		return err
	}
	if running := l.transfer.current.Load(); running != nil && id == "" {
		to = running.id
	}
	err = t.handTo(ctx, l, to)
	if info := t.roles.Role(); err == nil && (info.Role == RoleStopped || id != "" && info.Leader != id) {
		return errNotLeader // another voter may have taken over, and has to hand over in turn
	}
	return err
}

// handTo is transfer for a voter that was found fit.
func (t *transferer) handTo(ctx context.Context, l *leadership, id string) error {
	running := t.begin(l, id)
	if running.id != id {
		return fmt.Errorf("%w: leadership is being transferred to another member", state.ErrUnavailable)
	}
	select {
	case <-running.over:
	case <-l.ctx.Done():
	case <-ctx.Done():
	}
	if l.ctx.Err() == nil {
		return fmt.Errorf("%w: %q did not take over leadership", state.ErrUnavailable, id)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*t.timeout(id))
	defer cancel()
	for { // the call waits until the new leader is known, because the caller's next request needs it
		info, changed := t.roles.Watch()
		if info.Role == RoleStopped || info.Leader != "" && info.Leader != t.node.cfg.ID {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(offerAfter):
			t.peers.offerToVoters()
		case <-ctx.Done():
			return nil
		}
	}
}

// stepDown transfers leadership so that the next leader can change this member's
// vote. It returns errNotLeader if all goes well, which makes the caller retry.
func (t *transferer) stepDown(ctx context.Context, l *leadership) error {
	return cmp.Or(t.transfer(ctx, l, ""), errNotLeader)
}

// choose waits until the voter of that id can take over, or any voter if id is "".
// It prefers the longest log, and a voter that is neither stopping nor busy, and whose
// disk is quick.
func (t *transferer) choose(ctx context.Context, id string) (string, error) {
	catchUp, cancel := t.node.load.WithTimeout(ctx, max(catchUpTimeout, t.peers.linkAllowance(id)))
	defer cancel()
	for index := t.node.raft.LastIndex(); ; {
		candidates := t.candidates()
		if id != "" {
			if !slices.Contains(candidates, id) {
				return "", fmt.Errorf("%w: %q is not a voter", state.ErrBadArguments, id)
			}
			candidates = []string{id}
		}
		if len(candidates) == 0 {
			return "", fmt.Errorf("%w: no other voter", state.ErrNoQuorumForConfig)
		}
		var why []error
		var lastResort string
		for _, v := range candidates {
			switch stats, err := t.checkReady(ctx, v, index); {
			case err != nil:
				why = append(why, err)
			case stats.idle() && t.health.checkDisk(ctx, v, 2*slowWrite+writesPerVote*t.health.writeTime()) == nil:
				return v, nil
			case lastResort == "" || !stats.stopping:
				lastResort = v
			}
		}
		if lastResort != "" {
			if t.health.checkDisk(ctx, lastResort, maxCheckTimeout) == nil {
				return lastResort, nil
			}
			why = append(why, fmt.Errorf("the disk of %q takes no write", lastResort))
		}
		if !wait.Sleep(catchUp, retryEvery) {
			return "", fmt.Errorf("%w: %w", state.ErrUnavailable, errors.Join(why...))
		}
	}
}

// candidates returns the other voters whose votes are committed, the one with the
// longest log first.
func (t *transferer) candidates() []string {
	ids := t.node.voters()
	t.node.machine.Read(func(st *state.State) {
		ids = slices.DeleteFunc(ids, func(id string) bool {
			voter, _ := st.Server(id)
			return !voter || id == t.node.cfg.ID
		})
	})
	matched := t.peers.net.Matched
	slices.SortStableFunc(ids, func(a, b string) int { return cmp.Compare(matched(b), matched(a)) })
	return ids
}

// checkReady fails unless a member works, has the log up to index, and lacks
// little of the rest.
func (t *transferer) checkReady(ctx context.Context, id string, index uint64) (serverStats, error) {
	has, last := t.peers.net.Matched(id), t.node.raft.LastIndex()
	if has < index || has+t.peers.allowedLag(id) < last {
		return serverStats{}, fmt.Errorf("%q has not caught up: it has %d of %d entries", id, has, last)
	}
	stats, err := t.health.probe(ctx, id)
	if err != nil {
		err = fmt.Errorf("%q is unreachable: %w", id, err)
	} else if !stats.works() {
		err = fmt.Errorf("%q has a stalled disk, or is far behind", id)
	}
	return stats, err
}
