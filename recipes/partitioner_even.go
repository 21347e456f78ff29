// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"hash/crc32"
	"maps"
	"slices"
)

// Even returns a function for [Partitioner.Planner] that gives all instances the
// same number of shards, give or take one, with as few moves as possible. It
// takes at most the given number of shards away from their owners at a time, and
// waits until they are loaded before it moves more. A number below 1 counts as
// 1. Shards that have no owner, such as those of an instance that has crashed,
// are assigned immediately, whatever the limit.
//
// If Load fails, Even moves the shard to an instance on which it has not failed.
// A shard that has failed on all instances is tried again once [Fleet.Failed] no
// longer lists one of them. Even avoids giving more shards to an instance that is
// listed for three shards that others may be able to load, and to an instance that
// has yet to load its first shard. Shards that keep failing count against the
// limit when Even balances, except for one, and one more for every hundred shards.
//
// Even also works on a part of a Fleet. To balance within a zone, or around
// pinned shards, call it from your own Planner with fewer Items or Hosts.
func Even(moves int) func(context.Context, Fleet) (Plan, error) {
	return func(ctx context.Context, f Fleet) (Plan, error) {
		path, _ := ctx.Value(groupPath{}).(string)
		e := newEvenPlan(f, max(moves, 1), path)
		e.place()
		e.drain()
		e.balance()
		return e.plan, nil
	}
}

// groupPath is the key under which a Planner's context has the group's path. Even
// breaks ties by it, so that small groups do not all prefer the same instances.
type groupPath struct{}

// suspectFailures is how many shards an instance must fail to load before Even
// blames the instance rather than the shards.
const suspectFailures = 3

// evenPlan is a plan that Even is making.
type evenPlan struct {
	fleet   Fleet
	plan    Plan
	hosts   map[string]*evenHost
	staying []*evenHost // in the order in which they win a tie
	budget  int         // how many more shards may start to move
	failing int         // how many shards are unserved, and not on their way
}

type evenHost struct {
	Host
	id       string
	items    []string // its shards in the plan
	failures int      // how many shards it has failed to load, unless they fail on others too
	unloaded int      // how many of items it has yet to load
	serves   bool     // it serves a shard
	loads    bool     // a shard of the last plan is still on its way to it
}

func newEvenPlan(f Fleet, moves int, path string) *evenPlan {
	e := &evenPlan{fleet: f, plan: make(Plan, len(f.Items)), hosts: map[string]*evenHost{}, budget: moves}
	for _, id := range slices.Sorted(maps.Keys(f.Hosts)) {
		h := &evenHost{Host: f.Hosts[id], id: id}
		e.hosts[id] = h
		if !h.Leaving {
			e.staying = append(e.staying, h)
		}
	}
	if len(e.staying) > 0 {
		n := crc32.ChecksumIEEE([]byte(path)) % uint32(len(e.staying))
		e.staying = slices.Concat(e.staying[n:], e.staying[:n])
	}
	for _, id := range f.Serving {
		if h := e.hosts[id]; h != nil {
			h.serves = true
		}
	}
	for _, item := range f.Items {
		if h := e.hosts[f.Plan.Owner(item)]; h != nil && e.arriving(item, h) {
			h.loads = true
		}
	}
	for item, ids := range f.Failed {
		for _, id := range ids {
			if server := f.Serving[item]; e.hosts[id] != nil && server != id && (server != "" || len(ids) == 1) {
				e.hosts[id].failures++
			}
		}
	}
	return e
}

func (h *evenHost) has(item string) bool {
	_, missing := slices.BinarySearch(h.Missing, item)
	return !missing
}

// These are the ranks of an instance as a home for a shard, the best first.
const (
	healthy = iota
	suspect // it fails to load other shards, or has yet to load its first
	failed  // it has failed to load this shard
	unable  // it does not have the shard in its list
)

func (e *evenPlan) rank(h *evenHost, item string) int {
	switch {
	case !h.has(item):
		return unable
	case slices.Contains(e.fleet.Failed[item], h.id):
		return failed
	case h.failures >= suspectFailures, h.loads && !h.serves:
		return suspect
	}
	return healthy
}

