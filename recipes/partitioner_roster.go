// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"log/slog"
	"slices"
	"time"

	"github.com/zk/zk"
)

// A member flaps if it has left the group flapStays times in a row, each time
// within steadyQuiets times Quiet of joining. It stops flapping once it has been
// present, or absent, for that long.
const (
	flapStays    = 2
	steadyQuiets = 10
)

// roster is what one member of a Partitioner has seen of the group over time.
// It decides who counts in an assignment. Members may disagree for a while,
// which is safe because of the locks. Each always counts itself, so with
// Rendezvous no shard loses its owner because somebody is left out.
type roster struct {
	self    string
	quiet   time.Duration
	log     *slog.Logger
	members []Member         // sorted by id, then by token
	stays   map[string]*stay // by id; nil before the first observation
}

// stay is the current presence or absence of an id.
type stay struct {
	token zk.Token // of its newest znode; 0 while it is away
	since time.Time
	short int // stays in a row that were short
}

// observe takes note of the group's members, and of the time that has passed.
func (r *roster) observe(members []Member, now time.Time) {
	newest := map[string]zk.Token{}
	for _, m := range members {
		newest[m.ID] = m.Token
	}
	r.members = members
	if r.stays == nil {
		r.stays = map[string]*stay{}
		for id, token := range newest {
			// The member may have joined long ago. So short begins at -1, and
			// this stay will not count.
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

// candidates returns the members that do not flap.
func (r *roster) candidates() []Member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m Member) bool { return r.flaps(m.ID) })
}

// settled returns the candidates that have been here for Quiet. The others
// would not take their shards yet, and may never do. final is false if the
// result can change by the passing of time alone.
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

// oldestTwin returns the token of the oldest member that has this member's id,
// or 0 unless there are several.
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
