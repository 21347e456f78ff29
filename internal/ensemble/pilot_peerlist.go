// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"errors"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
)

// With Config.FollowPeers each member reports its Peers in the health poll, and
// the leader changes the configuration to the list that they agree on (D58).

// peerList is a member's list. A poll names the digest that it expects, and the
// response has the list only if that is another. Otherwise the leader would
// read n lists of n members in each poll (D57).
type peerList struct {
	*autopilot.List        // nil without Config.FollowPeers
	digest          uint64 // 0 without Config.FollowPeers, or if the member is of an earlier release
}

func (h *health) ownList() peerList { return *cmp.Or(h.list.Load(), new(peerList)) }

// expectedList returns the list that a member has last reported. Without one it
// guesses this member's own, so that a new leader need not fetch them all.
func (h *health) expectedList(id string) peerList {
	if last := h.roster.get(id).lastAnswer().list; last.digest != 0 {
		return last
	}
	return h.ownList()
}

func appendList(b []byte, l *autopilot.List) []byte {
	b = codec.AppendBool(b, l != nil)
	if l == nil {
		return b
	}
	return state.AppendIDs(state.AppendIDs(state.AppendIDs(b, l.Voters), l.Observers), l.Dropped)
}

func readList(r *codec.Reader) *autopilot.List {
	if !r.Bool() {
		return nil
	}
	return &autopilot.List{Voters: state.ReadIDs(r), Observers: state.ReadIDs(r), Dropped: state.ReadIDs(r)}
}

// followLists makes the next change towards the list that the members agree on.
// config is the index of the configuration that servers describes.
func (p *pilot) followLists(l *leadership, config uint64, servers []autopilot.Server, answers map[string]serverStats) {
	n := p.node
	lists := map[string]*autopilot.List{n.cfg.ID: p.health.ownList().List}
	for id, stats := range answers {
		lists[id] = stats.list.List
	}
	a := autopilot.Follow(servers, lists)
	if a.Kind == autopilot.None || a.Kind == autopilot.Remove && !n.canReplace() || !l.changes.begin() {
		return
	}
	defer l.changes.end()
	if n.configIndex() != config {
		return
	}
	var err error
	var change string
	switch a.Kind {
	case autopilot.Promote:
		change, err = "promoted to voter", p.changes.promote(l.ctx, l, a.ID)
	case autopilot.Demote:
		change, err = "demoted to observer", p.changes.withdrawVote(l.ctx, l, a.ID)
	default:
		change, err = "removed", p.changes.forget(l.ctx, l, a.ID)
	}
	switch {
	case err == nil:
		n.log.Warn("the list of members was edited: member "+change, "member", a.ID)
	case l.ctx.Err() == nil && !errors.Is(err, errNotLeader):
		n.log.Warn("could not follow the list of members", "member", a.ID, "err", err)
	}
}
