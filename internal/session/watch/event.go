// SPDX-License-Identifier: Apache-2.0

package watch

import "github.com/zk/zk/internal/state"

// EventType says what happened. The values are those of zk.EventType.
type EventType uint8

// The types of event. The first four have the same values as the corresponding
// state.ChangeKind.
const (
	EventCreated EventType = iota + 1
	EventDeleted
	EventChanged
	EventChildren
	EventOverflow // events may be missing
	EventSession  // the session has ended; no further events follow
	EventACL      // the session may have gained or lost the right to read
)

// Event is one change that a watch has seen.
type Event struct {
	Type    EventType
	Expired bool // for EventSession: the session has expired, rather than been closed
	Path    string
	Zxid    state.Zxid
}

// Value is the data and the Stat that a znode had after the transaction that
// caused an event.
type Value struct {
	Data string
	Stat state.Stat
}

// Kind says which events a watch gets.
type Kind uint8

// The kinds of watch. The first three have the same values as in zk.WatchKind.
const (
	Node         Kind = iota // the znode is created, deleted or changed, or its children change
	Subtree                  // the znode or any descendant is created, deleted or changed
	ChildSet                 // the znode's children change
	Data                     // the znode is created, deleted or changed
	OnceData                 // like Data, but only the first event
	OnceChildren             // the first change of the znode's children, or its deletion
)

// Sink receives events. Send is called under the state's lock, and must not
// block.
type Sink interface{ Send(Event) }

// Func is a Sink that calls a function.
type Func func(Event)

// Send calls f.
func (f Func) Send(ev Event) { f(ev) }

// Channel is a Sink that passes events to a consumer in this process. It usually
// buffers them in a Go channel or in a queue, but it may also only signal that
// there was an event. It is an interface because the channel's element type is
// declared in package zk.
type Channel interface {
	Sink
	Len() int
	Cap() int
	Close()
}

// Reserve is the number of slots in a persistent watch's Channel that ordinary
// events may not use. One slot is for the overflow marker, and one for the
// final EventSession.
const Reserve = 2
