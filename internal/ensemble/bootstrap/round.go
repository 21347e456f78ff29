// SPDX-License-Identifier: Apache-2.0

package bootstrap

import "slices"

// If all instances probed each other, a fleet would spend its processors on
// handshakes. So an instance probes in waves, and leaves an address to the
// instance that it endorses if that one probes it anyway.
//
// That loses nothing. The endorsed instance finds an ensemble at that address
// as well, and cannot bootstrap without an endorsement from there. An instance
// that is to bootstrap endorses no other, and so leaves out no address.

const (
	// Few is how many addresses are simply all probed.
	Few = 4

	// Among more, the first wave is small, since most instances find an older one
	// in it. The waves grow fast, since a silent address delays each.
	firstWave, waveGrowth = 2, 4
)

// Report is what an instance says to spare its caller some probes. Earlier
// releases send no report, so their callers probe every address themselves.
type Report struct {
	// An instance that endorses itself sets these.
	Covers []string // the addresses of its present round
	Reason string   // why it waits

	// A member of an ensemble sets these.
	Ensemble string // its id, which a handshake may be too old to have
	Prevails bool   // its ensemble has met no larger one
	Leader   string // the leader's address, or ""
}

// A Round decides which addresses an instance without a log probes.
type Round struct {
	Own  Endorsement
	Self bool // it endorses itself

	// Pending has the addresses that are left, that of the likeliest
	// bootstrapper first. The order of the others should differ between instances.
	Pending []string

	// Covered is what the endorsed instance has last reported. It counts while
	// that one is silent, because otherwise all its endorsers would probe each
	// other at once.
	Covered []string

	size int // of the last wave
}

// Next returns the next wave, given all probes so far. It is empty when the
// instance knows enough.
func (r *Round) Next(probes []Probe) []string {
	if r.size == 0 {
		r.size = firstWave
		if len(r.Pending) <= Few {
			r.size = Few
		}
		return r.take()
	}
	for _, members := range Ensembles(probes) {
		// A single unproven member may be a stranger at a stale address.
		trusted := len(members) > 1 || !members[0].Unproven
		if trusted && slices.ContainsFunc(members, func(p Probe) bool { return p.Prevails }) {
			return nil
		}
	}
	if leads := r.takeLeads(probes); len(leads) > 0 {
		return leads
	}
	switch v := Observe(r.Own, probes); {
	case len(v.Established) > 0: // no address is left out, because there may be a second ensemble
	case !r.Self && v.EndorsedAnswers && !v.EndorsedStands:
		return nil // the endorsed instance has stepped back, so this one chooses again
	case !r.Self && v.EndorsedAnswers:
		r.leaveOut(v.EndorsedReport.Covers)
	case !r.Self:
		r.leaveOut(r.Covered)
	case v.Oldest.Ticket != "" && v.Oldest.Ticket < r.Own.Ticket:
		r.leaveOut(v.OldestReport.Covers)
	}
	r.size *= waveGrowth
	return r.take()
}

func (r *Round) take() (wave []string) {
	n := min(r.size, len(r.Pending))
	wave, r.Pending = r.Pending[:n:n], r.Pending[n:]
	return wave
}

// takeLeads returns the pending addresses where others have found an older
// instance, or an ensemble.
func (r *Round) takeLeads(probes []Probe) (leads []string) {
	for _, p := range probes {
		lead := p.Leader
		if lead == "" && p.Endorses.Ticket < r.Own.Ticket {
			lead = p.Endorses.Addr
		}
		if p.Err == nil && slices.Contains(r.Pending, lead) {
			leads = append(leads, lead)
			r.leaveOut([]string{lead})
		}
	}
	return leads
}

func (r *Round) leaveOut(addrs []string) {
	covered := make(map[string]bool, len(addrs))
	for _, addr := range addrs {
		covered[addr] = true
	}
	r.Pending = slices.DeleteFunc(r.Pending, func(addr string) bool { return covered[addr] })
}
