// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/zk/zk"
)

// After the relay has retried a queue's held rows, it pauses before it retries
// them again, so that retries take only a small share of its time. The pause is
// based on the time that the last pass spent on rows that still could not be
// enqueued. That time is multiplied by cooldownFactor, and by the number of
// queues with held rows. The result is kept between minCooldown and
// maxCooldown.
const cooldownFactor, minCooldown, maxCooldown = 9, time.Second, time.Minute

// heldQueue schedules the retries for one queue's held rows, which are the rows
// that the relay could not enqueue when it first read them.
//
// The relay retries the held rows in passes. A pass goes through all of the
// queue's held rows, oldest first, and is divided into steps that each make one
// read from the table. If a row finds the queue full, the pass reads no further
// until the queue has space for that row.
//
// This state determines only when a row is retried. Whether the row can be
// enqueued depends on the table and the tree alone.
//
// A relay decides only from stored facts, because a new relay must make the
// same decisions as the relay that it replaces.
type heldQueue struct {
	after  int64         // the next step starts after the row with this seq
	full   bool          // the pass is waiting for space in the queue
	wasted time.Duration // time that this pass has spent on rows that remained held
	active time.Time     // when the queue last accepted a held row, or became full
	due    time.Time     // when the next step is due
	again  time.Time     // when the next pass is due; zero until this pass ends or has to wait
}

func newHeldQueue() *heldQueue { return &heldQueue{after: math.MinInt64} }

// retrySoon schedules an early retry for a row that has just been held, and
// that is only waiting behind older rows or for space in its queue.
func (r *relay) retrySoon(row *row) {
	q := r.held[row.queueID]
	if q == nil {
		q = newHeldQueue()
		r.held[row.queueID] = q
	}
	q.after = min(q.after, row.seq-1)
	now := time.Now()
	if !row.linesUp { // this row has just found the queue full
		q.active, q.full = now, false
	}
	if !q.full && q.due.After(now) {
		q.due = now
	}
}

// retryHeld runs one retry step for the queue whose step is most overdue. It
// reports whether any step was due.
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

// listHeld refreshes r.held with the queues that have held rows in the table,
// at most once every minCooldown. Listing them once would not be enough,
// because a relay that has lost its leadership can still mark rows as held.
func (r *relay) listHeld(ctx context.Context) error {
	if time.Since(r.listed) < minCooldown {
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

// step reads and retries the next held rows of a queue, and then schedules the
// queue's next step.
func (r *relay) step(ctx context.Context, id int64, q *heldQueue) error {
	began := time.Now()
	if !q.again.IsZero() && !began.Before(q.again) {
		q.after, q.wasted, q.again = math.MinInt64, 0, time.Time{}
	}
	p, err := r.store.readHeld(ctx, id, q.after)
	if err == nil {
		err = r.move(ctx, p.rows)
	}
	if err != nil {
		return err
	}
	now := time.Now()
	pause := pollInterval / 2 // short enough to be over by the next poll
	q.full = false
	for _, row := range p.rows {
		if row.moved {
			q.active = now
		} else {
			q.wasted += now.Sub(began) / time.Duration(len(p.rows))
		}
		// Decide whether to wait for space for a job that was rejected because
		// of a quota or a full tree. Such a job may never fit, and waiting
		// would then block the later held rows forever. So wait only if the
		// queue has recently accepted other jobs.
		noRoom := errors.Is(row.refusal, zk.ErrQuotaExceeded) || errors.Is(row.refusal, zk.ErrNoSpace)
		if noRoom && now.Sub(q.active) < minCooldown {
			q.full = true
			pause = max(pause, cooldownFactor*now.Sub(began)) // back off, because each rejection has cost a write
		}
		q.full = q.full || errors.Is(row.refusal, errFull)
		if !q.full {
			q.after = row.seq
		}
	}
	if p.more && !q.full {
		q.due = now
		return nil
	}
	if q.again.IsZero() {
		q.again = now.Add(min(max(cooldownFactor*q.wasted*time.Duration(len(r.held)), minCooldown), maxCooldown))
	}
	q.due = q.again
	pause = max(pause, now.Sub(q.active)) // wait longer the longer the queue accepts nothing
	if q.full && pause < q.again.Sub(now) {
		q.due = now.Add(pause)
	}
	return nil
}
