// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	DemoteAfter = time.Minute      // without an answer, a voter may lose its vote
	StableAfter = 10 * time.Second // of answers, an observer may get one
	RemoveAfter = time.Hour        // without an answer, an observer is removed

	// maxGap is the silence that does not interrupt a member's stable time. One
	// answer may be late, or lost.
	maxGap = 5 * time.Second
)

// Report is what a member says of itself in a health poll.
type Report struct {
	Zone                 string
	Ineligible, Stopping bool
}

// Health remembers which members answer the leader. It is safe for concurrent use.
type Health struct {
	mu      sync.Mutex
	members map[string]*contact
}

type contact struct {
	Report
	last   time.Time
	stable time.Time // since when it has answered; zero if it does not
}

// NewHealth begins with the last contacts of the members that the previous
// leader has found absent.
func NewHealth(absent map[string]time.Time) *Health {
	h := &Health{members: map[string]*contact{}}
	for id, last := range absent {
		h.members[id] = &contact{last: last}
	}
	return h
}

// Record notes the result of polling a member, and describes that member. r is
// nil if it has not answered. One that has never answered counts as absent from
// its first poll on. The caller fills in Voter, Leader and CaughtUp.
func (h *Health) Record(now time.Time, id string, r *Report) Server {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.members[id]
	if c == nil {
		c = &contact{last: now}
		h.members[id] = c
	}
	switch {
	case r == nil:
		if now.Sub(c.last) > maxGap {
			c.stable = time.Time{}
		}
	case r.Stopping: // the leader need not wait a minute to know that it is gone
		*c = contact{Report: *r, last: now.Add(-DemoteAfter)}
	default:
		c.Report, c.last = *r, now
		if c.stable.IsZero() {
			c.stable = now
		}
	}
	s := Server{
		ID: id, Zone: c.Zone, Responsive: r != nil, Ineligible: c.Ineligible,
		Stopping: r != nil && r.Stopping, Silent: now.Sub(c.last),
	}
	if !c.stable.IsZero() {
		s.Stable = now.Sub(c.stable)
	}
	return s
}

// LastContact returns when a member has last answered, if it was ever polled.
func (h *Health) LastContact(id string) (last time.Time, known bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if c := h.members[id]; c != nil {
		return c.last, true
	}
	return time.Time{}, false
}

// Absent returns the last contacts of the members that did not answer at now.
func (h *Health) Absent(now time.Time) map[string]time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	absent := map[string]time.Time{}
	for id, c := range h.members {
		if c.last.Before(now) {
			absent[id] = c.last
		}
	}
	return absent
}

// Retain drops all members but these. One that has left may have been inherited
// from the previous leader, or recorded by a poll that began before it left.
func (h *Health) Retain(servers []Server) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.members, func(id string, _ *contact) bool {
		return !slices.ContainsFunc(servers, func(s Server) bool { return s.ID == id })
	})
}

// Forget drops a member that is removed. If it comes back, it starts afresh.
func (h *Health) Forget(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.members, id)
}
