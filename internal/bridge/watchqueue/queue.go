// SPDX-License-Identifier: Apache-2.0

// Package watchqueue provides a growable event buffer for the watch of a
// recipes.Cache, so that the watch can absorb a burst of events.
//
// A transaction sends all of its events at once. If they do not fit into the
// watch's buffer, the watch overflows no matter how fast its consumer is, and
// the Cache has to read everything again. A channel that is large enough for
// such a burst would occupy that memory in every idle Cache, whereas a [Queue]
// only uses memory for the unread events.
//
// The Cache passes its Queue to Session.Watch through the context (see
// [NewContext]). In all other respects the watch is an ordinary one: it merges
// identical events, can overflow, and ends by closing the Queue.
//
// The Cache uses a Queue rather than a WatchFunc callback, because a callback
// never overflows, and so gets every event. With a callback, a large DeleteTree
// would call each Cache once for every deleted znode, while holding the state's
// lock.
package watchqueue

import (
	"context"
	"sync"

	"github.com/zk/zk/internal/util/wait"
)

const (
	// maxRoom is the capacity of a Queue with the default value of
	// zk.Config.WatchBuffer (see Room). It is enough for the events of four of
	// the largest transactions that the default limits allow. The capacity does
	// not grow with the size of the Cache, because other writes are blocked
	// while a Queue is being filled.
	maxRoom = 4096

	// buffers limits the capacity to this multiple of zk.Config.WatchBuffer, so
	// that lowering WatchBuffer lowers the capacity too.
	buffers = 32
)

// Room returns how many unread events a Queue may hold, given the value of
// zk.Config.WatchBuffer. The result is never less than watchBuffer, the
// capacity of an ordinary watch.
func Room(watchBuffer int) int { return max(watchBuffer, min(buffers*watchBuffer, maxRoom)) }

// Queue holds the unread events of one watch. The Queue itself has no limit,
// but the watch keeps it within [Room]. It is safe for concurrent use with a
// single consumer.
//
// E is always zk.Event. It is a type parameter because package zk imports this
// package.
type Queue[E any] struct {
	ready chan struct{}

	mu     sync.Mutex // guards the fields below
	events []E
	closed bool
}

// New returns an empty Queue.
func New[E any]() *Queue[E] { return &Queue[E]{ready: make(chan struct{}, 1)} }

type contextKey struct{}

// NewContext returns a context that carries q. If the context is passed to
// zk.Session.Watch, the watch sends its events to q, and has no channel.
func NewContext[E any](ctx context.Context, q *Queue[E]) context.Context {
	return context.WithValue(ctx, contextKey{}, q)
}

// FromContext returns the Queue that NewContext has stored in ctx, or nil if
// there is none.
func FromContext[E any](ctx context.Context) *Queue[E] {
	if ctx == nil { // the session rejects a nil context later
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

// Len returns the number of unread events.
func (q *Queue[E]) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.events)
}

// Close tells the consumer that the watch has ended.
func (q *Queue[E]) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	wait.Signal(q.ready)
}

// Ready returns a channel that receives a value when Take may have something
// new to return.
func (q *Queue[E]) Ready() <-chan struct{} { return q.ready }

// Take removes and returns all unread events, without blocking. closed is true
// if the watch has ended, so that no further events will follow.
func (q *Queue[E]) Take() (events []E, closed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	events, q.events = q.events, nil
	return events, q.closed
}
