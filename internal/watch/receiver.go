// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"sync/atomic"

	"github.com/zk/zk/internal/state"
)

// Receiver is where the events of one or more watches go. Set the exported
// fields before its first use. On a member the Table's lock guards it, and on a
// client the session's.
type Receiver struct {
	Sink   Sink
	Prefix string // events show paths below it
	Once   bool   // the first event is the last
	Relay  bool   // Sink passes events to a client, which may have a Channel
	Grant  bool   // it is for ContextWhile: it waits only for a deletion, and needs no permission to read
	Access bool   // it gets EventACL

	dropping bool // since an overflow marker was sent
	ended    bool
	lost     bool  // it ended with its session
	last     Event // sent to a Channel

	life         *lifetime // of the context that ends it; may be nil
	older, newer *Receiver // in life

	// These belong to the Table.
	watcher *Watcher
	one     *entry // the only watch of most receivers; many is nil then
	many    map[key]*entry
	serial  uint64 // of the last change it got: one change, one event (WT-13)
	missed  uint64 // the last batch it dropped; a read after the marker shows all of that batch
}

// Receive takes one event, and reports whether it had to send the overflow
// marker instead. It never blocks, because the caller may hold the state's lock.
func (r *Receiver) Receive(ev Event) (overflowed bool) {
	ev.Path = state.TrimPrefix(r.Prefix, ev.Path)
	ch, buffered := r.Sink.(Channel)
	if !buffered || r.Once { // such a Channel has one place: for this event, or the end of the session
		r.Sink.Send(ev)
		return false
	}
	waiting := ch.Len()
	r.dropping = r.dropping && waiting > 0
	if r.dropping {
		return false
	}
	if waiting > 0 && ev.Type == r.last.Type && ev.Path == r.last.Path {
		return false // merge with the equal event that is still unread; a read then shows both changes
	}
	if waiting >= ch.Cap()-Reserve {
		r.dropping = true
		ev.Type = EventOverflow
	}
	r.last = ev
	ch.Send(ev)
	return r.dropping
}

// Finish ends the receiver and closes its Channel. Unless last is nil, the
// session is over, and the receiver gets that event first.
func (r *Receiver) Finish(last *Event) {
	r.ended = true
	if last != nil {
		r.lost = true
		r.Sink.Send(*last)
	}
	if ch, ok := r.Sink.(Channel); ok {
		ch.Close()
	}
	if r.life != nil {
		r.life.leaveLocked(r)
	}
}

// Ended reports whether the receiver has ended, and whether the end of its
// session was the reason.
func (r *Receiver) Ended() (ended, lost bool) { return r.ended, r.lost }

// wantsSubtreeChildren reports whether a Subtree watch gets the EventChildren
// that stands for children which a snapshot has hidden. Clients of the
// ZooKeeper port do not expect it (WT-6).
func (r *Receiver) wantsSubtreeChildren() bool {
	_, buffered := r.Sink.(Channel)
	return buffered || r.Relay
}

func (r *Receiver) find(k key) *entry {
	if r.one != nil && r.one.key == k {
		return r.one
	}
	return r.many[k]
}

// path returns the path of a receiver that has one watch.
func (r *Receiver) path() string {
	for k := range r.many {
		return k.path
	}
	return r.one.path
}

func (r *Receiver) add(e *entry) {
	if r.one == nil && r.many == nil {
		r.one = e
		return
	}
	if r.many == nil {
		r.many, r.one = map[key]*entry{r.one.key: r.one}, nil
	}
	r.many[e.key] = e
}

func (r *Receiver) remove(e *entry) {
	if r.one == e {
		r.one = nil
	} else {
		delete(r.many, e.key)
	}
}

// Watcher is a session as the Table sees it. The Table's lock guards it.
type Watcher struct {
	Bounds state.Bounds // of the paths that can fire; set before the Watcher is in use

	id    state.SessionID
	limit int
	ids   *atomic.Pointer[[]state.Identity]

	receivers map[*Receiver]struct{}
	weight    int        // of its watches
	endedBy   state.Code // why the session is over, or 0
	lastACL   struct {   // mayRead's last answer
		acl *state.AccessList
		ids *[]state.Identity
		may bool
	}
}

// NewWatcher returns a Watcher whose watches may weigh up to limit. ids has the
// session's present identities.
func NewWatcher(id state.SessionID, limit int, ids *atomic.Pointer[[]state.Identity]) Watcher {
	return Watcher{id: id, limit: limit, ids: ids}
}

// Adopt makes r end with the session, even while it has no watch. The Table calls
// Adopt for the first watch of r. Other code may call Adopt only before the Watcher
// is in use.
func (w *Watcher) Adopt(r *Receiver) {
	if w.receivers == nil {
		w.receivers = map[*Receiver]struct{}{}
	}
	w.receivers[r], r.watcher = struct{}{}, w
}

// mayRead reports whether acl lets the session read. It caches the last answer,
// because the znodes of a large change share few ACLs.
func (w *Watcher) mayRead(acl *state.AccessList) bool {
	if acl == nil {
		return true
	}
	if ids := w.ids.Load(); w.lastACL.acl != acl || w.lastACL.ids != ids {
		w.lastACL.acl, w.lastACL.ids, w.lastACL.may = acl, ids, acl.Allows(state.PermRead, *ids)
	}
	return w.lastACL.may
}
