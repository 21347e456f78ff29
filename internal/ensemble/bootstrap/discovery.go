// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the bootstrap protocol for instances that have no fixed list of
// members, and only discover addresses (D26). An instance probes those
// addresses (see round.go). If it finds an ensemble, it joins that ensemble.
// Otherwise, the instance that has waited longest bootstraps a new one.
//
// To agree on which instance bootstraps, each instance endorses (supports) one
// candidate at a time, starting with itself. Once it has endorsed another
// instance, it switches only if that instance withdraws or has been silent for
// Timeout. After such a switch, it does not vote for the abandoned instance in
// a raft election, unless it endorses that instance again.
//
// An instance may bootstrap only if every instance that it discovers endorses
// it, and there are enough endorsers to fill the configured number of voters.
// Two instances therefore cannot both bootstrap if there is a third instance
// that both of them discover. They also cannot both bootstrap if an endorser of
// the first has found an endorser of the second (see View.Links).
//
// An address that does not answer blocks the bootstrap indefinitely. A paused
// member may be running at that address, and a single member can be a whole
// ensemble.

// Endorsement names the instance that should bootstrap the ensemble, in the
// opinion of the instance that sends the endorsement.
type Endorsement struct {
	Ticket  string // the endorsed instance's ticket (see Ticket); "" if no instance is endorsed
	Addr    string // the address of the endorsed instance
	MayVote bool   // the instance that gives the endorsement is allowed to be a voter
}

// ticketTime is the number of hex digits of the timestamp with which a ticket
// begins.
const ticketTime = 16

// Ticket returns the string with which an instance competes for the right to
// bootstrap. It consists of the time at which the instance began to wait and
// the instance's storage ID. The lowest ticket wins. The ticket of an instance
// that may not vote sorts after all others.
func Ticket(since time.Time, storage string, mayVote bool) string {
	if !mayVote {
		return "~" + storage
	}
	return fmt.Sprintf("%0*x%s", ticketTime, since.UnixNano(), storage)
}

// Storage returns the storage ID of the endorsed instance.
func (e Endorsement) Storage() string {
	if storage, ok := strings.CutPrefix(e.Ticket, "~"); ok {
		return storage
	}
	return e.Ticket[min(len(e.Ticket), ticketTime):]
}

// Withheld returns a copy of e that still tells other instances where the
// endorsed instance is, but does not count as support for that instance's
// bootstrap.
func (e Endorsement) Withheld() Endorsement {
	e.Ticket = withheldTime + e.Storage()
	return e
}

// withheldTime replaces the timestamp in the ticket of a withheld endorsement.
const withheldTime = "----------------"

// Instance identifies the instance at an address, as reported in its handshake.
type Instance struct {
	ID, Storage, Addr string
	Incarnation       uint64
	Cluster           string // the ID of its ensemble; "" if it has none
}

// Probe is the result of probing one address. In the field comments, "it" is
// the instance at that address.
type Probe struct {
	Addr string
	Status
	Report
	Instance  Instance // known even if it rejected the connection after the handshake
	Endorses  Endorsement
	Duplicate bool // another instance has the same ID
	Unproven  bool // it may belong to another installation, reached through a stale address
	Stranger  bool // it is Unproven, and nothing shows that it has discovered this instance
	Settled   bool // it has had its address for longer than a stale lookup result can last
	Err       error

	Misadvertised string // what is wrong with the address that it advertises; "" if nothing is
}

// IsMember reports whether the probed instance has a log whose configuration
// lists that instance.
func (p *Probe) IsMember() bool {
	return p.LastIndex > 1 && slices.Contains(p.Members.IDs(), p.Instance.ID)
}

func (p *Probe) endorsesItself() bool {
	return p.Err == nil && p.Endorses.Ticket != "" && strings.HasSuffix(p.Endorses.Ticket, p.Instance.Storage)
}

