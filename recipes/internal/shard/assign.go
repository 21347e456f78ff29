// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"maps"
	"slices"
)

// assignment is the input from which Assign makes a plan.
type assignment struct {
	among []member
	lists map[digest]*List
}

func (a assignment) equal(b assignment) bool {
	return slices.Equal(a.among, b.among) && maps.Equal(a.lists, b.lists)
}

// newAssignment returns the assignment among the given members.
func (s *state) newAssignment(among []member) assignment {
	a := assignment{among: among, lists: map[digest]*List{}}
	for _, m := range among {
		if l := s.known[m.list]; l != nil && m.run != "" {
			a.lists[m.list] = l
		}
	}
	return a
}

// plan calls assign, usually once, and returns a plan that has a key for each
// shard of a.lists. assign always gets a member's whole list, even if only a few
// of its shards are to be placed, because it may rely on their number or their
// positions.
func (a assignment) plan(assign func(members, items []string) map[string]string) map[string][]string {
	plan := map[string][]string{}
	for _, share := range a.shares() {
		var ids []string
		for _, m := range a.among {
			if m.run == "" || slices.Contains(share.lists, m.list) { // kazoo does not say which shards it has
				ids = append(ids, m.id)
			}
		}
		owners := assign(slices.Compact(ids), slices.Clone(a.shortest(share.lists).names))
		for _, item := range share.items {
			plan[item] = nil
			if id := owners[item]; id != "" {
				plan[item] = []string{id}
			}
		}
	}
	return plan
}

// shortest returns the shortest of the given lists.
func (a assignment) shortest(lists []digest) (shortest *List) {
	for _, d := range lists {
		if l := a.lists[d]; shortest == nil || len(l.names) < len(shortest.names) {
			shortest = l
		}
	}
	return shortest
}

// share is a set of shards, to be divided among the members that have one of
// the given lists.
type share struct {
	lists []digest
	items []string
}

func (a assignment) shares() (shares []share) {
	digests := slices.Sorted(maps.Keys(a.lists))
	var items []string
	for _, l := range a.lists {
		items = append(items, l.names...)
	}
	slices.Sort(items)
	for _, item := range slices.Compact(items) {
		having := slices.DeleteFunc(slices.Clone(digests), func(d digest) bool { return !a.lists[d].has(item) })
		i := slices.IndexFunc(shares, func(s share) bool { return slices.Equal(s.lists, having) })
		if i < 0 {
			i, shares = len(shares), append(shares, share{lists: having})
		}
		shares[i].items = append(shares[i].items, item)
	}
	return shares
}

// complete returns a Planner's plan with a key for each offered shard and no
// other. A shard whose owner does not have it in its list is given to one of
// the members that do, so that an added shard need not wait for the rollout.
func (s *state) complete(plan map[string][]string, items []string, among []member) map[string][]string {
	lists := map[string]digest{}
	for _, m := range among {
		lists[m.id] = m.list
	}
	full := make(map[string][]string, len(items))
	for _, item := range items {
		ids := plan[item]
		full[item] = slices.Clone(ids)
		d, present := lists[first(ids)]
		if !present || len(s.offered) == 1 && d == s.offered[0] || s.known[d].has(item) {
			continue
		}
		var able []string
		for _, m := range among {
			if s.seats[m.run].Leaving == 0 && s.known[m.list].has(item) {
				able = append(able, m.id)
			}
		}
		id := first(s.planned(item))
		if !slices.Contains(able, id) {
			id = Rendezvous(able, item)
		}
		if id != "" {
			full[item][0] = id
		}
	}
	return full
}
