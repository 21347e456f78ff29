// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"maps"
	"slices"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/watch"
)

// Watch is a watch that a Link keeps across connections. After a reconnect the
// new member compares the tree with the last zxid that the client has seen. If
// the watch may have missed something, it gets an event that says so.
type Watch struct {
	// Deliver gets the events in order, on the Link's goroutine. It must not block.
	Deliver func(*Event)

	// Guarded by the Link's mutex.
	id    uint64
	kind  WatchKind
	path  string
	token int64
	since state.Zxid // it has all events up to here; 0 until it was first set
	live  bool       // it is set on the present connection
	early []*Event   // that came before the reply that sets it
}

// Watch is Call for a request that sets w. If it fails, no watch is left.
func (l *Link) Watch(ctx context.Context, q *Request, w *Watch) (*Reply, error) {
	c, err := l.call(ctx, q, w, nil)
	if err != nil {
		return nil, err
	}
	return c.reply, nil
}

// Unwatch ends a watch.
func (l *Link) Unwatch(w *Watch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.watches[w.id] == w {
		l.releaseLocked(w.id)
	}
}

// establish notes that a member has set the watch, and returns the events that
// were held back.
func (w *Watch) establish(p *Reply) (early []*Event) {
	if w.since == 0 && w.kind == WatchOnceData && len(p.Nodes) == 0 {
		w.kind = WatchOnceAbsent
	}
	early, w.early = w.early, nil
	w.live, w.since = true, p.Zxid
	return early
}

// accessChanged sends EventOverflow to the watches with WatchAccess, because the
// session has other identities now (WT-54). The member cannot do that: it does not
// know which attach the client heard of last.
func (l *Link) accessChanged(zxid state.Zxid) {
	var events []*Event
	l.mu.Lock()
	for _, id := range slices.Sorted(maps.Keys(l.watches)) {
		if w := l.watches[id]; w.since != 0 && w.kind.hasAccess(w.token) {
			events = append(events, &Event{Watch: id, Type: watch.EventOverflow, Path: w.path, Zxid: zxid})
		}
	}
	l.mu.Unlock()
	for _, ev := range events {
		l.handleEvent(ev)
	}
}

// handleEvent holds an event back until its watch is set. If the reply were lost,
// the read would be repeated, and the event would be older than its result.
func (l *Link) handleEvent(ev *Event) {
	l.mu.Lock()
	l.newestEvent = max(l.newestEvent, ev.Zxid)
	w := l.watches[ev.Watch]
	switch {
	case w == nil:
	case w.since == 0:
		w.early, w = append(w.early, ev), nil
	case w.kind.Once():
		delete(l.watches, ev.Watch)
	}
	l.mu.Unlock()
	if w != nil {
		w.Deliver(ev)
	}
}
