// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"io"

	"github.com/hashicorp/raft"
)

// fencedTransport wraps transport to keep this member's raft from adopting a
// term of a later generation. A new generation begins whenever the quorum is
// recovered (D55). A peer that has a log rejects requests from other
// generations. However, a peer may enter a new generation while it is handling
// a request, and then respond with the new term. fencedTransport turns such a
// response into an error.
//
// fencedTransport also fails all requests for votes and pre-votes while this
// member is not allowed to campaign.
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
