// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"cmp"
	"slices"
	"time"
)

// Every write waits for the leader's goroutines, and for its disk if a follower
// is away or slow. So a leader hands over when either is much slower than
// another voter's (D36, D46).

const (
	// BusyDelay is how long a runnable goroutine waits on a busy host.
	BusyDelay = 50 * time.Millisecond
	busyFor   = time.Second // one pause, or one collection, is over sooner

	slowFactor = 3                    // by which another voter has to be faster
	slowMargin = 5 * time.Millisecond // by which its disk has to be faster too
	slowFor    = 4 * time.Second
)

// SlowDisk decides when the leader's disk is a reason to hand over. The zero
// value is ready to use, by one goroutine at a time.
type SlowDisk struct {
	since time.Time // zero while the disk is not slow
	rest  cooldown
}

// Transferee takes the write latencies of the leader and of the voters that
// could take over, where 0 means unknown. It returns the voter that is to lead,
// or "" for no change.
func (s *SlowDisk) Transferee(now time.Time, own time.Duration, others map[string]time.Duration) string {
	faster := FasterDisks(own, others)
	if len(faster) == 0 {
		s.since = time.Time{}
		return ""
	}
	if s.since.IsZero() {
		s.since = now
	}
	if now.Sub(s.since) < slowFor || !s.rest.over(now) {
		return ""
	}
	s.since = time.Time{}
	s.rest.begin(now, time.Minute, time.Hour)
	return faster[0]
}

// FasterDisks returns the voters whose disks are much faster than the leader's, the
// fastest first.
func FasterDisks(own time.Duration, others map[string]time.Duration) (ids []string) {
	for id, took := range others {
		if took > 0 && own > slowFactor*took && own > took+slowMargin {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b string) int { return cmp.Or(cmp.Compare(others[a], others[b]), cmp.Compare(a, b)) })
	return ids
}

// BusyHost decides when the leader's host is a reason to hand over. The zero
// value is ready to use, by one goroutine at a time.
type BusyHost struct {
	samples int // busy ones in a row
	since   time.Time
	rest    cooldown
}

// Sample records how long a goroutine has waited. busy reports that it is not
// the first long wait in a row, as that after a pause of the process is.
// handOver reports that a leader is to look for a less busy voter.
func (b *BusyHost) Sample(now time.Time, delay time.Duration) (busy, handOver bool) {
	if delay < BusyDelay {
		b.samples = 0
		return false, false
	}
	if b.samples++; b.samples == 1 {
		b.since = now
	}
	return b.samples > 1, now.Sub(b.since) >= busyFor && b.rest.over(now)
}

// HandedOver notes that the leader has transferred leadership.
func (b *BusyHost) HandedOver(now time.Time) { b.rest.begin(now, 5*time.Second, time.Minute) }

// LessBusy reports whether a voter with one delay should take over from a leader
// with another.
func LessBusy(voter, leader time.Duration) bool {
	return voter < BusyDelay && slowFactor*voter < leader
}

// cooldown spaces out transfers, so that members that are slow by turns do not
// pass leadership round. Each pause is twice as long as the one before.
type cooldown struct {
	began  time.Time
	length time.Duration
}

func (c *cooldown) over(now time.Time) bool { return now.Sub(c.began) >= c.length }

func (c *cooldown) begin(now time.Time, shortest, longest time.Duration) {
	if now.Sub(c.began) > 10*c.length {
		c.length = shortest
	} else {
		c.length = min(2*c.length, longest)
	}
	c.began = now
}

// MaxCheckTimeout is the longest CheckTimeout.
const MaxCheckTimeout = 5 * time.Second

// CheckTimeout returns how soon another disk must take a write, to count as better
// than a leader's that takes own.
func CheckTimeout(own time.Duration) time.Duration {
	return min(max(own/slowFactor, time.Second), MaxCheckTimeout)
}
