// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"cmp"
	"time"
)

const (
	DemoteAfter = time.Minute      // how long a voter must be silent or degraded before it may be demoted
	StableAfter = 10 * time.Second // how long an observer must be healthy before it may be promoted
	RemoveAfter = time.Hour        // how long an observer must be silent before it is removed

	// maxGap is how long a member may fail to answer without restarting the
	// count of Server.Stable. It allows for one answer that is late or lost.
	maxGap = 5 * time.Second
)

// Report is what a member reports about itself in a health poll.
type Report struct {
	Zone                 string
	Ineligible, Stopping bool
	Degraded             bool // the member answers, but its disk is stalled or it is behind
}

// Contact is the history of one member's answers to the leader's health polls.
// The zero value describes a member that has never been polled.
type Contact struct {
	Last time.Time // when the member last answered

	report   Report
	stable   time.Time // since when the member has been healthy; zero if it is not
	degraded time.Time // since when the member has reported Degraded; zero if it does not
}

// Record adds the result of one health poll to c, and returns an updated
// description of the polled member. The caller must fill in its Voter, Leader
// and CaughtUp fields.
//
// Pass a nil Report if the member did not answer. If a member has never
// answered, its silence is measured from the first poll.
func (c *Contact) Record(now time.Time, id string, r *Report) Server {
	switch {
	case r == nil:
		c.Last = cmp.Or(c.Last, now)
		if now.Sub(c.Last) > maxGap {
			c.stable = time.Time{}
		}
	// Backdate the last contact, so that a member that is shutting down counts
	// as gone without the usual wait of DemoteAfter.
	case r.Stopping:
		*c = Contact{report: *r, Last: now.Add(-DemoteAfter)}
	case r.Degraded:
		*c = Contact{report: *r, Last: now, degraded: cmp.Or(c.degraded, now)}
	default:
		*c = Contact{report: *r, Last: now, stable: cmp.Or(c.stable, now)}
	}
	return Server{
		ID: id, Zone: c.report.Zone, Responsive: r != nil, Degraded: c.report.Degraded, Ineligible: c.report.Ineligible,
		Stopping: r != nil && r.Stopping,
		Silent:   now.Sub(c.Last), Stable: now.Sub(cmp.Or(c.stable, now)),
		DegradedFor: now.Sub(cmp.Or(c.degraded, now)),
	}
}
