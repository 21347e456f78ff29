// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"time"

	"github.com/zk/zk/internal/platform/load"
)

// This file handles disk calls that hang. A cloud volume may freeze for many
// seconds, often on all members at the same time, and then recover. A call that
// hangs therefore first puts the store into a temporary stalled state, which
// ends when the call returns. The store fails permanently only if the call
// exceeds Config.Timeout.

const (
	// defaultStall is how long a call may run before it counts as stalled. It
	// is far longer than a healthy disk needs, but shorter than what people
	// perceive as an outage.
	defaultStall = 5 * time.Second

	// DefaultTimeout is the default for Config.Timeout. It is longer than the
	// stalls of cloud volumes, so that a member survives them.
	DefaultTimeout = 2 * time.Minute

	// stallTicks is how many times a ticker must fire during a call before the
	// call counts as stalled. Counting several ticks instead of using one timer
	// avoids blaming the disk when the process itself was paused. A process
	// that resumes after an hour finds all its timers expired, but sees only
	// one tick.
	stallTicks = 5
)

// A patience selects what happens if a call to an underlying store hangs.
type patience uint8

const (
	// stalls is for calls that raft needs in order to make progress. The store
	// first counts as stalled, and the call times out after Config.Timeout.
	stalls patience = iota

	// timesOut is for writing a snapshot, which is not urgent. The call times
	// out after Config.Timeout, but Store.Stalled does not report it.
	timesOut

	// givesUp is for calls whose result is optional. The call times out as
	// early as other calls would count as stalled.
	givesUp

	// unlimited is for calls that may take any amount of time.
	unlimited
)

// AllowFor keeps the store from blaming the disk for CPU load. On a busy host,
// every system call may end with a wait for a CPU. The given Meter estimates
// that delay, and the store subtracts it from a call's duration before it
// judges the call to be slow or stalled.
func (s *Store) AllowFor(m *load.Meter) { s.writes.load.Store(m) }

// tick returns the interval at which a running call is checked for a stall.
func (s *Store) tick() time.Duration { return max(min(s.timeout, defaultStall)/stallTicks, 1) }

// await waits until the result of a call arrives on the done channel. It
// returns a *StallError if the call runs for longer than the patience p allows.
// Time is counted in intervals of s.tick(), and the ticks argument says how
// many of them have already passed since the call began.
func (s *Store) await(done <-chan error, op string, p patience, ticks int) error {
	if p == unlimited || s.timeout < 0 {
		return <-done
	}
	ticker := time.NewTicker(s.tick())
	defer ticker.Stop()
	for overdue := false; ; {
		select {
		case err := <-done:
			return err
		case <-ticker.C:
		}
		if s.paused() {
			continue
		}
		ticks++
		took := time.Duration(ticks) * s.tick()
		stalled := s.writes.load.Load().Discount(took) >= stallTicks*s.tick()
		impatient := p == givesUp || s.closing.Load()
		if took >= s.timeout || impatient && stalled {
			return &StallError{op, took}
		}
		if stalled && !overdue {
			overdue = true
			s.logStall(op, p)
			s.overdue[p].Add(1)
			defer s.overdue[p].Add(-1)
		}
	}
}

func (s *Store) logStall(op string, p patience) {
	if p == stalls {
		s.logger.Warn("stalled disk: this member is not ready until the disk responds",
			"op", op, "stops after", s.timeout)
	} else {
		s.logger.Warn("slow disk", "op", op, "took", defaultStall)
	}
}

// paused reports whether a test is simulating a pause of the whole process,
// which the test signals through the log store's Paused method. During such a
// pause, await does not count time towards a call's timeout. This matches a
// real pause, in which await sees no ticks, and so does not blame the disk.
func (s *Store) paused() bool {
	log, ok := s.log.(interface{ Paused() bool })
	return ok && log.Paused()
}

// Stalled reports whether a call to the log or the stable store has been
// running for 5 s or more.
func (s *Store) Stalled() bool { return s.overdue[stalls].Load() > 0 }

// SnapshotStalled reports whether a write to a snapshot has been running for
// 5 s or more.
func (s *Store) SnapshotStalled() bool { return s.overdue[timesOut].Load() > 0 }

// Writing returns how long the current write to the log or the stable store has
// been running, or 0 if no write is in progress.
func (s *Store) Writing() time.Duration {
	if s.paused() {
		return 0
	}
	return s.writes.running()
}

// BeginClose tells the store that the member is shutting down, so that a hung
// disk does not delay the shutdown for the whole of Config.Timeout. From now
// on, a disk call times out after the shorter time at which it would normally
// just be reported as stalled. A call that finds the process out of file
// descriptors also fails instead of waiting for one.
func (s *Store) BeginClose() {
	s.closing.Store(true)
	endService(s.dir)
	endService(s.files)
	if log, ok := s.log.(*Segments); ok {
		endService(log.folder)
	}
}
