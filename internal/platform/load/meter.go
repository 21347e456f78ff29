// SPDX-License-Identifier: Apache-2.0

package load

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

const (
	// Every is the interval at which the scheduling delay is sampled while the
	// host is idle.
	Every = 500 * time.Millisecond

	// Busy is the shortest scheduling delay at which a host counts as busy.
	// Shorter delays do not stretch timeouts.
	Busy = 50 * time.Millisecond

	// halfLife says how fast stretched timeouts return to normal after a burst
	// of load: the extra time halves once per halfLife. The return is gradual
	// because a burst does not end on all hosts at the same time.
	halfLife = 2 * time.Second
)

// Meter measures the scheduling delay of one member's process. A nil or zero
// Meter reports no delay. Meter uses no locks, because a goroutine that was
// preempted while holding one would block the others until it is scheduled
// again.
type Meter struct {
	samples atomic.Pointer[samples] // nil unless Run is running
	peak    atomic.Pointer[peak]    // nil until the first peak is recorded
}

type samples struct {
	last, before time.Duration
	due          time.Time // when the next sample is due

	// busySince is when the host became busy, or zero if it is not busy. The
	// host is busy if both of the last two samples showed a delay of at least
	// Busy. One such sample is not enough, because the process may just have
	// been paused.
	busySince time.Time
}

// peak is a sustained scheduling delay, with the time at which it was recorded.
// Its effect decays with halfLife.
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

// Run samples the scheduling delay until ctx is canceled. The function yield
// must block until the calling goroutine has waited its turn for a CPU.
//
// Run invokes the changed callback whenever the allowance may have changed. The
// callback is for timeouts that cannot consult the Meter when they expire, and
// must therefore be updated in advance. It is called from several goroutines.
func (m *Meter) Run(ctx context.Context, yield, changed func()) {
	defer m.samples.Store(nil)
	// These timers invoke the changed callback while a sample is overdue, so
	// that timeouts are stretched early in a burst of load. The sample itself
	// comes too late for that, because it has to wait for a whole pass through
	// the run queue. A timer's goroutine runs sooner, because Go puts it at the
	// front of the run queue. There are several timers because another
	// goroutine can displace a timer's goroutine from that position.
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
		// The sample is the time from s.due until the yield function returns,
		// so it includes two delays. The sleep above ends late if the process
		// has to wait for a CPU. The call to yield then waits in Go's run
		// queue.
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

// Raise makes timeouts allow for at least the given scheduling delay, for
// example the delay of other members that this member depends on. The effect
// wears off slowly, so pass only a delay that has been sustained, and not a
// single measurement.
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

// Delay returns how long a runnable goroutine currently waits for a CPU on this
// host. It is the maximum of three values: the last sample, the sample before
// it, and the time by which the next sample is overdue.
func (m *Meter) Delay() time.Duration {
	s := m.current()
	if s == nil {
		return 0
	}
	return max(s.last, s.before, time.Since(s.due))
}

// LastingDelay is like Delay, but it ignores a single pause of the process.
func (m *Meter) LastingDelay() time.Duration { return min(m.Delay(), m.lasting()) }

// lasting returns the longest recent delay that two consecutive samples have
// shown, or that was passed to Raise.
func (m *Meter) lasting() time.Duration {
	s := m.current()
	if s == nil {
		return 0
	}
	return max(m.peak.Load().decayed(), min(s.last, max(s.before, time.Since(s.due))))
}

// BusyFor returns how long this host has been busy, or 0 if it is not busy.
func (m *Meter) BusyFor() time.Duration {
	s := m.current()
	if s == nil || s.busySince.IsZero() {
		return 0
	}
	return time.Since(s.busySince)
}
