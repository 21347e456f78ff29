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
	"github.com/zk/zk/internal/platform/load"
)

const (
	// slowLogAfter is how long a disk or a network link must be slow before the
	// leader logs it. slowLogEvery is how often the leader repeats the message.
	slowLogAfter = latencyWindow + time.Second
	slowLogEvery = time.Minute
)

// standstill describes a member that answers health polls, but whose log is not
// growing although the leader has more entries for it. The field matched is the
// index at which the member's log is stuck, and the field since is when the
// leader noticed that.
type standstill struct {
	matched uint64
	since   time.Time
}

// reportSlow records the round-trip times of a health poll, works out which
// disks and links are slow, and stores that report for the next poll to
// distribute.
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

// roundTrips returns the round-trip time of each member in a health poll, minus
// the delay that is explained by a shortage of CPU at either end. A member that
// accepts raft's heartbeats but does not answer the poll in time is included
// with at least pollTimeout, so that its link counts as slow.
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

// findLowBandwidthLinks returns a finding for each member whose link is too
// slow to keep up with the writes. If there are several other members and all
// of their links are that slow, it reports the leader's own link instead.
func (p *pilot) findLowBandwidthLinks(answers map[string]serverStats) (list []Slow) {
	others, crawling := p.peers.others(), 0
	for _, id := range others {
		// Don't blame the bandwidth if something else can explain slow
		// replication, such as a slow disk, a busy host or a long round trip.
		s, answered := answers[id]
		otherCause := max(s.write, p.health.writeTime()) >= slowWrite || s.delay >= rank.BusyDelay ||
			!answered || s.roundTrip >= autopilot.SlowTrip || p.node.load.Allowance() > 0
		// node.laggards lists the members that are catching up, but it misses a
		// member whose append requests time out. To detect such a member, check
		// whether its log has stopped growing. If so, treat it as a member that
		// is catching up and has received no bytes.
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
		// A member that is needed for the quorum never falls far behind, even
		// on a low-bandwidth link, because writers wait for it. To detect that
		// its link is slow, look at the transfer rate of the last append
		// request instead.
		bytes, sending := p.peers.net.LastAppend(id)
		if lags && !otherCause && sending >= slowAppend && float64(bytes)/sending.Seconds() < minSendRate {
			crawling++
		}
		took := time.Since(lag.since)
		// A member with a long round trip is listed in node.laggards even while
		// it keeps up, so that the leader retains the log entries that the
		// member needs. Don't report its link as slow while it keeps up.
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

// findSlowSenders returns a finding for each member whose writes are delayed
// because its link carries them to the leader too slowly.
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

// logSlow logs warnings about slow disks and links. Each finding is first
// logged when it has lasted for slowLogAfter, and then once every slowLogEvery.
// logSlow returns the time of the next warning for each current finding. The
// caller passes that map as wasDue in the next call.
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
