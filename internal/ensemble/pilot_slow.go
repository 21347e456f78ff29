// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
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
)

// slowWatch is what one leadership's polls remember of slow disks and links. It
// belongs to pilot.run.
type slowWatch struct {
	trips   autopilot.TripHistory
	logDue  map[Slow]time.Time // by member and part, without the detail
	nextAsk time.Time          // about slow links
}

// handleSlow reports what a poll shows to be slow, and hands over if that is this
// member's disk or link.
func (p *pilot) handleSlow(l *leadership, w *slowWatch, answers map[string]serverStats) {
	trips := w.trips.Add(p.roundTrips(answers))
	p.health.reportSlow(p.findSlow(answers, trips))
	p.logSlow(w, p.health.reportedSlow())
	p.leaveSlowDisk(l, answers, trips)
	if l.ctx.Err() == nil && time.Now().After(w.nextAsk) && p.leaveSlowLinks(l, trips) {
		w.nextAsk = time.Now().Add(maxAskPause)
	}
}

// roundTrips returns those of a poll, without the time that busy hosts have added.
// A member that accepts heartbeats, but misses the poll, is too slow for its timeout.
func (p *pilot) roundTrips(answers map[string]serverStats) autopilot.Trips {
	trips, own := autopilot.Trips{}, time.Duration(p.health.delay.Load())
	for _, id := range p.peers.others() {
		if s, ok := answers[id]; ok {
			trips[id] = max(s.roundTrip-2*(own+s.delay), 0)
		} else if time.Since(p.peers.net.Heard(id)) < p.node.cfg.Heartbeat {
			trips[id] = pollTimeout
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
	for _, id := range p.peers.others() {
		lag, lags := p.node.laggards.get(id)
		took := time.Since(lag.since)
		otherCause := answers[id].write >= slowWrite || answers[id].delay >= autopilot.BusyDelay
		if !lags || took < slowLogAfter || otherCause {
			continue
		}
		if rate := float64(lag.bytes) / took.Seconds(); rate < minSendRate {
			detail := fmt.Sprintf("the link of %q is slow: it is catching up at %.0f KiB/s", id, rate/1024)
			list = append(list, Slow{id, partLink, detail})
		}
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

// leaveSlowDisk transfers leadership if another voter's disk is much faster.
func (p *pilot) leaveSlowDisk(l *leadership, answers map[string]serverStats, trips autopilot.Trips) {
	own, voters := max(p.health.latency.median(), p.health.overdueWrite()), p.node.voters()
	working, ready := map[string]time.Duration{}, map[string]time.Duration{}
	for _, id := range voters {
		s, ok := answers[id]
		if ok && !s.stalled {
			working[id] = s.write
		}
		if ok && s.idle() && p.peers.caughtUp(id) {
			ready[id] = s.write
		}
	}
	l.replaceable.Store(autopilot.CanReplace(own, working, len(voters)))
	if len(working) <= len(voters)/2 { // every quorum needs this disk, whoever leads
		clear(ready)
	}
	p.mu.Lock()
	id := p.slowDisk.Transferee(time.Now(), own, ready)
	p.mu.Unlock()
	if id == "" || p.missesMembers(l, id, trips) {
		return
	}
	log := p.node.log
	log.Warn("slow disk: transferring leadership to a member with a faster one",
		"write", own, "to", id, "its write", ready[id])
	if err := p.transfers.transfer(l.ctx, l, id); err != nil && l.ctx.Err() == nil {
		log.Warn("slow disk: leadership transfer failed", "err", err)
	}
}
