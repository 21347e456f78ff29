// SPDX-License-Identifier: Apache-2.0

package remote

import "time"

// These constants limit how many bytes a Conn holds back in order to batch
// requests, and for how long (see gatherer). The time limit matters only on a
// busy host, where goroutines have to wait for a CPU.
const (
	maxGathered = 4 << 10
	maxGather   = time.Millisecond
)

// gatherer is the part of a Conn that batches requests, so that they share one
// write system call. The Conn's mutex guards it.
//
// A single read from the network often delivers many replies. Each reply wakes
// the goroutine that waits for it, and these goroutines often send their next
// request immediately. To send those requests together, the Conn holds a
// request back until all of the woken goroutines have had a chance to run.
//
// A lone caller and a renewal never wait.
type gatherer struct {
	expected  int
	gathering bool        // requests are being held back, and the overdue timer is running
	overdue   *time.Timer // nil until it is first needed
}

// expect records that a caller is about to be woken with its reply. That caller
// must call arrive as soon as it runs.
func (c *Conn) expect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expected++
}

// arrive records that a caller announced by expect is now running. When the
// last such caller has arrived, the requests that were held back are written.
func (c *Conn) arrive() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expected--; c.expected == 0 && c.gathering {
		c.startLocked()
	}
}

// gatherLocked starts writing the queued frames, like startLocked. But if woken
// callers are likely to send more requests soon, it delays the write for up to
// maxGather.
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

// stop cancels the timer for a delayed write, if it is running.
func (g *gatherer) stop() {
	if g.gathering {
		g.gathering = false
		g.overdue.Stop()
	}
}
