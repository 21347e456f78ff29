// SPDX-License-Identifier: Apache-2.0

package hostclock

import (
	"sync/atomic"
	"time"
)

// Clock detects forward jumps of the wall clock by comparing it with the
// monotonic clock. Call [Clock.Start] first. After that, a Clock is safe for
// concurrent use.
type Clock struct {
	// Slept returns the total time for which the machine has been suspended,
	// and whether that time is known. If Slept is nil, Start sets it to a
	// function that asks the kernel.
	Slept func() (time.Duration, bool)

	wall func() time.Time
	mark atomic.Pointer[Instant]
}

// Start sets the function that returns the wall time, and marks the current
// instant as the reference for [Clock.Jump].
func (c *Clock) Start(wall func() time.Time) {
	c.wall = wall
	if c.Slept == nil {
		c.Slept = slept
	}
	c.Mark(c.Now())
}

// Instant holds the readings of all the machine's clocks at one moment.
type Instant struct {
	wall, mono time.Time
	slept      time.Duration
	known      bool // whether slept is valid
}

// Now reads all clocks.
func (c *Clock) Now() Instant {
	now := Instant{wall: c.wall().Round(0), mono: time.Now()}
	now.slept, now.known = c.Slept()
	return now
}

// Mark sets the reference instant from which [Clock.Jump] measures.
func (c *Clock) Mark(now Instant) { c.mark.Store(&now) }

// Jump says whether the wall clock has run ahead of the monotonic clock, and if
// so, why.
type Jump uint8

const (
	None  Jump = iota // the wall clock has not jumped
	Slept             // the machine was suspended, so leases are older than they appear
	Set               // the wall clock was set, or this virtual machine was paused
)

// Jump reports whether the wall clock has jumped forward since the instant of
// the last [Clock.Mark]. It counts as a jump if the wall clock has advanced
// further than the monotonic clock, by more than margin. The result is None if
// there was no jump, Slept if the machine is known to have been suspended, and
// Set for any other jump.
func (c *Clock) Jump(margin time.Duration) Jump {
	last, wall, mono := c.mark.Load(), c.wall().Round(0), time.Now()
	if wall.Sub(last.wall)-mono.Sub(last.mono) <= margin {
		return None
	}
	if slept, known := c.Slept(); known && last.known && slept-last.slept > margin {
		return Slept
	}
	return Set
}
