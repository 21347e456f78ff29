// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// Backlog collects the paths that must be read again.
type Backlog struct {
	Events <-chan zk.Event // for Wait and Drain
	Whole  bool            // read the whole tree again
	Access bool            // as Whole, but keep the znodes that were closed
	Ended  bool            // the watch has ended
	Since  time.Time       // when the first event was recorded

	paths map[string]struct{}
}

// maxBacklog bounds the paths of a backlog. Beyond it, a full walk costs little
// more.
const maxBacklog = 1 << 16

// Pending reports whether there is anything to do.
func (b *Backlog) Pending() bool { return b.Whole || b.Access || b.Ended || len(b.paths) > 0 }

// Wait records at least one event.
func (b *Backlog) Wait() {
	ev, ok := <-b.Events
	b.record(ev, ok)
}

// Drain records the pending events without blocking.
func (b *Backlog) Drain() {
	for !b.Ended {
		select {
		case ev, ok := <-b.Events:
			b.record(ev, ok)
		default:
			return
		}
	}
}

func (b *Backlog) record(ev zk.Event, ok bool) {
	if b.Since.IsZero() {
		b.Since = time.Now()
	}
	switch {
	case !ok || ev.Type == zk.EventSession:
		b.Ended = true
	case ev.Type == zk.EventOverflow:
		b.Whole = true
	case ev.Type == zk.EventACL:
		b.Access = true
	case ev.Type == zk.EventCreated || ev.Type == zk.EventDeleted:
		dir := zkpath.Parent(ev.Path) // its Stat has changed, and no event says so
		b.touch(dir)
		b.touch(ev.Path)
	default:
		b.touch(ev.Path)
	}
}

func (b *Backlog) touch(path string) {
	if b.Whole {
		return
	}
	if b.paths == nil {
		b.paths = map[string]struct{}{}
	}
	b.paths[path] = struct{}{}
	if len(b.paths) > maxBacklog {
		b.Whole, b.paths = true, nil
	}
}

// Add records in b all that o has collected.
func (b *Backlog) Add(o *Backlog) {
	for path := range o.paths {
		b.touch(path)
	}
	b.Whole, b.Access, b.Ended = b.Whole || o.Whole, b.Access || o.Access, b.Ended || o.Ended
}