// best returns the instance with the fewest shards among those of the best rank.
func (e *evenPlan) best(item string, among []*evenHost) (best *evenHost, rank int) {
	rank = unable
	for _, h := range among {
		if rank == healthy && len(h.items) >= len(best.items) {
			continue
		}
		if r := e.rank(h, item); r < rank || r == rank && r != unable && len(h.items) < len(best.items) {
			best, rank = h, r
		}
	}
	return best, rank
}

func (e *evenPlan) give(item string, to *evenHost) {
	e.plan[item] = []string{to.id}
	to.items = append(to.items, item)
}

// arriving reports whether a shard is on its way to h. A shard that fails there
// is not, or it would keep the shards of a leaving instance from moving.
func (e *evenPlan) arriving(item string, h *evenHost) bool {
	f := e.fleet
	return f.Serving[item] != h.id && f.Retrying[item] != h.id && !slices.Contains(f.Failed[item], h.id)
}

// place keeps the shards where they are if it can, and finds a home for the rest.
func (e *evenPlan) place() {
	var homeless []string
	for _, item := range e.fleet.Items {
		h := e.hosts[e.fleet.Plan.Owner(item)]
		if h != nil && h.has(item) && (e.fleet.Serving[item] == h.id || !h.Leaving && e.rank(h, item) != failed) {
			e.keep(item, h)
		} else {
			homeless = append(homeless, item)
		}
	}
	for _, item := range homeless {
		from := e.hosts[e.fleet.Plan.Owner(item)]
		to, rank := e.best(item, e.staying)
		if from != nil && from.has(item) && (rank == unable || rank == failed && !from.Leaving) {
			to = from
		}
		if to != nil {
			e.keep(item, to)
		}
	}
}

func (e *evenPlan) keep(item string, h *evenHost) {
	e.give(item, h)
	if e.fleet.Serving[item] != h.id && (len(e.fleet.Failed[item]) > 0 || e.arriving(item, h)) {
		h.unloaded++
	}
	if e.arriving(item, h) {
		e.budget--
	} else if e.fleet.Serving[item] != h.id {
		e.failing++
	}
}

// drain moves the shards of the instances that are leaving.
func (e *evenPlan) drain() {
	for _, id := range slices.Sorted(maps.Keys(e.hosts)) {
		if from := e.hosts[id]; from.Leaving {
			for i := 0; i < len(from.items) && e.budget > 0; i++ {
				if to, _ := e.best(from.items[i], e.staying); to != nil {
					e.give(from.items[i], to)
					e.budget--
				}
			}
		}
	}
}

// balance moves shards from the fullest instances to the emptiest. These moves
// can wait, and may be why shards are failing, so such shards use up the budget.
// A few are exempt, or one corrupt shard could stop all balancing permanently.
func (e *evenPlan) balance() {
	e.budget -= max(0, e.failing-1-len(e.fleet.Items)/100)
	for e.budget > 0 && e.moveOne() {
		e.budget--
	}
}

func (e *evenPlan) moveOne() bool {
	hosts := slices.Clone(e.staying)
	slices.SortStableFunc(hosts, func(a, b *evenHost) int { return cmp.Compare(len(b.items), len(a.items)) })
	for _, from := range hosts {
		if len(hosts[len(hosts)-1].items)+1 >= len(from.items) {
			return false
		}
		// A shard that has yet to load may be broken, although no failure is listed
		// just now. Such a shard is passed around, and must displace no other.
		share := len(from.items) - from.unloaded
		emptier := slices.IndexFunc(hosts, func(h *evenHost) bool { return len(h.items)+1 < share })
		if emptier < 0 {
			continue
		}
		for i, item := range from.items {
			if e.fleet.Serving[item] != from.id {
				continue
			}
			if to, rank := e.best(item, hosts[emptier:]); rank == healthy {
				from.items = slices.Delete(from.items, i, i+1)
				e.give(item, to)
				return true
			}
		}
	}
	return false
}
