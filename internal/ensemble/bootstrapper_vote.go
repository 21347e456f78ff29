// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"slices"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// A join is finished when the leader has added the member and has decided
// whether it gets a vote. A restarted member cannot read that from the
// configuration: an unfinished join looks the same as a demotion, and a partly
// copied log may show a vote that belonged to an earlier data directory with
// the same member ID.
//
// The member therefore stores its progress in the join marker, which is either
// empty or holds one of these values.
const (
	joinAsked = "asked" // the join is unfinished: the member is not ready, and asks again after a restart
	joinVoted = "voted" // the member got its vote, so if it has none now, an operator has demoted it
)

func (n *node) joinIs(stage string) bool { return slices.Contains(n.markers.join.get(), stage) }

func (n *node) setJoin(stage ...string) {
	n.markers.join.update(func([]string) []string { return stage })
}

// hasOwnVote reports whether st lists this member as a voter with its current
// data directory. A vote that was given to an earlier data directory with the
// same member ID does not count.
func (n *node) hasOwnVote(st *state.State) bool {
	voter, _ := st.Server(n.cfg.ID)
	r := st.Member(n.cfg.ID)
	return voter && r != nil && r.Storage == n.store.StorageID
}

// copiesFounder reports whether this member must not campaign because its
// partly copied log shows it as the only voter. This happens when it joins as
// the replacement of a member that once was the only voter, and has so far
// copied only the entries from that time. Raft would then elect this member
// without asking anyone.
func (n *node) copiesFounder() bool {
	id := n.cfg.ID
	return n.joinIs(joinAsked) && !n.life.booting() &&
		slices.Equal(n.voters(), []string{id}) && string(n.raftAddress(id)) != n.store.StorageID
}

// reviewJoin is called when a member with Config.Join starts. It decides
// whether the member has to send a join request, and stores the decision in the
// join marker. A member without a log has to. A member with a log sends another
// request if it wants a vote and has never had one, for example after
// Config.NonVoter was switched off.
func (n *node) reviewJoin(fresh bool) {
	switch cfg := n.cfg; {
	case len(cfg.Join) == 0 || n.joinIs(joinAsked):
	case fresh:
		n.setJoin(joinAsked)
	case cfg.NonVoter || n.isVoter(cfg.ID):
		n.endJoin()
	case !n.joinIs(joinVoted):
		n.setJoin(joinAsked)
	}
}

func (n *node) endJoin() {
	if n.cfg.expectsVote() {
		n.setJoin(joinVoted)
	} else {
		n.setJoin()
	}
}

// HasCopy reports whether this member has caught up with its ensemble at some
// time, possibly before it was restarted.
func (e *Ensemble) HasCopy() bool {
	// Read the ID first, because persistCluster stores it after the marker.
	return e.Reads.Current() || e.node.store.Ensemble() != "" && len(e.node.markers.copying.get()) == 0
}

// AwaitsVote reports whether this member has asked to join as a voter, and the
// leader has not yet decided. Until the leader has decided, stopping another
// member may cost the ensemble its quorum.
func (e *Ensemble) AwaitsVote() bool { return e.node.joinIs(joinAsked) && e.node.cfg.wantsVote() }

// Ready waits as ReadIndex.Ready does, and then waits until AwaitsVote is
// false.
func (e *Ensemble) Ready(ctx context.Context) error {
	if err := e.Reads.Ready(ctx); err != nil {
		return err
	}
	for e.AwaitsVote() {
		switch cause := e.Life.sleep(ctx, retryEvery); {
		case cause == state.ErrClosed:
			return cause
		case cause != nil:
			err := fmt.Errorf("%w; this member has not got its vote yet", cause)
			return &zkerr.Error{Op: "join", Code: state.ErrUnavailable, Err: err}
		}
	}
	return nil
}