// reportOfOthers returns p.Report with p.Addr removed from Covers. Covers lists
// the addresses that an instance can skip if it endorses the probed instance.
// The endorser must keep probing p.Addr, however. That address is known to
// reach the probed instance, whereas the address that the instance advertises
// may not work.
func (p *Probe) reportOfOthers() Report {
	r := p.Report
	r.Covers = slices.DeleteFunc(slices.Clone(r.Covers), func(addr string) bool { return addr == p.Addr })
	return r
}

// Deduplicate reduces probes to one probe per instance, drops any probe of
// self, and sets Duplicate on instances that share an ID.
//
// Suppose that an instance answers at one address, but advertises another
// address at which nothing answers. An unanswered probe normally blocks a
// bootstrap, which is needless here because the instance has been reached.
// Deduplicate therefore drops the probe of the advertised address, unless that
// address was also discovered.
func Deduplicate(self Instance, probes []Probe, discovered []string) []Probe {
	ids, announced := map[string]bool{self.ID: true}, map[string]bool{}
	for i := range probes {
		p := &probes[i]
		announced[p.Instance.Addr] = true
		if p.Instance.ID != "" && p.Instance.Storage != self.Storage {
			p.Duplicate, ids[p.Instance.ID] = ids[p.Instance.ID], true
		}
	}
	seen := map[string]bool{self.Storage: true}
	return slices.DeleteFunc(probes, func(p Probe) bool {
		if p.Instance.Storage == "" {
			return announced[p.Addr] && !slices.Contains(discovered, p.Addr)
		}
		again := seen[p.Instance.Storage]
		seen[p.Instance.Storage] = true
		return again
	})
}

// View summarizes one round of probes, by grouping the other instances
// according to their answers.
type View struct {
	Established []string // the addresses of instances that belong to an ensemble
	Silent      []*Probe
	Dissenting  []*Probe    // they endorse another instance or none, share an ID, or advertise a wrong address
	Agreeing    []Peer      // they endorse the same instance as this one, and may vote
	Oldest      Endorsement // the lowest ticket among the instances that endorse themselves

	EndorsedAnswers bool // the instance that this one endorses has answered
	EndorsedStands  bool // the endorsed instance has answered, and still endorses itself

	OldestReport, EndorsedReport Report
	Leader                       string // the leader's address, if a member in Established knows it

	probes []Probe
}

// Observe builds a View from one round of probes. own is the current
// endorsement of the instance that has made the probes.
func Observe(own Endorsement, probes []Probe) (v View) {
	v.probes = probes
	for i := range probes {
		p := &probes[i]
		agrees := p.Err == nil && p.Endorses.Ticket == own.Ticket
		switch {
		case p.LastIndex > 1 || p.Instance.Cluster != "" || p.Prevails:
			v.Established, v.Leader = append(v.Established, p.Addr), cmp.Or(v.Leader, p.Leader)
		case p.Err != nil && !p.Duplicate:
			v.Silent = append(v.Silent, p)
		case !agrees || p.LastIndex > 0 || p.Duplicate || p.Stranger || p.Misadvertised != "":
			v.Dissenting = append(v.Dissenting, p)
		case p.Endorses.MayVote:
			v.Agreeing = append(v.Agreeing, Peer{ID: p.Instance.ID, Addr: p.Addr, Voter: true})
		}
		stands := p.endorsesItself() && p.LastIndex == 0 && !p.Stranger && p.Misadvertised == ""
		if stands && (v.Oldest.Ticket == "" || p.Endorses.Ticket < v.Oldest.Ticket) {
			v.Oldest, v.OldestReport = Endorsement{Ticket: p.Endorses.Ticket, Addr: p.Instance.Addr}, p.reportOfOthers()
		}
		if p.Instance.Addr == own.Addr && p.Err == nil {
			v.EndorsedAnswers, v.EndorsedStands = true, agrees && p.endorsesItself()
			v.EndorsedReport = p.reportOfOthers()
		}
	}
	return v
}

