// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/watchqueue"
	"github.com/zk/zk/internal/zkpath"
)

// Backlog collects the paths that must be read again.
type Backlog struct {
	Events *watchqueue.Queue[zk.Event] // for Wait and Drain
	Whole  bool                        // read the whole tree again
	Ended  bool                        // the watch has ended
	Since  time.Time                   // when the first event was recorded

	paths  map[string]struct{}
	access map[string]struct{} // the roots of subtrees that an ACL has opened or closed
}

// maxBacklog bounds the paths of a backlog. Beyond it, a full walk costs little
// more.
const maxBacklog = 1 << 16

// Wait records events until there is something to do.
func (b *Backlog) Wait() {
	for !b.Whole && !b.Ended && len(b.paths)+len(b.access) == 0 {
		<-b.Events.Ready()
		b.Drain()
	}
}

// Drain records the pending events without blocking.
func (b *Backlog) Drain() {
	events, closed := b.Events.Take()
	for _, ev := range events {
		b.record(ev)
	}
	b.Ended = b.Ended || closed
}

func (b *Backlog) record(ev zk.Event) {
	if b.Since.IsZero() {
		b.Since = time.Now()
	}
	switch {
	case ev.Type == zk.EventSession:
		b.Ended = true
	case ev.Type == zk.EventOverflow:
		b.Whole = true
	case ev.Type == zk.EventACL:
		b.Recheck(ev.Path)
	case ev.Type == zk.EventCreated || ev.Type == zk.EventDeleted:
		dir := zkpath.Parent(ev.Path) // its Stat has changed, and no event says so
		b.touch(dir)
		b.touch(ev.Path)
	default:
		b.touch(ev.Path)
	}
}

// Recheck records that an ACL may have opened or closed path.
func (b *Backlog) Recheck(path string) { b.insert(&b.access, path) }

// ReadsAll reports whether everything in a copy of root must be read again.
func (b *Backlog) ReadsAll(root string) bool {
	_, recheck := b.access[root]
	return b.Whole || recheck
}

func (b *Backlog) touch(path string) { b.insert(&b.paths, path) }

func (b *Backlog) insert(set *map[string]struct{}, path string) {
	if b.Whole {
		return
	}
	if *set == nil {
		*set = map[string]struct{}{}
	}
	(*set)[path] = struct{}{}
	if len(*set) > maxBacklog {
		b.Whole, b.paths, b.access = true, nil, nil
	}
}

// Add records in b all that o has collected.
func (b *Backlog) Add(o *Backlog) {
	for path := range o.paths {
		b.touch(path)
	}
	for path := range o.access {
		b.Recheck(path)
	}
	b.Whole, b.Ended = b.Whole || o.Whole, b.Ended || o.Ended
}
