// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"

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
