// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"math"

	"github.com/hashicorp/raft"
)

// Extend is like [Net.Append], but adds the entries to an existing log. The
// entry that precedes them in this member's log must have the term prevTerm.
func (n *Net) Extend(ctx context.Context, precondition func() bool, term, prevTerm uint64, entries ...*raft.Log) error {
	got, err := n.deliverLocal(ctx, precondition, &raft.AppendEntriesRequest{
		RPCHeader:    localHeader,
		Term:         term,
		PrevLogEntry: entries[0].Index - 1,
		PrevLogTerm:  prevTerm,
		Entries:      entries,
	})
	if err == nil && !got.(*raft.AppendEntriesResponse).Success {
		return errAbandoned // raft has seen a newer term, or its log does not match
	}
	return err
}

// TimeoutNow makes this member's own raft start an election, as a leadership
// transfer would. It returns once raft has taken the request, or the request
// has been dropped.
//
// The request is dropped if the precondition callback returns false. The
// callback runs only after raft has answered all earlier requests, because raft
// may have voted for another candidate in one of them.
func (n *Net) TimeoutNow(ctx context.Context, precondition func() bool) error {
	_, err := n.deliverLocal(ctx, precondition, &raft.TimeoutNowRequest{RPCHeader: localHeader})
	return err
}

// AbandonPreVote turns this member's own raft back into a follower, if raft is
// waiting for pre-votes in the given term. This is needed because raft ignores
// TimeoutNow while it waits for pre-votes. AbandonPreVote has no effect if the
// precondition callback returns false.
//
// Raft stops waiting for pre-votes when it gets any AppendEntries of that term.
// AbandonPreVote sends one that cannot match any log, so raft rejects the
// request, and does not count it as contact with a leader.
func (n *Net) AbandonPreVote(ctx context.Context, precondition func() bool, term uint64) error {
	unfit := &raft.AppendEntriesRequest{RPCHeader: localHeader, Term: term, PrevLogEntry: math.MaxInt64}
	_, err := n.deliverLocal(ctx, precondition, unfit)
	return err
}

// AwaitRaft returns once raft's main goroutine has finished its current work.
// It does so by submitting a request with term 0, which raft rejects without
// changing anything.
func (n *Net) AwaitRaft(ctx context.Context) error {
	_, err := n.deliverLocal(ctx, nil, &raft.AppendEntriesRequest{RPCHeader: localHeader})
	return err
}

// Append makes this member's own raft store entries at the start of its log, as
// if a leader had sent them in the given term. It stores nothing if the
// precondition callback returns false.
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

// deliverLocal passes a locally created request to this member's own raft, and
// returns the response.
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
