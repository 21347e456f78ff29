// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Reason explains why an instance that discovers its peers is still waiting.
// The instance sends its Reason to the instances that endorse it, which repeat
// the text in their logs. They base their decisions only on the other fields.
// In the field comments, "it" is the waiting instance.
type Reason struct {
	Text string

	Withheld       bool // it waits for an endorsement that another instance withholds
	Stranger       bool // it waits for an instance that may belong to another installation
	EnsembleExists bool // it waits for an ensemble that it has seen
}

// Add appends another reason to r.
func (r *Reason) Add(other Reason) {
	r.Text += "; " + other.Text
	r.Withheld = r.Withheld || other.Withheld
	r.Stranger = r.Stranger || other.Stranger
	r.EnsembleExists = r.EnsembleExists || other.EnsembleExists
}

// maxObstacles is the largest number of instances that View.Reason lists by
// address.
const maxObstacles = 10

// Reason explains why this instance is still waiting. It normally repeats the
// reason that the endorsed instance reports, because that instance probes all
// others.
//
// There is one exception. An instance withholds its endorsement if it has found
// an obstacle that the endorsed instance cannot see (see Links). If the
// endorsed instance reports that it is waiting for such an endorsement, Reason
// describes this instance's own findings instead.
func (v *View) Reason(voters int) Reason {
	if theirs := v.EndorsedReport.Reason; v.EndorsedStands && theirs.Text != "" && !theirs.Withheld {
		return theirs
	}
	why := Reason{Text: fmt.Sprintf("%d of %d instances are ready", min(len(v.Agreeing)+1, voters), voters)}
	if len(v.Silent) > 0 {
		why.Text += "; an unreachable address may belong to an ensemble, so start its instance or remove the address"
	}
	byAddr := func(a, b *Probe) int { return cmp.Compare(a.Addr, b.Addr) }
	slices.SortFunc(v.Silent, byAddr)
	slices.SortFunc(v.Dissenting, byAddr)
	obstacles := slices.Concat(v.Silent, v.Dissenting)
	for i, p := range obstacles {
		if i == maxObstacles {
			why.Text += fmt.Sprintf("; and %d more", len(obstacles)-i)
			break
		}
		why.Add(p.Obstacle())
	}
	return why
}

// Obstacle explains why the probed instance keeps the others from
// bootstrapping.
func (p *Probe) Obstacle() (why Reason) {
	switch {
	case p.Duplicate:
		why.Text = fmt.Sprintf("another instance has the id %q too, give each its own", p.Instance.ID)
	case p.Misadvertised != "":
		why.Text = p.Misadvertised
	case p.Stranger && p.Err == nil:
		why = Reason{Text: "has not discovered this instance yet, or is of another installation", Stranger: true}
	case strings.HasPrefix(p.Endorses.Ticket, withheldTime):
		why = Reason{Text: "waits for an address that only it has found: see its log", Withheld: true}
	case p.Err != nil:
		why.Text = p.Err.Error()
		if i := strings.LastIndex(why.Text, p.Addr+": "); i >= 0 { // do not repeat the address
			why.Text = why.Text[i+len(p.Addr)+2:]
		}
	default:
		why.Text = "waiting for a different instance to bootstrap"
	}
	why.Text = p.Addr + ": " + why.Text
	return why
}
