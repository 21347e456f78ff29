// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
)

// With Config.FollowPeers each member reports its Peers in the health poll, and
// the leader changes the configuration to the list that they agree on (D58).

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
	lists := map[string]*autopilot.List{n.cfg.ID: p.health.list}
	for id, stats := range answers {
		lists[id] = stats.list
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
