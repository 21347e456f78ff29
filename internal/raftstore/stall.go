// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"time"

	"github.com/zk/zk/internal/load"
)

// A cloud volume may stand still for many seconds, often on all members at
// once, and then go on. So a call that hangs first makes the store stalled,
// which ends with that call. Only after Config.Timeout does the store fail.

const (
	// defaultStall is far above what a healthy disk takes and below what
	// people take for an outage.
	defaultStall = 5 * time.Second

	// DefaultTimeout outlasts the stalls of cloud volumes.
	DefaultTimeout = 2 * time.Minute

	// stallTicks is how many times a call is seen running before it counts as
	// stalled. Many, because a process that was stopped for an hour finds all
	// its timers due: that is one tick, and no reason to blame the disk.
	stallTicks = 5
)

// A patience says what happens when a call hangs.
type patience uint8

const (
	stalls    patience = iota // raft needs the call: the store is stalled, and the call times out later
	timesOut                  // it writes a snapshot, which can wait: it only times out
	givesUp                   // its result is optional: it times out when another call would stall
	unlimited                 // it may take any time
)

// AllowFor keeps the store from blaming its disk for a busy host, where each system call
// may end with a wait for a processor.
func (s *Store) AllowFor(m *load.Meter) { s.writes.load.Store(m) }

// tick returns how often a running call is looked at.
func (s *Store) tick() time.Duration { return max(min(s.timeout, defaultStall)/stallTicks, 1) }

// await returns what comes out of done, or a StallError. The call has run for so
// many ticks already.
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

// paused reports whether the log stands for a process that a test has stopped.
// A process that is really stopped sees no ticks, and blames no disk.
func (s *Store) paused() bool {
	log, ok := s.log.(interface{ Paused() bool })
	return ok && log.Paused()
}

// Stalled reports whether a call of the log or the stable store has been running
// for 5 s.
func (s *Store) Stalled() bool { return s.overdue[stalls].Load() > 0 }

// SnapshotStalled reports whether a write to a snapshot has been running for 5 s.
func (s *Store) SnapshotStalled() bool { return s.overdue[timesOut].Load() > 0 }

// Writing returns for how long the present write to the log or the stable store
// has been running, or 0.
func (s *Store) Writing() time.Duration {
	if s.paused() {
		return 0
	}
	return s.writes.running()
}

// BeginClose makes every call time out once it stalls, so that a hung disk holds
// up the member's end for no longer.
func (s *Store) BeginClose() {
	s.closing.Store(true)
	endService(s.dir)
	endService(s.files)
	if log, ok := s.log.(*Segments); ok {
		endService(log.folder)
	}
}
