// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"math"

	"github.com/hashicorp/raft"
)

// Extend is Append for entries that follow one of prevTerm in this member's log.
func (n *Net) Extend(ctx context.Context, precondition func() bool, term, prevTerm uint64, entries ...*raft.Log) error {
	got, err := n.deliverLocal(ctx, precondition, &raft.AppendEntriesRequest{
		RPCHeader:    localHeader,
		Term:         term,
		PrevLogEntry: entries[0].Index - 1,
		PrevLogTerm:  prevTerm,
		Entries:      entries,
	})
	if err == nil && !got.(*raft.AppendEntriesResponse).Success {
		return errAbandoned // raft has seen a newer term, or has another log
	}
	return err
}

// TimeoutNow makes this member's own raft campaign, as a leadership transfer
// would, if precondition is still true. precondition is called after raft has
// answered all earlier requests, because it may have voted for another
// candidate meanwhile. TimeoutNow returns once raft has taken the request, or
// it was dropped.
func (n *Net) TimeoutNow(ctx context.Context, precondition func() bool) error {
	_, err := n.deliverLocal(ctx, precondition, &raft.TimeoutNowRequest{RPCHeader: localHeader})
	return err
}

// AbandonPreVote makes this member's own raft a follower again, if it is waiting
// for pre-votes in term and precondition is still true. Raft ignores TimeoutNow
// until then.
//
// Any AppendEntries of that term has this effect. This one fits no log, so raft
// rejects it, and does not count it as contact with a leader.
func (n *Net) AbandonPreVote(ctx context.Context, precondition func() bool, term uint64) error {
	unfit := &raft.AppendEntriesRequest{RPCHeader: localHeader, Term: term, PrevLogEntry: math.MaxInt64}
	_, err := n.deliverLocal(ctx, precondition, unfit)
	return err
}

// AwaitRaft returns once raft's main goroutine has finished what it was doing. Raft
// rejects a request of term 0, and changes nothing.
func (n *Net) AwaitRaft(ctx context.Context) error {
	_, err := n.deliverLocal(ctx, nil, &raft.AppendEntriesRequest{RPCHeader: localHeader})
	return err
}

// Append makes this member's own raft append entries from the first index on,
// as if the leader of term had sent them, if precondition is still true.
func (n *Net) Append(ctx context.Context, precondition func() bool, term uint64, entries ...*raft.Log) error {
	got, err := n.deliverLocal(ctx, precondition, &raft.AppendEntriesRequest{
		RPCHeader: localHeader,
		Term:      term,
		Entries:   entries,
	})
	if err == nil && !got.(*raft.AppendEntriesResponse).Success {
		return errAbandoned // raft has seen a newer term
	}
	return err
}

var localHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}

// deliverLocal gives this member's own raft a request.
func (n *Net) deliverLocal(ctx context.Context, precondition func() bool, cmd any) (any, error) {
	if n.cfg.Stalled() {
		return nil, ErrStalled
	}
	both, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(n.ctx, cancel)
	got, err := n.inbox.deliver(both, raftRequest{precondition: precondition}, cmd)
	stop()
	cancel()
	if err != nil {
		return nil, n.preferCause(ctx, err)
	}
	return got.Response, got.Error
}
