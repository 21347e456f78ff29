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

// transferer transfers leadership.
//
// Invariant: raft is asked only when the transferee answers and has caught up.
// Raft takes no entries during a transfer, however long that takes (D37).
type transferer struct {
	node   *node
	peers  *peers
	roles  *RoleTracker
	health *health
}

// transferState is the transfer that raft is working on, if any.
type transferState struct{ latest atomic.Pointer[transferee] }

type transferee struct {
	id    string
	until time.Time // when raft gives up
}

// to returns the member that is taking over, or "".
func (t *transferState) to() string {
	if e := t.latest.Load(); e != nil && time.Now().Before(e.until) {
		return e.id
	}
	return ""
}

// begin has raft transfer leadership, unless it is doing so already. Raft tries for
// one timeout to send the log, and for another to get the member elected.
func (t *transferer) begin(l *leadership, id string) bool {
	timeout := t.timeout(id)
	last, next := l.transfer.latest.Load(), &transferee{id, time.Now().Add(2 * timeout)}
	if l.transfer.to() != "" || !l.transfer.latest.CompareAndSwap(last, next) {
		return false
	}
	t.node.timer.setForTransfer(timeout)
	t.node.raft.LeadershipTransferToServer(raft.ServerID(id), raft.ServerAddress(id))
	return true
}

// timeout returns how long raft gets for each half of a transfer.
func (t *transferer) timeout(id string) time.Duration {
	return max(t.node.cfg.Election, t.linkAllowance(id))
}

// linkAllowance returns how long a step of a transfer may take on the link to a
// member. That is several round trips: for entries in flight, for the rest, and for
// a probe or the request to campaign.
func (t *transferer) linkAllowance(id string) time.Duration {
	if id == "" {
		return 0
	}
	return 4 * t.peers.net.RoundTrip(id)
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
	if !t.begin(l, to) && id != "" && l.transfer.to() != id {
		return fmt.Errorf("%w: leadership is being transferred to another member", state.ErrUnavailable)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*t.timeout(to))
	defer cancel()
	select {
	case <-l.ctx.Done():
	case <-ctx.Done():
		return fmt.Errorf("%w: %q did not take over leadership", state.ErrUnavailable, to)
	}
	for { // the caller's next request needs the new leader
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
// It prefers the longest log, and a voter that is neither stopping nor busy.
func (t *transferer) choose(ctx context.Context, id string) (string, error) {
	catchUp, cancel := context.WithTimeout(ctx, max(catchUpTimeout, t.linkAllowance(id)))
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
			case stats.idle():
				return v, nil
			case lastResort == "" || !stats.stopping:
				lastResort = v
			}
		}
		if lastResort != "" {
			return lastResort, nil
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

// checkReady fails unless a member answers, has the log up to index, and lacks
// little of the rest.
func (t *transferer) checkReady(ctx context.Context, id string, index uint64) (serverStats, error) {
	has, last := t.peers.net.Matched(id), t.node.raft.LastIndex()
	if has < index || has+maxLag < last {
		return serverStats{}, fmt.Errorf("%q has not caught up: it has %d of %d entries", id, has, last)
	}
	stats, err := t.health.probeWithin(ctx, id, max(pollTimeout, t.linkAllowance(id)))
	if err != nil {
		err = fmt.Errorf("%q is unreachable: %w", id, err)
	}
	return stats, err
}
