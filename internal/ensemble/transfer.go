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
	"github.com/zk/zk/internal/util/wait"
)

// catchUpTimeout is how long a transfer waits for a voter to catch up with the
// log. The wait is longer if the voter's link is slow. After a timeout, the
// caller may try again.
const catchUpTimeout = time.Second

// transferer transfers the leadership to another voter, the transferee (D36).
// The leader stops proposing entries, waits for the transferee to catch up, and
// then tells it to start an election.
//
// Invariant: transferer never calls raft's LeadershipTransfer. That method
// depends on the leader's disk, and if it fails, raft can reject all writes in
// later terms (hashicorp/raft, issue 696).
type transferer struct {
	node   *node
	peers  *peers
	roles  *RoleTracker
	health *health
}

// transferState is the state that the transferer keeps for one leadership.
type transferState struct {
	current   atomic.Pointer[transferee] // nil unless a transfer is in progress
	proposing atomic.Int64               // how many calls are passing an entry to raft right now
}

type transferee struct {
	id   string
	over chan struct{} // closed when the transferee has taken over, or the transfer has failed
}

// begin starts a transfer to voter id, unless a transfer is already in
// progress. It returns the transferee of whichever transfer is now in progress.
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

// campaign tells voter id to start an election, and repeats the request if the
// connection breaks. Repeating is safe, because a voter that has already obeyed
// the request rejects it.
func (t *transferer) campaign(ctx context.Context, id string, timeout time.Duration) error {
	repeating, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return t.peers.retryOnBrokenConn(repeating, id, func() error {
		return t.peers.net.Campaign(ctx, id, t.node.raftAddress(id), timeout)
	})
}

// awaitLog waits for the transferee to receive the leader's log, and reports
// whether it has enough of the log for the transfer to go ahead.
//
// Ideally the transferee gets the whole log, because then no voter can reject
// it for being behind. However, a hung disk or a low-bandwidth link may keep
// some entries from leaving the leader. After a timeout, the committed entries
// are therefore enough. If another voter has more entries than the transferee,
// that voter is elected next.
func (t *transferer) awaitLog(l *leadership, id string) bool {
	n, net := t.node, t.peers.net
	timeout := t.timeout(id)
	// The leader's disk is hung, so the transferee can only receive entries
	// that have already been sent. Wait just long enough for those.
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

// admitVote lets an outgoing leader with a slow disk skip its vote if the
// transferee wins the election without that vote. Voting requires disk writes,
// and the member applies no entries until it has stored the new term, so each
// extra write increases the risk that it loses its sessions.
func (t *transferer) admitVote(q *raft.RequestVoteRequest) error {
	n, l := t.node, t.node.leadership.Load()
	// The new leader's first request may arrive before this vote request. In
	// that case this member has already resigned.
	leaves := l != nil && l.transfer.current.Load() != nil || n.hasResigned(n.store.Term())
	if !leaves || n.store.Writing() == 0 || t.health.writeTime() < slowWrite {
		return nil
	}
	// Wait until the log has been flushed, and then see whether the election is
	// over. This adds no delay, because a vote would have to wait for the flush
	// too.
	//
	// Wait on the member's context rather than the leadership's. The
	// leadership's context is canceled before the network has recorded the new
	// leader, so the check below would come too early.
	n.store.FlushedContext(n.life.ctx, n.raft.LastIndex())
	if _, _, term := t.peers.net.Leader(); term >= q.Term {
		return errors.New("the election is over")
	}
	return nil
}

// timeout returns how long each step of a transfer to voter id may take. Writes
// are blocked during that time.
func (t *transferer) timeout(id string) time.Duration {
	write := min(t.health.roster.get(id).lastAnswer().write, t.health.writeTime())
	return max(t.node.load.Stretch(t.node.cfg.Election), t.peers.linkAllowance(id), writesPerVote*write)
}

// transfer makes voter id the leader, or the most suitable other voter if id is
// "". A successful transfer to another voter returns once this member's
// leadership has ended.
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
		return errNotLeader // another voter may have won; the caller must ask it to transfer in turn
	}
	return err
}

// handTo is like transfer, but for a voter that is already known to be
// suitable.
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
	for { // wait until the new leader is known, because the caller's next request needs it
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

// stepDown transfers the leadership, so that the next leader can change this
// member's vote. On success it returns errNotLeader, which makes the caller
// retry its request with the new leader.
func (t *transferer) stepDown(ctx context.Context, l *leadership) error {
	return cmp.Or(t.transfer(ctx, l, ""), errNotLeader)
}

// choose waits until voter id is ready to take over the leadership, and returns
// its ID. If id is "", any other voter may be chosen. choose prefers voters
// that are neither stopping nor busy and have a fast disk, and among those the
// voter with the longest log.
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

// candidates returns the other voters whose status as a voter is committed,
// sorted so that the voter with the longest log comes first.
func (t *transferer) candidates() []string {
	ids := t.node.voters()
	t.node.machine.ReadAny(func(st *state.State) {
		ids = slices.DeleteFunc(ids, func(id string) bool {
			voter, _ := st.Server(id)
			return !voter || id == t.node.cfg.ID
		})
	})
	matched := t.peers.net.Matched
	slices.SortStableFunc(ids, func(a, b string) int { return cmp.Compare(matched(b), matched(a)) })
	return ids
}

// checkReady returns an error unless member id is ready to take over. The
// member must have the log up to index and lack few of the later entries. It
// must also be reachable, have a working disk, and not be far behind in
// applying entries.
func (t *transferer) checkReady(ctx context.Context, id string, index uint64) (serverStats, error) {
	has, last := t.peers.net.Matched(id), t.node.raft.LastIndex()
	if has < index || has+t.peers.allowedLag(id) < last {
		return serverStats{}, fmt.Errorf("%q has not caught up: it has %d of %d entries", id, has, last)
	}
	stats, err := t.health.pollOne(ctx, id)
	if err != nil {
		err = fmt.Errorf("%q is unreachable: %w", id, err)
	} else if !stats.works() {
		err = fmt.Errorf("%q has a stalled disk, or is far behind", id)
	}
	return stats, err
}
