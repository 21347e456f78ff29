// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk/internal/ensemble/autopilot"
)

const (
	// slowLogAfter is how long a disk or link must be slow before the leader logs
	// it, and slowLogEvery how often it repeats that.
	slowLogAfter = latencyWindow + time.Second
	slowLogEvery = time.Minute

	// slowLinkPause is how often a leader with slow links looks for a better one.
	slowLinkPause = 10 * time.Second
)

// slowWatch is what one leadership's polls remember of slow disks and links. It
// belongs to pilot.run.
type slowWatch struct {
	trips   autopilot.TripHistory
	logDue  map[Slow]time.Time // by member and part, without the detail
	nextAsk time.Time          // about slow links
	stuck   map[string]standstill
}

// standstill says since when a member has answered polls, and taken none of the
// entries that follow matched.
type standstill struct {
	matched uint64
	since   time.Time
}

// handleSlow reports what a poll shows to be slow, and hands over if that is this
// member's link.
func (p *pilot) handleSlow(l *leadership, w *slowWatch, answers map[string]serverStats, failures map[string]error) {
	trips := w.trips.Add(p.roundTrips(answers, failures))
	p.health.reportSlow(append(p.findSlow(answers, trips), p.findNarrowLinks(w, answers)...))
	p.logSlow(w, p.health.reportedSlow())
	if time.Now().After(w.nextAsk) && p.leaveSlowLinks(l, trips) {
		w.nextAsk = time.Now().Add(slowLinkPause)
	}
}

// roundTrips returns those of a poll, without the time that busy hosts have added.
// A member that accepts heartbeats, but answers no poll in time, has a slow link too.
func (p *pilot) roundTrips(answers map[string]serverStats, failures map[string]error) autopilot.Trips {
	trips, own := autopilot.Trips{}, time.Duration(p.health.delay.Load())
	for _, id := range p.peers.others() {
		late := errors.Is(failures[id], context.DeadlineExceeded)
		heartbeat := p.peers.net.RoundTrip(id)
		if s, ok := answers[id]; ok {
			trips[id] = max(s.roundTrip-2*(own+s.delay), 0)
		} else if late && time.Since(p.peers.net.Heard(id)) < p.node.cfg.Heartbeat+heartbeat {
			trips[id] = max(heartbeat, pollTimeout)
		}
	}
	return trips
}

func (p *pilot) findSlow(answers map[string]serverStats, trips autopilot.Trips) []Slow {
	self := p.node.cfg.ID
	list := p.health.ownCondition().findings(self)
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		list = append(list, answers[id].findings(id)...)
	}
	for id, trip := range trips.SlowLinks(self) {
		detail := fmt.Sprintf("the link of %q is slow: a round trip takes %v", id, trip.Round(10*time.Millisecond))
		list = append(list, Slow{id, partLink, detail})
	}
	return list
}

// findNarrowLinks returns the links that carry less than is written. If that is true
// of all of several, it blames the leader.
func (p *pilot) findNarrowLinks(w *slowWatch, answers map[string]serverStats) (list []Slow) {
	others, stuck := p.peers.others(), map[string]standstill{}
	for _, id := range others {
		// A request may also wait for the leader's disk, or for a long round trip.
		s, answered := answers[id]
		otherCause := max(s.write, p.health.writeTime()) >= slowWrite || s.delay >= autopilot.BusyDelay ||
			!answered || s.roundTrip >= autopilot.SlowTrip
		if otherCause {
			continue
		}
		// Requests that time out make no laggard, so they count as nothing sent.
		lag, lags := p.node.laggards.get(id)
		if matched := p.peers.net.Matched(id); !lags && matched < p.node.raft.LastIndex() {
			still, known := w.stuck[id]
			if !known || still.matched != matched {
				still = standstill{matched, time.Now()}
			}
			stuck[id], lag.since, lags = still, still.since, true
		}
		took := time.Since(lag.since)
		if !lags || took < slowLogAfter {
			continue
		}
		if rate := float64(lag.bytes) / took.Seconds(); rate < minSendRate {
			detail := fmt.Sprintf("the link of %q is slow: it is behind, and gets %.0f KiB/s", id, rate/1024)
			list = append(list, Slow{id, partLink, detail})
		}
	}
	w.stuck = stuck
	if self := p.node.cfg.ID; len(list) > 1 && len(list) == len(others) {
		return []Slow{{self, partLink, fmt.Sprintf("the link of %q is slow: all other members are behind", self)}}
	}
	return list
}

func (p *pilot) logSlow(w *slowWatch, list []Slow) {
	now, due := time.Now(), map[Slow]time.Time{}
	for _, s := range list {
		key := Slow{ID: s.ID, Part: s.Part}
		at, known := w.logDue[key]
		if !known {
			at = now.Add(slowLogAfter)
		} else if !now.Before(at) {
			p.node.log.Warn("slow member", "member", s.ID, "part", s.Part, "detail", s.Detail)
			at = now.Add(slowLogEvery)
		}
		due[key] = at
	}
	w.logDue = due
}
