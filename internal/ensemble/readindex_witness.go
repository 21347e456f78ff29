// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"slices"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// witness is a member that has sent its term with a request to the leader. It has read that
// term after its own caller began, so the term proves as much as a response in a round. But it
// does so for this request only (D15). The term is 0 from an earlier release.
type witness struct {
	raftnet.Identity
	term uint64
}

// confirmFor is confirm for a leader. It needs no round if the witness and the leader are a quorum.
func (r *ReadIndex) confirmFor(ctx context.Context, l *leadership, w witness) (state.Zxid, error) {
	if err := l.awaitEpoch(ctx); err != nil {
		return 0, err
	}
	n := r.node
	committed := n.raft.CommitIndex()
	if w.term == l.term && r.formsQuorum(w) && n.store.Term() == l.term {
		return r.awaitApplied(ctx, l, committed)
	}
	zxid, term, err := r.confirm(ctx)
	if err == nil && term != l.term {
		err = errNotLeader
	}
	return zxid, err
}

// formsQuorum reports whether a witness and this member are a majority of the voters.
func (r *ReadIndex) formsQuorum(w witness) bool {
	voters, self := r.node.voters(), r.node.cfg.ID
	return len(voters) <= 3 && w.ID != self && slices.Contains(voters, w.ID) && slices.Contains(voters, self) &&
		r.peers.checkStorage(w.Identity) == nil
}
