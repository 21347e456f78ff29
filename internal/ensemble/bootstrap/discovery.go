// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// An instance without a list probes the addresses that it discovers (round.go).
// If it finds an ensemble, it joins. Otherwise the instance that has waited
// longest bootstraps one (D26).
//
// Each instance endorses one bootstrapper at a time, at first itself. It turns
// to another only if that one has stepped back or has been silent for Timeout,
// and then never votes for it. A bootstrapper needs the endorsement of every
// instance that it discovers, and of as many as are to vote. So two instances
// cannot both bootstrap if they both discover any third. Nor can they if an
// endorser of one has found an endorser of the other: see Links.
//
// An address that does not answer stops the bootstrap, however long that takes.
// A member may be paused there, and one member can be a whole ensemble.

// Endorsement names the instance that another one wants to bootstrap.
type Endorsement struct {
	Ticket  string // see Ticket; "" endorses no instance
	Addr    string // of the endorsed instance
	MayVote bool   // the endorsing instance may be a voter
}

// ticketTime is the length of the time at the front of a ticket.
const ticketTime = 16

// Ticket is an instance's claim to bootstrap: since when it waits, and its
// storage id. The lowest ticket wins. One that may not vote sorts last.
func Ticket(since time.Time, storage string, mayVote bool) string {
	if !mayVote {
		return "~" + storage
	}
	return fmt.Sprintf("%0*x%s", ticketTime, since.UnixNano(), storage)
}

// Storage returns the storage id of the endorsed instance.
func (e Endorsement) Storage() string {
	if storage, ok := strings.CutPrefix(e.Ticket, "~"); ok {
		return storage
	}
	return e.Ticket[min(len(e.Ticket), ticketTime):]
}

// Withheld returns an endorsement that leads others to the same instance, but does not count for it.
func (e Endorsement) Withheld() Endorsement {
	e.Ticket = withheldTime + e.Storage()
	return e
}

// withheldTime stands in for the time of a ticket.
const withheldTime = "----------------"

// Instance is what the handshake says of the instance at an address.
type Instance struct {
	ID, Storage, Addr string
	Incarnation       uint64
	Cluster           string // "" unless it belongs to an ensemble
}

// Probe is the result of probing one address.
type Probe struct {
	Addr string
	Status
	Report
	Instance  Instance // known even if it has then refused the connection
	Endorses  Endorsement
	Duplicate bool // another instance has its id
	Unproven  bool // it may be of another installation, at a stale address
	Stranger  bool // and nothing shows that its list leads to this instance
	Settled   bool // it has had its address for longer than a list can be stale
	Err       error

	Misadvertised string // what is wrong with the address that it advertises; "" if nothing
}

const withholdsText = "waits for an address that only it has found: see its log"

// Obstacle says why the instance keeps the others from bootstrapping.
func (p *Probe) Obstacle() string {
	text := "waiting for a different instance to bootstrap"
	if p.Duplicate {
		text = fmt.Sprintf("another instance has the id %q too, give each its own", p.Instance.ID)
	} else if p.Misadvertised != "" {
		text = p.Misadvertised
	} else if p.Stranger && p.Err == nil {
		text = "has not discovered this instance yet, or is of another installation"
	} else if strings.HasPrefix(p.Endorses.Ticket, withheldTime) {
		text = withholdsText
	} else if p.Err != nil {
		text = p.Err.Error()
		if i := strings.LastIndex(text, p.Addr+": "); i >= 0 { // do not repeat the address
			text = text[i+len(p.Addr)+2:]
		}
	}
	return p.Addr + ": " + text
}

func (p *Probe) endorsesItself() bool {
	return p.Err == nil && p.Endorses.Ticket != "" && strings.HasSuffix(p.Endorses.Ticket, p.Instance.Storage)
}

// reportOfOthers returns the report without the address at which the instance was reached.
// Its endorsers must go on probing there, because the one that it advertises may not work.
func (p *Probe) reportOfOthers() Report {
	r := p.Report
	r.Covers = slices.DeleteFunc(slices.Clone(r.Covers), func(addr string) bool { return addr == p.Addr })
	return r
}

// Deduplicate keeps one probe for each instance other than self, and marks
// instances that share an id. It drops a silent address that only an answering
// instance has named as its own: that instance was reached elsewhere.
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

