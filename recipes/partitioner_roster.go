// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"log/slog"
	"slices"
	"time"

	"github.com/zk/zk"
)

// An instance is steady once it has been continuously present in the group, or
// continuously absent, for steadyQuiets*Quiet. It is flapping if, flapStays
// times in a row, it has joined and then left before it became steady. It stops
// flapping once it is steady.
const (
	flapStays    = 2
	steadyQuiets = 10
)

// roster is one instance's history of who has joined and left a Partitioner's
// group. It decides which instances take part in an assignment, and leaves out
// those that are flapping or have only just joined.
//
// The rosters of different instances may disagree for a while. That cannot give
// a shard two owners, because the shards' locks decide ownership. With
// Rendezvous, leaving an instance out cannot cause a shard to have no owner
// either, because each instance always includes itself in its own roster.
type roster struct {
	self    string
	quiet   time.Duration
	log     *slog.Logger
	members []Member         // sorted by ID, then by token
	stays   map[string]*stay // by instance ID; nil before the first call of observe
}

// stay describes the current period during which an instance ID has been
// continuously in the group, or continuously absent from it.
type stay struct {
	token zk.Token // the token of the ID's newest znode; 0 while the ID is absent
	since time.Time
	short int // how many times in a row the instance left soon after joining
}

// observe updates the roster with the group's current members. It also clears
// the flapping history of instances that have been present or absent for long
// enough.
func (r *roster) observe(members []Member, now time.Time) {
	newest := map[string]zk.Token{}
	for _, m := range members {
		newest[m.ID] = m.Token
	}
	r.members = members
	if r.stays == nil {
		r.stays = map[string]*stay{}
		for id, token := range newest {
			// This is our first look at the group, so we do not know how long
			// the instance has been in it. Its next departure must therefore
			// not count towards flapping. To cancel that departure out, the
			// count of brief memberships starts at -1.
			r.stays[id] = &stay{token: token, since: now, short: -1}
		}
	}
	for id := range newest {
		if r.stays[id] == nil {
			r.stays[id] = &stay{since: now}
		}
	}
	for id, s := range r.stays {
		steady := now.Sub(s.since)/steadyQuiets >= r.quiet
		if steady {
			s.short = 0
		}
		switch {
		case s.token != newest[id]:
			if s.token != 0 && !steady {
				s.short++
				if s.short == flapStays && id != r.self {
					r.log.Warn("member of a Partitioner is flapping: it gets no shards until it stays", "id", id)
				}
			}
			s.token, s.since = newest[id], now
		case s.token == 0 && steady:
			delete(r.stays, id)
		}
	}
}

func (r *roster) flaps(id string) bool { return id != r.self && r.stays[id].short >= flapStays }

// candidates returns the group members that are not flapping.
func (r *roster) candidates() []Member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m Member) bool { return r.flaps(m.ID) })
}

// settled returns the instances that take part in an assignment. An instance
// takes part if it is not flapping, and has been in the group for at least the
// Quiet period. A newer instance is left out, because it would not take its
// shards yet, and might never take them.
//
// The second result is false if the list may change over time even though
// nobody joins or leaves.
func (r *roster) settled(now time.Time) (members []Member, final bool) {
	members = slices.DeleteFunc(r.candidates(), func(m Member) bool {
		return m.ID != r.self && now.Sub(r.stays[m.ID].since) < r.quiet
	})
	for id := range r.stays {
		if r.flaps(id) {
			return members, false
		}
	}
	return members, len(members) == len(r.members)
}

// oldestTwin detects a duplicate ID. If several group members have this
// instance's ID, it returns the token of the oldest of them. Otherwise it
// returns 0.
func (r *roster) oldestTwin() zk.Token {
	i := slices.IndexFunc(r.members, func(m Member) bool { return m.ID == r.self })
	if i < 0 || i+1 == len(r.members) || r.members[i+1].ID != r.self {
		return 0
	}
	return r.members[i].Token
}

// sameMembers reports whether two lists have the same znodes.
func sameMembers(a, b []Member) bool {
	return slices.EqualFunc(a, b, func(a, b Member) bool { return a.ID == b.ID && a.Token == b.Token })
}
