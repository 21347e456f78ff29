// SPDX-License-Identifier: Apache-2.0

package watch

import "github.com/zk/zk/internal/state"

// EventType says what happened. The values are those of zk.EventType.
type EventType uint8

// The first four are a state.ChangeKind too.
const (
	EventCreated EventType = iota + 1
	EventDeleted
	EventChanged
	EventChildren
	EventOverflow // events may be missing
	EventSession  // the session is over; it is the last event
	EventACL      // the session may have gained or lost the right to read
)

// Event is one change that a watch has seen.
type Event struct {
	Type    EventType
	Expired bool // of EventSession: the session has expired, and was not closed
	Path    string
	Zxid    state.Zxid
}

// Kind says which events a watch gets.
type Kind uint8

// The first three are those of zk.WatchKind.
const (
	Node         Kind = iota // created, deleted, changed, children of the path
	Subtree                  // created, deleted, changed at the path and below
	ChildSet                 // children of the path
	Data                     // created, deleted, changed
	OnceData                 // the first event that Data would get
	OnceChildren             // the first change of the children, or the deletion
)

// Sink takes events. It is called under the state's lock, and must not block.
type Sink interface{ Send(Event) }

// Func is a Sink that calls a function.
type Func func(Event)

// Send calls f.
func (f Func) Send(ev Event) { f(ev) }

// Channel is a Sink that is a buffered channel, or a queue in its place. It is an
// interface because the element type belongs to package zk.
type Channel interface {
	Sink
	Len() int
	Cap() int
	Close()
}

// Reserve is how many places of a persistent watch's Channel are kept for the
// overflow marker and for the end of the session.
const Reserve = 2
