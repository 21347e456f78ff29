// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"sync/atomic"

	"github.com/zk/zk/internal/state"
)

// Receiver is the destination for the events of one or more watches. Set its
// exported fields before the first use. On a member it is guarded by the
// Table's lock, and on a client by the session's watch lock.
type Receiver struct {
	Sink   Sink
	Prefix string // removed from the paths of events
	Once   bool   // the receiver ends after its first event
	Relay  bool   // Sink forwards events to a Go client, which may buffer them in a Channel
	Grant  bool   // used by ContextWhile: waits only for a deletion, and needs no read permission
	Access bool   // the receiver also gets EventACL
	Port   bool   // Sink forwards events to a ZooKeeper client, whose protocol has no EventOverflow

	// Latest is set if the consumer of a Node watch needs only the znode's
	// newest value. A client then asks its member to send values with the
	// events. Before it passes an event to Receive, which may merge or drop the
	// event, it stores the event's value here, or nil if the event has none. A
	// member ignores the field, because its reads cost no message.
	Latest *atomic.Pointer[Value]

	dropping bool // an overflow marker was sent, and events are dropped until the Channel is empty
	ended    bool
	lost     bool  // the receiver ended because its session did
	last     Event // the last event that was sent to a Channel

	life         *lifetime // the list for the context that ends the receiver; may be nil
	older, newer *Receiver // neighbours in that list

	// These fields are managed by the Table.
	watcher *Watcher
	one     *entry // the entry, if there is only one, as for most receivers; many is nil then
	many    map[key]*entry
	serial  uint64 // Table.serial of the last change received, so that a change yields one event (WT-13)
	missed  uint64 // the last Table.batch that was dropped; a read after the marker reflects all of it
}

// Receive passes one event to the receiver's Sink. If the Sink is a Channel
// that has just become full, Receive sends the overflow marker instead, and
// returns true. It never blocks, because the caller may hold the state's lock.
func (r *Receiver) Receive(ev Event) (overflowed bool) {
	ev.Path = state.TrimPrefix(r.Prefix, ev.Path)
	ch, buffered := r.Sink.(Channel)
	// The Channel of a one-shot receiver cannot overflow. It has one slot,
	// which gets either this event or the end of the session.
	if !buffered || r.Once {
		r.Sink.Send(ev)
		return false
	}
	waiting := ch.Len()
	r.dropping = r.dropping && waiting > 0
	if r.dropping {
		return false
	}
	if waiting > 0 && ev.Type == r.last.Type && ev.Path == r.last.Path {
		// Merge the event with the identical event that is still unread. The
		// read that the consumer makes after that event reflects both changes.
		return false
	}
	if waiting >= ch.Cap()-Reserve {
		r.dropping = true
		ev.Type = EventOverflow
	}
	r.last = ev
	ch.Send(ev)
	return r.dropping
}

// Finish ends the receiver, and closes its Channel if it has one. If the
// receiver ends because its session has ended, pass the event that says so,
// which the receiver gets as its final event. Otherwise pass nil.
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

func (r *Receiver) find(k key) *entry {
	if r.one != nil && r.one.key == k {
		return r.one
	}
	return r.many[k]
}

// path returns the watched path of a receiver that has exactly one watch.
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

// Watcher represents a session in a Table. The Table's lock guards it.
type Watcher struct {
	Bounds state.Bounds // decides which paths are valid and can fire; set before the Watcher is in use

	id    state.SessionID
	limit int
	ids   *atomic.Pointer[[]state.Identity]

	receivers map[*Receiver]struct{}
	weight    int        // sum of state.Weight over the paths of its entries
	endedBy   state.Code // why the session has ended, or 0
	lastACL   struct {   // caches the last result of mayRead
		acl *state.AccessList
		ids *[]state.Identity
		may bool
	}
}

// NewWatcher returns the Watcher for a session. limit is the maximum total
// weight of the session's watches, where a watch on a long path counts more
// than once (see state.Weight). ids points to the session's current identities.
func NewWatcher(id state.SessionID, limit int, ids *atomic.Pointer[[]state.Identity]) Watcher {
	return Watcher{id: id, limit: limit, ids: ids}
}

// Adopt adds the receiver r to w's session. The receiver then ends when the
// session does, even if it has no watch at that time. The Table calls this
// method when r gets its first watch. Any other caller must make the call
// before w is in use.
func (w *Watcher) Adopt(r *Receiver) {
	if w.receivers == nil {
		w.receivers = map[*Receiver]struct{}{}
	}
	w.receivers[r], r.watcher = struct{}{}, w
}

// mayRead reports whether acl lets the session read a znode. It caches the last
// result, because the many znodes of a large change share only a few ACLs.
func (w *Watcher) mayRead(acl *state.AccessList) bool {
	if acl == nil {
		return true
	}
	if ids := w.ids.Load(); w.lastACL.acl != acl || w.lastACL.ids != ids {
		w.lastACL.acl, w.lastACL.ids, w.lastACL.may = acl, ids, acl.Allows(state.PermRead, *ids)
	}
	return w.lastACL.may
}
