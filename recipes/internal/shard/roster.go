// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"log/slog"
	"slices"
	"time"

	"github.com/zk/zk"
)

// An instance is steady once it has been in the group for steadyQuiets*Quiet
// plus a session timeout, which is how long its znode outlasts a crash. It is
// flapping if, flapStays times in a row, it has joined and then left before it
// became steady. It stops flapping once it is steady, or has been away for
// forgetAfter, which exceeds the pauses with which Kubernetes restarts it.
const (
	flapStays    = 2
	steadyQuiets = 10
	forgetAfter  = 10 * time.Minute
)

// Each change of the group or of a list of shards postpones the next
// assignment. These constants limit the total delay, in multiples of Quiet,
// because constant changes would otherwise prevent any assignment. A change of
// a list is allowed more time, because the new list has to reach every
// instance.
const (
	maxMemberDebounces = 3
	maxListDebounces   = 10
)

// roster is the history of who has joined and left the group. It decides when
// the next assignment is due, and leaves out of it the instances that are
// flapping or have only just joined.
//
// Only the elected instance acts on its roster. The others keep one so that
// they can take over without starting the history and the delay afresh.
type roster struct {
	self    string
	quiet   time.Duration
	timeout time.Duration // of a session
	log     *slog.Logger
	elected bool
	members []member         // sorted by ID, then by token
	stays   map[string]*stay // by instance ID; nil before the first call of observe

	due      time.Time // when the next assignment is due; zero if nothing has changed
	deadline time.Time // the latest time to which due may be postponed
}

// update records the group's current members.
func (r *roster) update(members []member, now time.Time) {
	before := r.candidates()
	r.observe(members, now)
	switch after := r.candidates(); {
	case !slices.EqualFunc(before, after, func(a, b member) bool { return a.token == b.token }):
		r.debounce(maxMemberDebounces, now)
	case !slices.Equal(before, after), r.due.IsZero() && len(after) < len(members): // one that flaps may become steady
		r.debounce(maxListDebounces, now)
	}
}

// debounce postpones the next assignment until one Quiet period from now. So
// that repeated changes cannot postpone it forever, debounce also sets a
// deadline, at most the given number of Quiet periods away, which later calls
// cannot extend.
func (r *roster) debounce(most int, now time.Time) {
	ripe := !r.due.IsZero() && !now.Before(r.due)
	if ripe && r.elected {
		return // the coordinator is about to assign
	}
	limit := now.Add(max(time.Duration(most)*r.quiet, r.quiet)) // the product may overflow
	if ripe || r.due.IsZero() || limit.Before(r.deadline) {
		r.deadline = limit
	}
	r.due = now.Add(min(r.quiet, r.deadline.Sub(now)))
}

// stay describes the current period during which an instance ID has been
// continuously in the group, or continuously absent from it.
type stay struct {
	token zk.Token // the token of the ID's newest znode; 0 while the ID is absent
	since time.Time
	short int // how many times in a row the instance left soon after joining

	last        member // the ID's most recent znode
	shortBefore int    // short before the instance last joined or left
}

// observe updates the roster with the group's current members. It also clears
// the flapping history of instances that have been present or absent for long
// enough.
func (r *roster) observe(members []member, now time.Time) {
	newest := map[string]member{}
	for _, m := range members {
		newest[m.id] = m
	}
	r.members = members
	if r.stays == nil {
		r.stays = map[string]*stay{}
		for id, m := range newest {
			// This is our first look at the group, so we do not know how long
			// the instance has been in it. Its next departure must therefore
			// not count towards flapping. To cancel that departure out, the
			// count of brief memberships starts at -1.
			r.stays[id] = &stay{token: m.token, last: m, since: now, short: -1}
		}
	}
	for id := range newest {
		if r.stays[id] == nil {
			r.stays[id] = &stay{since: now}
		}
	}
	for id, s := range r.stays {
		steady := (now.Sub(s.since)-r.timeout)/steadyQuiets >= r.quiet
		if s.token == 0 && s.short > 0 {
			steady = steady && now.Sub(s.since) >= forgetAfter
		}
		if steady {
			s.short = 0
		}
		switch m := newest[id]; {
		case s.token != m.token && m.run != "" && m.run == s.last.run && m.session == s.last.session:
			// Somebody has deleted the znode, but the instance was never away.
			if s.token == 0 {
				s.short = min(s.short, s.shortBefore)
			}
			s.token = m.token
		case s.token != m.token:
			s.shortBefore = s.short
			if s.token != 0 && !steady {
				s.short++
				if s.short == flapStays && id != r.self && r.elected {
					r.log.Warn("member of a Partitioner is flapping: it gets no shards until it stays", "id", id)
				}
			}
			s.token, s.since = m.token, now
			if m.token != 0 {
				s.last = m
			}
		case s.token == 0 && steady:
			delete(r.stays, id)
		}
	}
}

func (r *roster) flaps(id string) bool { return id != r.self && r.stays[id].short >= flapStays }

// candidates returns the group members that are not flapping.
func (r *roster) candidates() []member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m member) bool { return r.flaps(m.id) })
}

// settle begins an assignment, and returns the members that take part in it. A
// member takes part if it is not flapping, and has been in the group for at
// least the Quiet period. A newer one might leave before it has taken its
// shards. If the result may change over time even though nobody joins or
// leaves, another assignment becomes due.
func (r *roster) settle(now time.Time) []member {
	r.observe(r.members, now)
	members := slices.DeleteFunc(r.candidates(), func(m member) bool {
		return m.id != r.self && now.Sub(r.stays[m.id].since) < r.quiet
	})
	r.due = time.Time{}
	if len(members) != len(r.members) {
		r.debounce(maxListDebounces, now)
	}
	return members
}
