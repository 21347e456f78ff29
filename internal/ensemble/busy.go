// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"runtime"
	"sync/atomic"
	"time"
)

// Every write passes through several goroutines of the leader. If its host keeps
// the processors busy, each of them waits for its turn, and so does the whole
// ensemble. Such a leader hands over to a member that is not busy.

const (
	loadEvery = 500 * time.Millisecond // between samples, while the host is idle
	busyDelay = 50 * time.Millisecond  // a goroutine that waits so long is on a busy host
	busyFor   = time.Second            // one pause, or one collection, is over sooner
)

// hostLoad measures how long a goroutine that is ready to run has to wait.
type hostLoad struct {
	delay       atomic.Int64 // of the latest sample
	busySamples atomic.Int64 // in a row; a pause of the process makes only one
	busySince   time.Time    // belongs to the sampling goroutine
}

func (h *hostLoad) latest() time.Duration { return time.Duration(h.delay.Load()) }

// add records a sample, and reports whether the host has been busy for a while.
func (h *hostLoad) add(now time.Time, delay time.Duration) (busy bool) {
	h.delay.Store(int64(delay))
	if delay < busyDelay {
		h.busySamples.Store(0)
		return false
	}
	if h.busySamples.Add(1) == 1 {
		h.busySince = now
	}
	return now.Sub(h.busySince) >= busyFor
}

// watchLoad samples the host's load until the member stops.
func (e *Ensemble) watchLoad() {
	yield := e.cfg.Yield
	if yield == nil {
		yield = runtime.Gosched
	}
	rest := cooldown{shortest: 5 * time.Second, longest: time.Minute}
	for wait := loadEvery; ; {
		due := time.Now().Add(wait)
		if !Pause(e.life, wait) {
			return
		}
		// A late timer shows that the process lacks processors. But a timer's
		// goroutine jumps Go's run queue, unlike one that the network wakes.
		yield()
		delay := time.Since(due)
		if wait = loadEvery; delay >= busyDelay {
			wait = busyDelay
		}
		busy := e.load.add(time.Now(), delay)
		if l := e.lead.Load(); busy && l != nil && rest.over(time.Now()) {
			if l.shed(delay) {
				rest.begin(time.Now())
			} else {
				wait = loadEvery
			}
		}
	}
}

// shed hands leadership to a voter whose host is much less busy, if there is one.
func (l *leadership) shed(delay time.Duration) bool {
	idle := func(c condition) bool { return !c.stopping && c.delay < busyDelay && slowTimes*c.delay < delay }
	to, err := l.chooseSuccessor(l.over, "", idle)
	if err != nil {
		return false
	}
	l.log.Warn("busy host: leadership goes to a member that is less busy", "delay", delay, "to", to)
	return l.handOver(to)
}

// cooldown spaces out transfers of leadership, so that members that are slow by
// turns do not pass it round: each pause is twice as long as the one before.
type cooldown struct {
	shortest, longest time.Duration

	began  time.Time
	length time.Duration
}

func (c *cooldown) over(now time.Time) bool { return now.Sub(c.began) >= c.length }

func (c *cooldown) begin(now time.Time) {
	if now.Sub(c.began) > 10*c.length {
		c.length = c.shortest
	} else {
		c.length = min(2*c.length, c.longest)
	}
	c.began = now
}
