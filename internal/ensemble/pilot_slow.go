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
	"github.com/zk/zk/internal/ensemble/rank"
	"github.com/zk/zk/internal/load"
)

const (
	// slowLogAfter is how long a disk or link must be slow before the leader logs
	// it, and slowLogEvery how often it repeats that.
	slowLogAfter = latencyWindow + time.Second
	slowLogEvery = time.Minute
)

// standstill says since when a member has answered polls, and taken none of the
// entries that follow matched.
type standstill struct {
	matched uint64
	since   time.Time
}

// reportSlow records the round trips of a poll, and reports what it shows to be slow.
func (p *pilot) reportSlow(answers map[string]serverStats, failures map[string]error) {
	trips := p.roundTrips(answers, failures)
	for _, id := range p.peers.others() {
		p.health.roster.update(id, func(m *memberRecord) {
			if trips.Reaches(id) {
				m.trips.Add(trips[id])
				trips[id] = m.trips.Median()
			} else {
				clear(m.trips[:])
			}
		})
	}
	slowLinks := append(p.findLowBandwidthLinks(answers), p.findSlowSenders(answers)...)
	p.health.reportSlow(append(p.findSlow(answers, trips), slowLinks...))
}

// roundTrips returns the round trips of a poll, without the time that busy
// hosts have added. A member that accepts heartbeats, but answers no poll in
// time, has a slow link too.
func (p *pilot) roundTrips(answers map[string]serverStats, failures map[string]error) autopilot.Trips {
	trips, own := autopilot.Trips{}, p.node.load.Allowance()
	for _, id := range p.peers.others() {
		late := errors.Is(failures[id], context.DeadlineExceeded)
		heartbeat := p.peers.net.RoundTrip(id)
		if s, ok := answers[id]; ok {
			trips[id] = max(s.roundTrip-max(own, load.Allowance(s.delay)), 0)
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

// findLowBandwidthLinks returns the links that carry less than is written. If that is true
// of all of several, it blames the leader.
func (p *pilot) findLowBandwidthLinks(answers map[string]serverStats) (list []Slow) {
	others, crawling := p.peers.others(), 0
	for _, id := range others {
		// A request may also wait for the leader's disk, or for a long round trip.
		s, answered := answers[id]
		otherCause := max(s.write, p.health.writeTime()) >= slowWrite || s.delay >= rank.BusyDelay ||
			!answered || s.roundTrip >= autopilot.SlowTrip || p.node.load.Allowance() > 0
		// A member whose requests time out is not among the laggards. So one
		// whose log stands still counts as a laggard that has received no
		// bytes.
		lag, lags := p.node.laggards.get(id)
		matched := p.peers.net.Matched(id)
		stuck := !otherCause && !lags && matched < p.node.raft.LastIndex()
		p.health.roster.update(id, func(m *memberRecord) {
			if !stuck {
				m.still = standstill{}
				return
			}
			if m.still.since.IsZero() || m.still.matched != matched {
				m.still = standstill{matched, time.Now()}
			}
			lag.since, lags = m.still.since, true
		})
		// Writers wait for a quorum, so its members never fall far behind. For
		// them the rate of the last request shows a low-bandwidth link.
		bytes, sending := p.peers.net.LastAppend(id)
		if lags && !otherCause && sending >= slowAppend && float64(bytes)/sending.Seconds() < minSendRate {
			crawling++
		}
		took := time.Since(lag.since)
		// A distant member is a laggard even while it keeps up, so that the leader keeps its log.
		keepsUp := !stuck && p.peers.allowedLag(id) > maxLag && p.peers.caughtUp(id)
		if otherCause || !lags || keepsUp || took < slowLogAfter {
			continue
		}
		if rate := float64(lag.bytes) / took.Seconds(); rate < minSendRate {
			detail := fmt.Sprintf("the link of %q is slow: it is behind, and gets %.0f KiB/s", id, rate/1024)
			list = append(list, Slow{id, partLink, detail})
		}
	}
	if self := p.node.cfg.ID; len(others) > 1 && max(len(list), crawling) == len(others) {
		return []Slow{{self, partLink, fmt.Sprintf("the link of %q is slow: all other members are behind", self)}}
	}
	return list
}

// findSlowSenders returns the members whose writes wait because they come in slowly.
func (p *pilot) findSlowSenders(answers map[string]serverStats) (list []Slow) {
	for id, s := range answers {
		if !s.choked || !s.idle() || p.node.load.Allowance() > 0 {
			continue
		}
		if a := p.peers.net.Arrival(id, kindForward); time.Since(a.Last) < pollEvery && crawls(a) {
			rate := float64(a.Bytes) / a.Last.Sub(a.Began).Seconds()
			detail := fmt.Sprintf("the link of %q is slow: its writes reach the leader at %.0f KiB/s", id, rate/1024)
			list = append(list, Slow{id, partLink, detail})
		}
	}
	return list
}

// logSlow logs the findings that are due, and returns when each is due next.
func (p *pilot) logSlow(wasDue map[Slow]time.Time) map[Slow]time.Time {
	now, due := time.Now(), map[Slow]time.Time{}
	for _, s := range p.health.reportedSlow() {
		key := Slow{ID: s.ID, Part: s.Part}
		at, known := wasDue[key]
		if !known {
			at = now.Add(slowLogAfter)
		} else if !now.Before(at) {
			p.node.log.Warn("slow member", "member", s.ID, "part", s.Part, "detail", s.Detail)
			at = now.Add(slowLogEvery)
		}
		due[key] = at
	}
	return due
}
