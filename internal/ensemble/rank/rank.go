// SPDX-License-Identifier: Apache-2.0

package rank

import (
	"maps"
	"slices"
	"time"
)

const (
	// DegradedWrite is the time for a write from which a voter is degraded, and StalledWrite
	// that from which its disk counts for no quorum.
	DegradedWrite = 200 * time.Millisecond
	StalledWrite  = 5 * time.Second
)

// Report is what a voter says of itself in its answer to a probe (D36).
type Report struct {
	Write     time.Duration // of its disk
	Delay     time.Duration // for which its goroutines wait for a processor
	StepDowns int           // in how many terms within the cooldown it has stepped down, or led while degraded
	Stopping  bool

	// Rank fills in the rest. Each voter ranks itself, so all compare the same ranks,
	// whoever leads.
	Healthy bool          // it belongs to a majority with quick disks, and good links between all
	Serves  int           // the healthy voters to which it has no bad link, itself included
	Commits bool          // it reaches a quorum whose disks work
	Cut     []string      // the members that it does not reach, although another voter does
	Quorum  time.Duration // until enough others have stored an entry
	Reached []string      // the members that answer its probes
	Good    []string      // those of them with good links
}

// Peer is a member that answers a voter's probes.
type Peer struct {
	Report
	Link   Quality
	Trip   time.Duration // the mean of the last probes
	Legacy bool          // it is of a release that sends no Report
}

// Quality grades a link by its last probes.
type Quality int

// The qualities. A link that loses some packets is usable, but not good.
const (
	Bad Quality = iota
	Usable
	Good
)

// sees reports whether a peer finds its link to a member good. One that cannot tell gets
// the benefit of the doubt.
func (p Peer) sees(id string) bool { return p.Legacy || slices.Contains(p.Good, id) }

// View is all that one voter knows.
type View struct {
	Self   string
	Voters []string
	Own    Report
	Peers  map[string]Peer
	Silent []string // the members that it probes in vain
}

// Rank returns Own with its rank.
func (v View) Rank() Report {
	r := v.Own
	var quick []string
	acks := []time.Duration{0}
	r.Reached = slices.Sorted(maps.Keys(v.Peers))
	for _, id := range r.Reached {
		p := v.Peers[id]
		if p.Link == Good {
			r.Good = append(r.Good, id)
		}
		if !slices.Contains(v.Voters, id) || p.Write >= StalledWrite {
			continue
		}
		acks = append(acks, p.Trip+p.Write)
		if p.Link == Good && p.sees(v.Self) && p.Write < DegradedWrite {
			quick = append(quick, id)
		}
		if p.Link != Bad && (p.Healthy || p.Legacy) {
			r.Serves++
		}
	}
	for _, id := range v.Silent {
		if slices.ContainsFunc(r.Reached, func(by string) bool { return slices.Contains(v.Peers[by].Reached, id) }) {
			r.Cut = append(r.Cut, id)
		}
	}
	slices.Sort(acks)
	others := len(v.Voters) / 2
	if len(acks) > others && r.Write < StalledWrite {
		r.Commits, r.Quorum = true, acks[others]
	}
	if r.Write < DegradedWrite && v.connected(quick, others) {
		r.Healthy = true
		r.Serves++
	}
	return r
}

// QuorumDelay returns the longest delay in the least busy quorum that this voter is part of,
// leaving out its own. No choice of a leader avoids that delay. It is 0 without a quorum.
func (v View) QuorumDelay() time.Duration {
	delays := []time.Duration{0}
	for _, id := range v.Voters {
		if p, reached := v.Peers[id]; reached {
			delays = append(delays, p.Delay)
		}
	}
	slices.Sort(delays)
	if others := len(v.Voters) / 2; others < len(delays) {
		return delays[others]
	}
	return 0
}

// connected reports whether so many of some peers have good links between all of them.
func (v View) connected(ids []string, count int) bool {
	for i := 0; count > 0 && i+count <= len(ids); i++ {
		apart := func(id string) bool { return !v.Peers[id].sees(ids[i]) || !v.Peers[ids[i]].sees(id) }
		if v.connected(slices.DeleteFunc(slices.Clone(ids[i+1:]), apart), count-1) {
			return true
		}
	}
	return count == 0
}

// Vetoes reports whether this voter objects to another as the leader. Only a healthy
// one does, because its majority can elect a leader of its own.
func (v View) Vetoes(id string) bool {
	p := v.Peers[id]
	p.Quorum = max(p.Quorum, p.Trip) // a host that keeps pausing may not notice that itself
	return v.Own.Healthy && (p.Link == Bad || !p.Healthy && !p.Legacy && v.Own.needed(p.Report))
}
