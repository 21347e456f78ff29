// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"slices"
	"sync"
	"time"
)

// Trouble is a reason for a leader to hand over (D36).
type Trouble int

// The troubles, the most urgent first.
const (
	StalledDisk Trouble = iota
	CutVoter            // the leader does not reach a voter
	CutObserver
	NarrowLinks // a voter's link holds up the leader's entries, or its own writes
	FarLinks    // SlowLinks, but so clearly that one survey is enough
	SlowDisk
	BusyHost
	SlowLinks // the leader is far from a quorum

	troubles
)

// times says when a leader acts on each trouble.
var times = [troubles]struct {
	lasts time.Duration // how long it must last before the first survey
	retry time.Duration // the pause after a survey that has led to nothing
	// surveys is how many in a row must find a successor, because jitter
	// favours any voter now and then.
	surveys           int
	rest, longestRest time.Duration // the first and the longest rest after a transfer
}{
	StalledDisk: {0, time.Second, 1, 0, 0},
	CutVoter:    {0, time.Second, 1, time.Minute, time.Hour},
	CutObserver: {0, 10 * time.Second, 1, time.Minute, time.Hour},
	NarrowLinks: {0, 3 * time.Second, 1, time.Minute, time.Hour},
	FarLinks:    {time.Second, 10 * time.Second, 1, time.Minute, time.Hour},
	SlowDisk:    {4 * time.Second, 4 * time.Second, 1, time.Minute, time.Hour},
	BusyHost:    {time.Second, time.Second, 1, 5 * time.Second, time.Minute},
	SlowLinks:   {0, 10 * time.Second, 4, time.Minute, time.Hour},
}

// OfDisk reports whether the trouble is with the leader's disk.
func (t Trouble) OfDisk() bool { return t == StalledDisk || t == SlowDisk }

// Pace says when the troubles of one leadership are due for a survey. The zero
// value is ready to use, by one goroutine.
type Pace [troubles]struct {
	since, next time.Time
	found       int // surveys in a row that had a successor
}

// Due takes the troubles that the leader has now, and returns those to act on.
func (p *Pace) Due(now time.Time, present []Trouble) (due []Trouble) {
	for t := range troubles {
		if !slices.Contains(present, t) {
			p.Reset(t)
			continue
		}
		if p[t].since.IsZero() {
			p[t].since = now
		}
		if p.Lasts(now, t) {
			due = append(due, t)
		}
	}
	// Wide probes take seconds on far links, and the survey for those may settle it.
	if slices.Contains(due, FarLinks) {
		due = slices.DeleteFunc(due, func(t Trouble) bool { return t == NarrowLinks })
	}
	return due
}

// Lasts reports whether a trouble that Due has last seen is due by now.
func (p *Pace) Lasts(now time.Time, t Trouble) bool {
	return !p[t].since.IsZero() && now.Sub(p[t].since) >= times[t].lasts && !now.Before(p[t].next)
}

// Reset makes a trouble count as a new one.
func (p *Pace) Reset(t Trouble) { p[t] = Pace{}[t] }

// Surveyed takes the result of a survey, and reports whether to hand over.
func (p *Pace) Surveyed(now time.Time, t Trouble, found bool) bool {
	p[t].found++
	if found && p[t].found < times[t].surveys {
		return false
	}
	p[t].found, p[t].next = 0, now.Add(times[t].retry)
	return found
}

// Confirming reports whether the next survey is to confirm the last one.
func (p *Pace) Confirming(t Trouble) bool { return p[t].found > 0 }

// Rests spaces out the transfers of one member, so that members that are ill by
// turns do not pass leadership round. A rest doubles if it begins within ten times the
// length of the last. The zero value is ready to use, also concurrently.
type Rests struct {
	mu   sync.Mutex // guards last
	last [troubles]rest
}

type rest struct {
	began  time.Time
	length time.Duration
}

// of returns the rest of a trouble. Cut and slow links share one. Narrow and far ones
// have their own, so that a rest for a flapping link does not delay them.
func (r *Rests) of(t Trouble) *rest {
	if t == CutVoter || t == CutObserver {
		t = SlowLinks
	}
	return &r.last[t]
}

// Begin notes a transfer.
func (r *Rests) Begin(now time.Time, t Trouble) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, length := r.of(t), times[t].rest
	if now.Sub(last.began) <= 10*last.length {
		length = min(2*last.length, times[t].longestRest)
	}
	*last = rest{now, length}
}

// Resting reports whether the last transfer for a trouble is too recent for another.
func (r *Rests) Resting(now time.Time, t Trouble) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return now.Sub(r.of(t).began) < r.of(t).length
}
