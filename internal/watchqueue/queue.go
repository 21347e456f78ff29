// SPDX-License-Identifier: Apache-2.0

// Package watchqueue gives the watch of a recipes.Cache room for a burst of events.
//
// A transaction sends all of its events at once, so no consumer is fast enough for
// one that is larger than its buffer. An overflow makes a Cache read everything
// again. A channel with room for a burst would take that memory in every idle Cache.
// A [Queue] takes memory only for the events that wait. In all other ways the watch
// is an ordinary one: it merges equal events, overflows, and ends with Close.
//
// The Cache passes its Queue to Session.Watch in the context. WatchFunc has no overflow, so
// with that a large DeleteTree would call each Cache for every znode under the state's lock.
package watchqueue

import (
	"context"
	"sync"

	"github.com/zk/zk/internal/wait"
)

const (
	// maxRoom is four of the largest transactions that the defaults allow. Writers wait
	// while a Queue fills, so it does not grow with the copy.
	maxRoom = 4096

	// buffers lets a lowered zk.Config.WatchBuffer lower the room too.
	buffers = 32
)

// Room returns how many events may wait in a Queue. It is never less than a channel has.
func Room(watchBuffer int) int { return max(watchBuffer, min(buffers*watchBuffer, maxRoom)) }

// Queue has the unread events of one watch, which keeps them within [Room]. It is
// safe for concurrent use, with one consumer. E is zk.Event: that package imports this one.
type Queue[E any] struct {
	ready chan struct{}

	mu     sync.Mutex // guards the fields below
	events []E
	closed bool
}

// New returns an empty Queue.
func New[E any]() *Queue[E] { return &Queue[E]{ready: make(chan struct{}, 1)} }

type contextKey struct{}

// NewContext returns a context with which zk.Session.Watch sends its events to q.
// That watch has no channel.
func NewContext[E any](ctx context.Context, q *Queue[E]) context.Context {
	return context.WithValue(ctx, contextKey{}, q)
}

// FromContext returns the Queue of NewContext, or nil.
func FromContext[E any](ctx context.Context) *Queue[E] {
	if ctx == nil { // the session rejects it
		return nil
	}
	q, _ := ctx.Value(contextKey{}).(*Queue[E])
	return q
}

// Put adds an event. It does not wait for the consumer.
func (q *Queue[E]) Put(ev E) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.events = append(q.events, ev)
	if len(q.events) == 1 {
		wait.Signal(q.ready)
	}
}

// Len returns how many events wait.
func (q *Queue[E]) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.events)
}

// Close says that the watch has ended.
func (q *Queue[E]) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	wait.Signal(q.ready)
}

// Ready yields when Take may have something new.
func (q *Queue[E]) Ready() <-chan struct{} { return q.ready }

// Take removes all events, and reports whether they are the last. It does not wait.
func (q *Queue[E]) Take() (events []E, closed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	events, q.events = q.events, nil
	return events, q.closed
}
