// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"io"

	"github.com/hashicorp/raft"
)

// fencedTransport keeps the responses of later generations from raft, which would
// adopt their terms. A peer may enter one after it has admitted the request.
// It also asks for no vote while this member may not campaign.
type fencedTransport struct{ *transport }

func checkResponse(err error, asked, answered uint64) error {
	if err == nil && generationOf(answered) > generationOf(asked) {
		return errOtherGeneration
	}
	return err
}

func (t fencedTransport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	err := t.transport.AppendEntries(id, addr, args, resp)
	return checkResponse(err, args.Term, resp.Term)
}

func (t fencedTransport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	err := t.transport.InstallSnapshot(id, addr, args, resp, data)
	return checkResponse(err, args.Term, resp.Term)
}

func (t fencedTransport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if !t.node.mayCampaign() {
		return errUnfinished
	}
	err := t.transport.RequestVote(id, addr, args, resp)
	return checkResponse(err, args.Term, resp.Term)
}

func (t fencedTransport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if !t.node.mayCampaign() {
		return errUnfinished
	}
	err := t.transport.RequestPreVote(id, addr, args, resp)
	return checkResponse(err, args.Term, resp.Term)
}
