// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"slices"
	"strings"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/ensemble/autopilot"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// With Config.FollowPeers each member reports its Peers in the health poll, and
// the leader changes the configuration to the list that they agree on (D58).

// loadList sets the list that this member reports. The store remembers who has
// been on it, which tells a dropped member from one that has joined in another
// way. Call it once raft runs, and before the boot is finished.
func (h *health) loadList() error {
	n, list := h.node, new(autopilot.List)
	if !n.cfg.FollowPeers {
		return nil
	}
	var listed []string
	for _, p := range slices.SortedFunc(slices.Values(n.cfg.Peers), func(a, b Peer) int {
		return strings.Compare(a.ID, b.ID)
	}) {
		listed = append(listed, p.ID)
		if p.Voter {
			list.Voters = append(list.Voters, p.ID)
		} else {
			list.Observers = append(list.Observers, p.ID)
		}
	}
	before, err := n.store.Listed()
	for _, s := range n.servers() {
		id := string(s.ID)
		first := before == nil && string(s.Address) == id // it has bootstrapped, and so was on a list
		if (first || slices.Contains(before, id)) && !slices.Contains(listed, id) {
			list.Dropped = append(list.Dropped, id)
		}
	}
	if now := append(listed, list.Dropped...); err == nil && !slices.Equal(now, before) {
		err = n.store.SetListed(now)
	}
	if err != nil {
		return &zkerr.Error{Op: "open", Path: n.cfg.Dir, Code: state.ErrSystem, Err: err}
	}
	h.list = list
	return nil
}

func appendList(b []byte, l *autopilot.List) []byte {
	b = codec.AppendBool(b, l != nil)
	if l == nil {
		return b
	}
	for _, ids := range [...][]string{l.Voters, l.Observers, l.Dropped} {
		b = codec.AppendUvarint(b, uint64(len(ids)))
		for _, id := range ids {
			b = codec.AppendString(b, id)
		}
	}
	return b
}

func readList(r *codec.Reader) *autopilot.List {
	if !r.Bool() {
		return nil
	}
	l := new(autopilot.List)
	for _, ids := range [...]*[]string{&l.Voters, &l.Observers, &l.Dropped} {
		for n := r.Uvarint(); n > 0 && r.Err() == nil; n-- {
			*ids = append(*ids, r.String())
		}
	}
	return l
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
