// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"maps"
	"slices"

	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
)

// Watch is a watch that a Link keeps set across reconnects. After a reconnect,
// the new member compares the tree with the last zxid that the client has seen.
// If the watch may have missed a change, it gets an event that says so.
type Watch struct {
	// Deliver is called with each event in order, on the Link's goroutine. It
	// must not block.
	Deliver func(*Event)

	// Guarded by the Link's mutex.
	id    uint64
	kind  WatchKind
	path  string
	token int64
	since state.Zxid // the watch has received all events up to this zxid; 0 until it is first set
	live  bool       // the watch is set on the current connection
	early []*Event   // events that arrived before the reply to the request that sets the watch
}

// Watch is like Call, for a request that sets the watch w. If Watch fails, the
// watch is not set.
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

// accessChanged is called when the session's identities have changed in a
// reconnect. The session may now be able to read different znodes, so
// accessChanged sends EventOverflow to the watches that have the WatchAccess
// flag (WT-54).
//
// The client has to generate this event, because the member cannot tell whether
// the identities are new to the client. The client learns its identities from
// the reply to an attach, and the reply to an earlier attach may have been
// lost.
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

// handleEvent delivers an event to its watch. An event can arrive before the
// reply to the request that sets the watch. handleEvent holds such an event
// back until the reply has arrived.
//
// Suppose that the event were delivered immediately, and the reply were then
// lost. The Link would repeat the request, including its read. The caller would
// then have an event that is older than the result of the read.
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
