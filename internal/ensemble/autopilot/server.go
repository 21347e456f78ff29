// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"slices"
	"time"
)

// Server is what the leader knows about one member of the configuration.
type Server struct {
	ID     string
	Zone   string // "" if the member has no zone
	Voter  bool
	Leader bool

	Responsive bool // it has answered the latest health poll
	Degraded   bool // it has reported that its disk is stalled or that it is behind
	CaughtUp   bool // it has nearly all of the leader's log
	Ineligible bool // it has reported that it does not want to become a voter
	Stopping   bool // it is shutting down
	Displaced  bool // another instance answers at its address

	Silent      time.Duration // the time since its last answer
	Stable      time.Duration // how long it has been healthy without interruption
	DegradedFor time.Duration
}

// gone reports whether a member has shut down, or has been silent or degraded
// for DemoteAfter. If another instance answers at the member's address, the
// member counts as gone after only StableAfter, which is enough time for it to
// restart at a new address.
//
// An address does not prove that the old member is gone (D70), so such a member
// loses only its vote, and stays listed as an observer.
func (s Server) gone() bool {
	return max(s.Silent, s.DegradedFor) >= DemoteAfter || s.Displaced && s.Silent >= StableAfter
}

func (s Server) works() bool { return s.Responsive && !s.Degraded }

// Staying reports whether a member answers, is not degraded and is not shutting
// down, so that the ensemble can rely on it.
func (s Server) Staying() bool { return s.works() && !s.Stopping }

// promotable reports whether s is an observer that could start voting
// immediately.
func (s Server) promotable() bool { return !s.Voter && s.Staying() && s.CaughtUp && !s.Ineligible }

// Kind says what an Action does.
type Kind int

const (
	None    Kind = iota // there is nothing to do
	Wait                // something has to change, but cannot yet
	Promote             // give an observer a vote
	Demote              // make a voter an observer
	Remove              // remove an observer from the configuration; it may rejoin later
)

// Action is one change of the configuration.
type Action struct {
	Kind Kind
	ID   string
}

func count(servers []Server, is func(Server) bool) (n int) {
	for _, s := range servers {
		if is(s) {
			n++
		}
	}
	return n
}

func votersOf(servers []Server) []Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s Server) bool { return !s.Voter })
}

// votersIn returns the number of voters in a zone. Members without a zone don't
// form a zone of their own, so the result is 0 for the empty zone.
func votersIn(servers []Server, zone string) int {
	return count(servers, func(s Server) bool { return s.Voter && zone != "" && s.Zone == zone })
}
