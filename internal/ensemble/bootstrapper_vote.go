// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"slices"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// A join ends when the leader has added the member, and has decided on its vote. The
// configuration cannot tell an unfinished join from a demotion, and a part of the log may
// show the vote of an earlier data directory. So the marker join has one of these, or nothing.
const (
	joinAsked = "asked" // the member asks again after a restart, and is not ready
	joinVoted = "voted" // it has had its vote, so only an operator can have taken that
)

func (n *node) joinIs(stage string) bool { return slices.Contains(n.markers.join.get(), stage) }

func (n *node) setJoin(stage ...string) {
	n.markers.join.update(func([]string) []string { return stage })
}

// hasOwnVote reports whether the state gives a vote to this very data directory.
func (n *node) hasOwnVote(st *state.State) bool {
	voter, _ := st.Server(n.cfg.ID)
	r := st.Member(n.cfg.ID)
	return voter && r != nil && r.Storage == n.store.StorageID
}

// copiesFounder reports whether this member replaces one that once ran alone, and has
// copied the log only up to that time. Raft would elect it without asking anyone.
func (n *node) copiesFounder() bool {
	id := n.cfg.ID
	return n.joinIs(joinAsked) && !n.life.booting() &&
		slices.Equal(n.voters(), []string{id}) && string(n.raftAddress(id)) != n.store.StorageID
}

// reviewJoin decides at a start whether a member with Config.Join asks to be added. One with
// a log asks for a vote that it has never had, as when NonVoter was switched off.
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

// AwaitsVote reports whether this member has asked for a vote, and the leader has not decided
// yet. The quorum may not survive the stop of another member meanwhile.
func (e *Ensemble) AwaitsVote() bool { return e.node.joinIs(joinAsked) && e.node.cfg.wantsVote() }

// Ready is ReadIndex.Ready, and also waits while AwaitsVote is true.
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
