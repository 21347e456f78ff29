// SPDX-License-Identifier: Apache-2.0

package load

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/wait"
)

const (
	// Every is how often an idle host is sampled.
	Every = 500 * time.Millisecond

	// Busy is the delay from which a host is busy.
	Busy = 50 * time.Millisecond

	// halfLife is how quickly timeouts shrink after a burst. It does not end on all hosts at once.
	halfLife = 2 * time.Second
)

// Meter has the delay of one member. A nil or zero Meter measures none. It takes no lock,
// because a holder that is preempted would keep it for a lap.
type Meter struct {
	samples atomic.Pointer[samples] // nil unless Run runs
	peak    atomic.Pointer[peak]    // nil before the first
}

type samples struct {
	last, before time.Duration
	due          time.Time // of the next
	busySince    time.Time // zero unless the last two were both long; one may be a pause of the process
}

// peak is a delay that has lasted.
type peak struct {
	delay time.Duration
	at    time.Time
}

func (p *peak) decayed() time.Duration {
	if p == nil {
		return 0
	}
	return time.Duration(float64(p.delay) * math.Exp2(-float64(time.Since(p.at))/float64(halfLife)))
}

// Run samples the delay until ctx is canceled. yield waits until a processor is free.
// changed is for timeouts that cannot ask the Meter when they expire. Several goroutines
// call it, whenever the allowance may have changed.
func (m *Meter) Run(ctx context.Context, yield, changed func()) {
	defer m.samples.Store(nil)
	// The first sample of a burst takes a whole lap, which is too late. A timer's goroutine
	// jumps the run queue, unless another takes its place, so there are several.
	var overdue [6]*time.Timer
	for i := range overdue {
		overdue[i] = time.AfterFunc(math.MaxInt64, changed)
		defer overdue[i].Stop()
	}
	var s samples
	for pause := Every; ; {
		s.due = time.Now().Add(pause)
		m.samples.Store(new(s))
		for i, t := range overdue {
			t.Reset(pause + Busy<<i)
		}
		changed()
		if !wait.Sleep(ctx, time.Until(s.due)) {
			return
		}
		// A late timer shows that the process lacks processors. The yield adds the wait in Go's run queue.
		yield()
		s.last, s.before = time.Since(s.due), s.last
		if min(s.last, s.before) < Busy {
			s.busySince = time.Time{}
		} else if s.busySince.IsZero() {
			s.busySince = s.due
		}
		m.Raise(min(s.last, s.before))
		pause = wait.UntilTick(Every)
		if max(s.last, s.before) >= Busy {
			pause = Busy
		}
	}
}

// Raise has timeouts allow for a delay, such as that of members that this one depends on.
// The allowance shrinks slowly, so the delay must be one that has lasted.
func (m *Meter) Raise(delay time.Duration) {
	if delay >= Busy && delay > m.peak.Load().decayed() {
		m.peak.Store(&peak{min(delay, MaxAllowance/laps), time.Now()})
	}
}

func (m *Meter) current() *samples {
	if m == nil {
		return nil
	}
	return m.samples.Load()
}

// Delay returns how long a runnable goroutine waits on this host. A sample that still waits counts too.
func (m *Meter) Delay() time.Duration {
	s := m.current()
	if s == nil {
		return 0
	}
	return max(s.last, s.before, time.Since(s.due))
}

// LastingDelay is Delay, but a single pause of the process does not count.
func (m *Meter) LastingDelay() time.Duration { return min(m.Delay(), m.lasting()) }

// lasting returns the longest delay that two samples in a row have shown of late, or that Raise was given.
func (m *Meter) lasting() time.Duration {
	s := m.current()
	if s == nil {
		return 0
	}
	return max(m.peak.Load().decayed(), min(s.last, max(s.before, time.Since(s.due))))
}

// BusyFor returns for how long this host has been busy, or 0.
func (m *Meter) BusyFor() time.Duration {
	s := m.current()
	if s == nil || s.busySince.IsZero() {
		return 0
	}
	return time.Since(s.busySince)
}