// Links reports whether this instance is the only link between its own group of
// instances and another group. Its arguments are this instance's endorsement,
// and the addresses that the endorsed instance probes.
//
// This instance is such a link if it has found an obstacle at an address that
// the endorsed instance does not probe. An obstacle is an ensemble, an address
// that does not answer, or an instance that endorses a different candidate.
// This instance must then withhold its endorsement, because both groups could
// otherwise bootstrap.
func (v *View) Links(own Endorsement, covered []string) bool {
	return slices.ContainsFunc(v.probes, func(p Probe) bool {
		apart := p.Instance.Cluster != "" || p.Endorses.Storage() != own.Storage()
		return apart && p.Instance.Storage != own.Storage() &&
			!slices.Contains(covered, p.Addr) && !slices.Contains(covered, p.Instance.Addr)
	})
}

// Step is the next action of an instance that has no log, as returned by
// View.Decide.
type Step int

const (
	Wait          Step = iota
	Join               // join the ensemble of the members in View.Established
	EndorseOldest      // endorse View.Oldest instead of itself
	EndorseSelf        // endorse itself again, with a new ticket
	Bootstrap          // bootstrap an ensemble with the instances in View.Agreeing
)

// Decide returns the next step for this instance. Its arguments are:
//
//   - own: the instance's current endorsement.
//   - self: whether the instance endorses itself.
//   - timedOut: whether the endorsed instance has been silent for Timeout.
//   - voters: the number of voters that a new ensemble needs.
func (v *View) Decide(own Endorsement, self, timedOut bool, voters int) Step {
	switch {
	case len(v.Established) > 0:
		return Join
	case !self && (v.EndorsedAnswers && !v.EndorsedStands || !v.EndorsedAnswers && timedOut):
		return EndorseSelf
	case !self:
		return Wait
	case v.Oldest.Ticket != "" && v.Oldest.Ticket < own.Ticket:
		return EndorseOldest
	case own.MayVote && len(v.Dissenting)+len(v.Silent) == 0 && len(v.Agreeing)+1 >= voters:
		return Bootstrap
	}
	return Wait
}

// JoinThrough returns up to three addresses to which a join request can be
// sent. The leader's address comes first, because the other members only
// forward the request to the leader. It is left out unless it has answered for
// the ensemble, because another installation may have taken it over.
func (v *View) JoinThrough() (addrs []string) {
	for _, addr := range slices.Concat([]string{v.Leader}, v.Established) {
		if slices.Contains(v.Established, addr) && len(addrs) < 3 && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// Ensembles groups the probes by the ID of the ensemble to which each probed
// instance belongs. It leaves out instances that have no ensemble.
func Ensembles(probes []Probe) map[string][]Probe {
	members := map[string][]Probe{}
	for _, p := range probes {
		if id := p.Instance.Cluster; id != "" {
			members[id] = append(members[id], p)
		}
	}
	return members
}

// Abandoned reports whether a bootstrap can no longer succeed. self is the ID
// of an instance that got its log from that bootstrap, and voters are the IDs
// of the initial voters. A voter is lost to the bootstrap if it has no log, or
// if it belongs to an ensemble that does not include self. The result is true
// if the remaining voters cannot form a quorum.
func Abandoned(self string, voters []string, probes []Probe) bool {
	lacking := 0
	for _, p := range probes {
		elsewhere := p.Instance.Cluster != "" && !slices.Contains(p.Members.IDs(), self)
		if p.Err == nil && !p.Stranger && slices.Contains(voters, p.Instance.ID) && (p.LastIndex == 0 || elsewhere) {
			lacking++
		}
	}
	return lacking > (len(voters)-1)/2
}

// Largest returns the ID of the ensemble with the most members. Both arguments
// are keyed by ensemble ID: members has the members' addresses, and reported
// has the size that each ensemble reports for itself. The larger of the two
// counts is used. A tie goes to the lowest ID, so that both sides of a split
// brain pick the same ensemble.
func Largest(members map[string][]string, reported map[string]int) (largest string) {
	size := func(id string) int { return max(len(members[id]), reported[id]) }
	for id := range members {
		if n := size(largest); size(id) > n || size(id) == n && id < largest {
			largest = id
		}
	}
	return largest
}
