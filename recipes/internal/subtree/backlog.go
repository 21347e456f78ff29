// SPDX-License-Identifier: Apache-2.0

package subtree

import (
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/watchqueue"
	"github.com/zk/zk/internal/util/zkpath"
)

// Backlog collects the events of a watch as a set of paths, which a [Reader]
// must read again to bring a copy of the subtree up to date.
type Backlog struct {
	Events *watchqueue.Queue[zk.Event] // the queue from which Wait and Drain take events
	Whole  bool                        // the whole subtree must be read again
	Ended  bool                        // the watch has ended
	Since  time.Time                   // when the first event was recorded

	paths  map[string]struct{}
	access map[string]struct{} // the paths that an ACL may have made readable or unreadable
}

// maxBacklog is the maximum number of paths in a Backlog. With more paths, the
// Backlog sets Whole instead, because reading the whole subtree then costs
// little more than reading each path.
const maxBacklog = 1 << 16

// Wait blocks, recording events as they arrive, until there is something to
// read or the watch has ended.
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
		dir := zkpath.Parent(ev.Path) // the parent's Stat has changed too, but gets no event of its own
		b.touch(dir)
		b.touch(ev.Path)
	default:
		b.touch(ev.Path)
	}
}

// Recheck records that an ACL change may have made path readable or unreadable,
// so that its subtree must be read again.
func (b *Backlog) Recheck(path string) { b.insert(&b.access, path) }

// ReadsAll reports whether the backlog requires reading the whole subtree at
// root again.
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

// Add merges the paths and flags of o into b.
func (b *Backlog) Add(o *Backlog) {
	for path := range o.paths {
		b.touch(path)
	}
	for path := range o.access {
		b.Recheck(path)
	}
	b.Whole, b.Ended = b.Whole || o.Whole, b.Ended || o.Ended
}
