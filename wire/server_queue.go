// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"sync"

	"github.com/zk/zk"
)

// queue has the requests of a connection that are not answered yet. The
// connection's lock guards it.
type queue struct {
	list   []request
	first  int // the index in list of the oldest request
	bytes  int // the sum of the requests' weights
	unsent int // how many requests at the head need no submitting any more
}

// stepBytes is about what a step of a multi takes in memory with its result,
// beyond the 17 bytes or more that it has in the frame.
const stepBytes = 256

// weight is what a request counts towards Limits.Queued.
func (r *request) weight() int { return r.size + stepBytes*max(len(r.ops)-1, 0) }

func (q *queue) len() int { return len(q.list) - q.first }

// at returns the request that has i others before it.
func (q *queue) at(i int) *request { return &q.list[q.first+i] }

// push appends a copy of r. It reuses the front of a full list before it lets
// the list grow.
func (q *queue) push(r *request) {
	if q.first > len(q.list)/2 && len(q.list) == cap(q.list) {
		n := copy(q.list, q.list[q.first:])
		clear(q.list[n:])
		q.list, q.first = q.list[:n], 0
	}
	q.list = append(q.list, *r)
	q.bytes += r.weight()
}

// keepQueue is the largest capacity that the list of an empty queue keeps.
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

// eventQueue has the events that were not sent yet. The member puts them in under its locks.
type eventQueue struct {
	limit int // bytes

	mu    sync.Mutex // guards the fields below
	list  []zk.Event
	bytes int
	gone  bool // the connection has ended
}

// eventOverhead is what an event counts towards the limit, besides its path.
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

// take removes the events up to the zxid z, and returns them in order.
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

// drop discards all events, and those that are added later.
func (q *eventQueue) drop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list, q.bytes, q.gone = nil, 0, true
}
