// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
)

// This file searches for another history, meaning a second tree that could
// grant the same locks as this one. That tree belongs either to another
// ensemble, after a split brain (D26), or to a later generation of this
// ensemble, after a recovery of the quorum (D55). Every such search takes its
// addresses from peers.addresses, and calls them with peers.search.

// addresses lists the places to search for another ensemble, or for a later
// generation of this one.
type addresses struct {
	given   []string // from the configuration or Discover
	members []string
	leftOut []string // of the members that recoveries of the quorum have left out
}

func (a addresses) all() []string { return slices.Concat(a.given, a.members, a.leftOut) }

func (p *peers) addresses(ctx context.Context) addresses {
	cfg := p.node.cfg
	a := addresses{given: cfg.givenAddrs(), leftOut: p.node.markers.leftOut.get()}
	if cfg.Discover != nil {
		found, _ := p.discover(ctx) // if Discover fails, the search uses the other addresses
		a.given = append(a.given, found...)
	}
	a.members = p.memberAddrs(ctx, p.others())
	return a
}

func (p *peers) memberAddrs(ctx context.Context, ids []string) (addrs []string) {
	for _, id := range ids {
		addrs = append(addrs, p.addrOf(ctx, id))
	}
	return addrs
}

// sighting describes the instance that a search has found at one address.
type sighting struct {
	who   raftnet.Identity // zero if nothing responded; Cluster shows which ensemble it belongs to
	later bool             // the instance has recovered the quorum without this member
	rival rival
}

// search makes one hello call to each address, and returns what it found, by
// address. If it finds that the quorum was recovered without this member, the
// member stops serving immediately (see learnGeneration).
func (p *peers) search(ctx context.Context, addrs []string) map[string]sighting {
	found, _ := gather(without(union(addrs), []string{"", p.node.cfg.Advertise}), func(addr string) (sighting, error) {
		who, err := p.hello(ctx, addr)
		return sighting{who, errors.Is(err, state.ErrOtherHistory), rivalIn(err)}, nil
	})
	return found
}

// successors returns, in sorted order, the addresses at which a search has
// found instances that have recovered the quorum without this member.
func successors(found map[string]sighting) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(found)), func(addr string) bool { return !found[addr].later })
}
