// SPDX-License-Identifier: Apache-2.0

package remote

import "time"

// These bound what waits for the callers that a Conn expects. The time matters
// only on a host whose goroutines wait for a processor.
const (
	maxGathered = 4 << 10
	maxGather   = time.Millisecond
)

// gatherer is the part of a Conn that lets requests share a system call (RS-18).
// One read often brings many replies, and their callers often send again at once.
// So a request waits for the callers that have been woken and have not run yet.
// The Conn's mutex guards it.
type gatherer struct {
	expected  int
	gathering bool        // overdue is running
	overdue   *time.Timer // nil until it is first needed
}

// expect announces a caller that is being woken. It must call arrive as soon as it runs.
func (c *Conn) expect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expected++
}

// arrive undoes expect.
func (c *Conn) arrive() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expected--; c.expected == 0 && c.gathering {
		c.startLocked()
	}
}

// gatherLocked is startLocked, unless more is about to be sent.
func (c *Conn) gatherLocked() {
	switch {
	case c.expected == 0 || c.writing || c.failed || len(c.queued.b) >= maxGathered:
		c.startLocked()
	case c.overdue == nil:
		c.gathering, c.overdue = true, time.AfterFunc(maxGather, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.startLocked()
		})
	case !c.gathering:
		c.gathering = true
		c.overdue.Reset(maxGather)
	}
}

// stop ends the wait, if there is one.
func (g *gatherer) stop() {
	if g.gathering {
		g.gathering = false
		g.overdue.Stop()
	}
}