// View sorts the other instances by their answers.
type View struct {
	Established []string // addresses of members of an ensemble
	Silent      []*Probe
	Dissenting  []*Probe    // they endorse another instance or none, share an id, or advertise a wrong address
	Agreeing    []Peer      // they endorse the same instance as this one, and may vote
	Oldest      Endorsement // the lowest ticket of those that endorse themselves

	EndorsedAnswers bool // the instance that this one endorses has answered,
	EndorsedStands  bool // and still endorses itself

	OldestReport, EndorsedReport Report
	Leader                       string // an address, if an established member knows it

	probes []Probe
}

// Observe builds the view of an instance that gives this endorsement.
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

// Links reports whether an instance with this endorsement is the only link to another group:
// it has found an ensemble, a silent address, or an instance that endorses another, where the
// endorsed one does not probe. It must withhold its endorsement, or both groups could bootstrap.
func (v *View) Links(own Endorsement, covered []string) bool {
	return slices.ContainsFunc(v.probes, func(p Probe) bool {
		apart := p.Instance.Cluster != "" || p.Endorses.Storage() != own.Storage()
		return apart && p.Instance.Storage != own.Storage() &&
			!slices.Contains(covered, p.Addr) && !slices.Contains(covered, p.Instance.Addr)
	})
}

// Step is what an instance does next.
type Step int

const (
	Wait          Step = iota
	Join               // the ensemble of the established members
	EndorseOldest      // in place of itself
	EndorseSelf        // again, with a new ticket
	Bootstrap          // with the agreeing instances
)

// Decide returns the next step of an instance. self says that it endorses
// itself, and timedOut that the endorsed instance has been silent for Timeout.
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

// JoinThrough returns a few addresses of established members, the leader's first.
// The others forward to it.
func (v *View) JoinThrough() (addrs []string) {
	for _, addr := range slices.Concat([]string{v.Leader}, v.Established) {
		if addr != "" && len(addrs) < 3 && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// maxObstacles is how many instances a Reason names.
const maxObstacles = 10

// Reason says why an instance still waits. The endorsed instance knows best,
// because it probes all the others, unless an endorser has found more.
func (v *View) Reason(voters int) string {
	if v.EndorsedStands && v.EndorsedReport.Reason != "" && !strings.Contains(v.EndorsedReport.Reason, withholdsText) {
		return v.EndorsedReport.Reason
	}
	why := fmt.Sprintf("%d of %d instances are ready", min(len(v.Agreeing)+1, voters), voters)
	if len(v.Silent) > 0 {
		why += "; an unreachable address may belong to an ensemble, so start its instance or remove the address"
	}
	byAddr := func(a, b *Probe) int { return cmp.Compare(a.Addr, b.Addr) }
	slices.SortFunc(v.Silent, byAddr)
	slices.SortFunc(v.Dissenting, byAddr)
	obstacles := slices.Concat(v.Silent, v.Dissenting)
	for i, p := range obstacles {
		if i == maxObstacles {
			return fmt.Sprintf("%s; and %d more", why, len(obstacles)-i)
		}
		why += "; " + p.Obstacle()
	}
	return why
}

// Ensembles returns the probes of the members of each ensemble, by its id.
func Ensembles(probes []Probe) map[string][]Probe {
	members := map[string][]Probe{}
	for _, p := range probes {
		if id := p.Instance.Cluster; id != "" {
			members[id] = append(members[id], p)
		}
	}
	return members
}

// Abandoned reports whether so many first voters lack the log of self that no
// ensemble can come of it.
func Abandoned(self string, voters []string, probes []Probe) bool {
	lacking := 0
	for _, p := range probes {
		elsewhere := p.Instance.Cluster != "" && !slices.Contains(p.ids(), self)
		if p.Err == nil && !p.Stranger && slices.Contains(voters, p.Instance.ID) && (p.LastIndex == 0 || elsewhere) {
			lacking++
		}
	}
	return lacking > (len(voters)-1)/2
}

// Largest returns the ensemble with the most members. It breaks a tie by the ids,
// so that both sides pick the same. reported has what some say of their own size.
func Largest(members map[string][]string, reported map[string]int) (largest string) {
	size := func(id string) int { return max(len(members[id]), reported[id]) }
	for id := range members {
		if n := size(largest); size(id) > n || size(id) == n && id < largest {
			largest = id
		}
	}
	return largest
}
