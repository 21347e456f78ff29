// SPDX-License-Identifier: Apache-2.0

// Package watch delivers the changes in a member's tree to the sessions that
// watch them.
//
// Each member has one [Table], which holds the watches of its own sessions and
// is not replicated. In the table, a [Watcher] represents a session, and a
// [Receiver] is the destination for the events of one or more watches, either a
// channel or a function. The state machine calls [Table.Fire] with the changes
// of each request.
//
// Events are sent while the state's lock is held, and sending never blocks, so
// a watch needs no goroutine (D30). If a channel is full, its consumer gets an
// overflow marker, an event of type EventOverflow, in place of the events that
// were dropped. A watch also gets that marker if its member has caught up from
// a snapshot that may have hidden a change.
package watch
