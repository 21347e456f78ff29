// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/zk/zk"
)

// Between two passes over a queue's held rows lies a rest of restFactor times what the
// last one has wasted, for each queue with such rows, and within these bounds.
const restFactor, minRest, maxRest = 9, time.Second, time.Minute

// notFull is above every seq.
const notFull = math.MaxInt64

// heldQueue is the state of the retries for one queue. A pass goes over its held rows
// in steps, oldest first. Where the queue is full it waits for room, and reads no further.
type heldQueue struct {
	after  int64         // the last seq that the pass has left behind
	full   int64         // the first seq that has found no room; later rows must not take its place
	wasted time.Duration // by this pass, on rows that have stayed
	active time.Time     // when the queue last took a held row, or filled up
	due    time.Time     // of the next step
	again  time.Time     // of the next pass; zero until this one has ended or had to wait
}

func newHeldQueue() *heldQueue { return &heldQueue{after: math.MinInt64, full: notFull} }

// behindFull reports whether an older row waits for room in the row's queue.
func (r *relay) behindFull(row *row) bool {
	q := r.held[row.queueID]
	return q != nil && q.full < row.seq
}

// noteFull notes that a row has found no room in its queue.
func (r *relay) noteFull(row *row) {
	q := r.held[row.queueID]
	if q == nil {
		q = newHeldQueue()
		r.held[row.queueID] = q
	}
	if q.full == notFull && !row.stored.Valid { // a new row has found the queue full, so try it at once
		q.active = time.Now()
		q.due = q.active
	}
	q.full = min(q.full, row.seq)
}

// retryHeld takes the step that has been due for longest, and reports whether there was one.
func (r *relay) retryHeld(ctx context.Context) (bool, error) {
	if err := r.listHeld(ctx); err != nil {
		return false, err
	}
	var first *heldQueue
	var firstID int64
	for id, q := range r.held {
		if first == nil || q.due.Before(first.due) {
			first, firstID = q, id
		}
	}
	if first == nil || time.Now().Before(first.due) {
		return false, nil
	}
	return true, r.step(ctx, firstID, first)
}

// listHeld finds the queues with held rows, of which a former leader can still add some.
func (r *relay) listHeld(ctx context.Context) error {
	if time.Since(r.listed) < minRest {
		return nil
	}
	ids, err := r.store.heldQueues(ctx)
	if err != nil {
		return err
	}
	held := map[int64]*heldQueue{}
	for _, id := range ids {
		held[id] = r.held[id]
		if held[id] == nil {
			held[id] = newHeldQueue()
		}
	}
	r.held, r.listed = held, time.Now()
	return nil
}

// step tries the next held rows of a queue.
func (r *relay) step(ctx context.Context, id int64, q *heldQueue) error {
	began := time.Now()
	if !q.again.IsZero() && !began.Before(q.again) {
		q.after, q.wasted, q.again = math.MinInt64, 0, time.Time{}
	}
	wasFull := q.full
	q.full = notFull
	rows, more, err := r.store.readHeld(ctx, id, q.after)
	if err == nil {
		err = r.move(ctx, rows)
	}
	if err != nil {
		return err
	}
	now := time.Now()
	pause := pollInterval / 2 // until the next poll
	for _, row := range rows {
		if row.moved {
			q.active = now
		} else {
			q.wasted += now.Sub(began) / time.Duration(len(rows))
		}
		// At these limits a job may never fit, so the pass waits only while others do.
		noRoom := errors.Is(row.refusal, zk.ErrQuotaExceeded) || errors.Is(row.refusal, zk.ErrNoSpace)
		if noRoom && now.Sub(q.active) < minRest {
			q.full = min(q.full, row.seq)
			pause = max(pause, restFactor*now.Sub(began)) // each refusal was a write
		}
		if row.seq < q.full {
			q.after = row.seq
		}
	}
	if more && q.full == notFull {
		q.full, q.due = wasFull, now
		return nil
	}
	if q.again.IsZero() {
		q.again = now.Add(min(max(restFactor*q.wasted*time.Duration(len(r.held)), minRest), maxRest))
	}
	q.due = q.again
	pause = max(pause, now.Sub(q.active)) // it grows while the queue takes nothing
	if q.full != notFull && pause < q.again.Sub(now) {
		q.due = now.Add(pause)
	}
	return nil
}
