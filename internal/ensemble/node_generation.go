// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Recovering a lost quorum forks the log. The voters that the recovery excluded
// may come back later, and form a quorum of their own. Raft alone would then
// let whichever side has the higher term overwrite the other side's log.
//
// To keep the two sides of a recovery from overwriting each other, the upper 32
// bits of a term hold a generation, which each recovery raises. Requests and
// responses from another generation never reach raft (D55). A member stores a
// term before it stores anything else from that term, so this separation also
// holds after a crash.

const (
	generationShift = 32

	// generationSteps is the upper limit of the random amount by which a
	// recovery raises the generation. The amount is random so that recoveries
	// that are unaware of each other end up in different generations.
	generationSteps = 1 << 12
)

var errOtherGeneration = fmt.Errorf("%w: a recovery of the quorum has separated the two members",
	state.ErrOtherHistory)

func generationOf(term uint64) uint64 { return term >> generationShift }

// firstTermOf returns the first term of a generation. A recovery uses this term
// for the promises that the survivors make, and for the generation's first two
// entries.
func firstTermOf(generation uint64) uint64 { return generation << generationShift }

// isElected reports whether a term can have an elected leader. This is true of
// every term except the first term of a generation. That term is reserved for
// the quorum recovery that starts the generation: the survivors store it as
// their promise to take part, and the recovery's log entries carry it.
func isElected(term uint64) bool { return term > firstTermOf(generationOf(term)) }

// generation returns this member's generation. The member accepts no raft
// messages from other generations.
func (n *node) generation() uint64 { return generationOf(n.store.Term()) }

// committedGeneration returns the generation of the applied state. It returns 0
// until this member knows that the quorum recovery which started that
// generation has succeeded. The members that a recovery excludes need not stop
// serving before it has succeeded.
func (n *node) committedGeneration() uint64 {
	var term uint64
	n.machine.ReadAny(func(st *state.State) { term = st.Term })
	if !isElected(term) || generationOf(term) == generationIn(n.markers.unfinished.get()) {
		return 0
	}
	return generationOf(term)
}

// admitGeneration rejects raft requests from other generations. A member with
// an empty log accepts them, because it has no data to lose and can follow any
// leader.
func (n *node) admitGeneration(rpc any) error {
	var term uint64
	switch rpc := rpc.(type) {
	case *raft.AppendEntriesRequest:
		term = rpc.Term
	case *raft.InstallSnapshotRequest:
		term = rpc.Term
	case *raft.RequestVoteRequest:
		term = rpc.Term
	case *raft.RequestPreVoteRequest:
		term = rpc.Term
	default: // TimeoutNow has no term, and only starts an election
		return nil
	}
	if generationOf(term) != n.generation() && n.lastIndex() > 0 {
		return errOtherGeneration
	}
	return nil
}

// superseded reports whether this member knows that the ensemble has been
// recovered without it.
func (n *node) superseded() bool {
	values := n.markers.superseded.get()
	return len(values) > 0 && generationIn(values) > n.generation()
}

// newestGeneration returns the newest generation whose recovery this member
// knows to have succeeded, whether or not the recovery included this member.
func (n *node) newestGeneration() uint64 {
	return max(n.committedGeneration(), generationIn(n.markers.superseded.get()))
}

// servingLeader is like leader, but returns "" if the ensemble has been
// recovered without this member, because this member's leader was then excluded
// too.
func (n *node) servingLeader() string {
	if n.superseded() {
		return ""
	}
	return n.leader()
}

func (n *node) stopLeftBehind() {
	n.life.fail(&zkerr.Error{Op: "member", Code: state.ErrWiped, Err: errors.New(leftBehind)})
}
