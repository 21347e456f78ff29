// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"sync"

	"github.com/zk/zk"
)

// queue is the FIFO queue of a connection's unanswered requests. It is guarded
// by conn.mu.
type queue struct {
	list   []request
	first  int // the index in list of the oldest request
	bytes  int // the sum of the requests' weights
	unsent int // the position, from the head, at which submitLocked resumes submitting writes
}

// stepBytes estimates the memory that one step of a transaction and its result
// occupy on the server. This is in addition to the step's encoded size in the
// frame, which can be as little as 17 bytes.
const stepBytes = 256

// weight returns the number of bytes that r counts towards Limits.Queued.
func (r *request) weight() int { return r.size + stepBytes*max(len(r.ops)-1, 0) }

func (q *queue) len() int { return len(q.list) - q.first }

// at returns the request at position i, where position 0 is the oldest request.
func (q *queue) at(i int) *request { return &q.list[q.first+i] }

// push appends a copy of r. If the slice is full and more than half of it has
// already been popped, push moves the remaining requests to the front instead
// of growing the slice.
func (q *queue) push(r *request) {
	if q.first > len(q.list)/2 && len(q.list) == cap(q.list) {
		n := copy(q.list, q.list[q.first:])
		clear(q.list[n:])
		q.list, q.first = q.list[:n], 0
	}
	q.list = append(q.list, *r)
	q.bytes += r.weight()
}

// keepQueue is the largest capacity at which an empty queue keeps its slice for
// reuse. A larger slice is freed.
const keepQueue = 4

// pop removes the oldest request, and returns it.
func (q *queue) pop() request {
	r := q.list[q.first]
	q.list[q.first] = request{}
	q.first++
	q.bytes -= r.weight()
	q.unsent = max(q.unsent-1, 0)
	if q.first == len(q.list) {
		q.first = 0
		q.list = q.list[:0]
		if cap(q.list) > keepQueue {
			q.list = nil
		}
	}
	return r
}

// eventQueue holds the watch events that have not yet been sent on a
// connection. The member adds events while it holds its own locks.
type eventQueue struct {
	limit int // the maximum total size of the events, in bytes

	mu    sync.Mutex // guards the fields below
	list  []zk.Event
	bytes int
	gone  bool // the connection has ended
}

// eventOverhead is the number of bytes that each event counts towards the
// queue's limit, in addition to the length of its path.
const eventOverhead = 64

// add queues an event, and reports false if the queue is now over its limit.
func (q *eventQueue) add(ev zk.Event) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.gone {
		return true
	}
	q.list = append(q.list, ev)
	q.bytes += len(ev.Path) + eventOverhead
	return q.bytes <= q.limit
}

// take removes and returns, in order, the queued events whose zxid is at most
// z.
func (q *eventQueue) take(z zk.Zxid) []zk.Event {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for n < len(q.list) && q.list[n].Zxid <= z {
		q.bytes -= len(q.list[n].Path) + eventOverhead
		n++
	}
	list := q.list[:n:n]
	q.list = q.list[n:]
	if len(q.list) == 0 {
		q.list = nil
	}
	return list
}

// drop discards all queued events, and makes add discard any later ones.
func (q *eventQueue) drop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list, q.bytes, q.gone = nil, 0, true
}
