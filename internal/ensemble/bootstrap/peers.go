// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"slices"
	"strings"
	"time"
)

// The voters of a fixed list bootstrap when each of them has answered that it
// has no log, and was given the same list. A silent voter may have a log with
// acknowledged writes, so the others wait for it. Only a majority of the list
// goes ahead after Timeout: without them, no ensemble of this list can have
// acknowledged anything.
//
// The first entry is the same for all members with the same list. So it does not
// matter which of them writes it, or how often. The first leader gives the
// ensemble its id.

// Timeout is how long a majority of a fixed list waits for the others, and how
// long an instance waits for a silent bootstrapper.
const Timeout = 10 * time.Second

// Peer is a member's id and address.
type Peer struct {
	ID, Addr string
	Voter    bool
}

// Status is an instance's answer to a probe.
type Status struct {
	LastIndex uint64 // 0 is no log, and 1 nothing but the first entry
	Members   string // the List of its configuration, or else of its Peers
	Peers     string // the List of its Peers; earlier releases leave it out
}

const observerSuffix = " (observer)"

// Alone reports whether Members has only one.
func (s Status) Alone() bool { return len(s.ids()) == 1 }

// Blocks reports whether the instance keeps the voters of a List from bootstrapping.
func (s Status) Blocks(list string) bool {
	return s.LastIndex > 1 || s.Members != "" && s.Members != list
}

// List names members the way instances compare them. It leaves out addresses,
// which can be spelled in several ways.
func List(peers []Peer) string {
	names := make([]string, 0, len(peers))
	for _, p := range peers {
		if p.Voter {
			names = append(names, p.ID)
		} else {
			names = append(names, p.ID+observerSuffix)
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// ToProbe returns whom self probes after it has waited for so long. A voter probes
// all. An observer never bootstraps, and only looks for an ensemble. So it probes the
// voters, and Few observers, which are other ones in each second.
func ToProbe(peers []Peer, self string, waited time.Duration) []Peer {
	voters := slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool { return !p.Voter })
	observers := slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool { return p.Voter })
	at := slices.IndexFunc(observers, func(p Peer) bool { return p.ID == self })
	if at < 0 || len(observers) <= Few {
		return peers
	}
	for i := range Few {
		voters = append(voters, observers[(at+1+Few*int(waited/time.Second)+i)%len(observers)])
	}
	return voters
}

// Tally sorts the members of a fixed list by their answers.
type Tally struct {
	Present, Silent []string // voters that have answered, and those that have not
	Established     []string // members that belong to an ensemble
	Inviting        int      // how many of those have the same list, as Peers or as members
	Waiting         []string // members without a log that have met an ensemble
	Differing       []string // members that were given another list, with that list
}

// Count tallies the answers, which are by id.
func Count(peers []Peer, answers map[string]Status) (t Tally) {
	list := List(peers)
	for _, p := range peers {
		s, ok := answers[p.ID]
		switch {
		case s.LastIndex > 1:
			t.Established = append(t.Established, p.ID)
			if s.Peers == list || s.Members == list {
				t.Inviting++
			}
		case strings.HasSuffix(s.Members, waitsSuffix):
			t.Waiting = append(t.Waiting, p.ID)
		case s.Members != "" && s.Members != list:
			t.Differing = append(t.Differing, p.ID+": "+s.Members)
		case ok && p.Voter:
			t.Present = append(t.Present, p.ID)
		case p.Voter:
			t.Silent = append(t.Silent, p.ID)
		}
	}
	return t
}

// MayBootstrap reports whether the voters are to bootstrap. timedOut says that
// the same ones have been present for Timeout, with nothing in their way.
func (t *Tally) MayBootstrap(timedOut bool) bool {
	enough := len(t.Silent) == 0 || timedOut && len(t.Present) > len(t.Silent)
	return enough && !t.Blocked()
}

// Blocked reports whether an answer forbids a bootstrap.
func (t *Tally) Blocked() bool { return len(t.Established)+len(t.Waiting)+len(t.Differing) > 0 }
