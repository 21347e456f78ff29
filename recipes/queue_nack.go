// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// Nack returns the job to the queue. It can be received again at once, or after
// some time by the ensemble's clock, with the number, priority and id that it
// had. In layout Curator, which has no delays, a delay is [zk.ErrBadArguments],
// and the claim stays. In Work's function, Nack does not use up an attempt.
// If ctx is already done, Nack still waits for one second, as Ack does.
// If a limit leaves no room for the delayed job, it returns without the delay.
func (m *Message[T]) Nack(ctx context.Context, after time.Duration) error {
	if ctx == nil {
		return badArgument("nack", m.Path(), "nil context")
	}
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	return m.nack(ctx, after, m.inWork)
}

// nack is Nack. If refund is set, this delivery does not count as an attempt.
func (m *Message[T]) nack(ctx context.Context, after time.Duration, refund bool) error {
	var refunding []zk.Op
	attempts := m.attempts
	if refund {
		refunding, attempts = m.stored.refundOps(), max(attempts-1, 0)
	}
	if after > 0 {
		now := delayStart(m.Session())
		prefix, err := m.queue.names().prefix(placement{prio: m.entry.prio, due: now.Add(after), id: m.entry.id}, now)
		if err != nil {
			return badArgument("nack", m.stored.Path, err.Error())
		}
		all := history{deliveries: m.deliveries, attempts: attempts, failure: m.failure}
		m.grant.setRelease(func() error { return m.releaseDelayed(prefix, all, refunding) })
	} else if refund {
		m.grant.onRelease(refunding)
	}
	if err := m.Err(); err != nil && !errors.Is(err, ErrReleased) {
		return err
	}
	return m.Release(ctx)
}

// maxDeliveries bounds the delivery count that a delayed job keeps.
const maxDeliveries = 100

// history is what a delayed job keeps of its past.
type history struct {
	deliveries, attempts int
	failure              string // replaces the error in the job's record, unless it is empty
}

// releaseDelayed deletes the claim, and renames the job to prefix. At a limit it
// keeps less and less of the history, and at last gives up the delay: the claim
// must go, or the queue could not drain and make room.
func (m *Message[T]) releaseDelayed(prefix string, all history, refunding []zk.Op) error {
	// A context that can be canceled makes the write wait, and not fail, if too many are pending.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	r := m.grant
	choices := slices.Compact([]history{
		all,
		{deliveries: all.deliveries, attempts: all.attempts},
		// This drops the refunded deliveries, each of which takes three operations to carry over.
		{deliveries: all.attempts, attempts: all.attempts},
	})
	err := writeWhatFits(choices, overLimit, func(h history, _ error) error {
		_, err := r.s.Txn(ctx, append(r.deleteOps(), m.queue.store().delayOps(m.entry, m.stored, prefix, h)...)...)
		return err
	})
	if err == nil {
		return nil
	}
	if !overLimit(err) {
		return r.removeDetached()
	}
	m.undelayed.Store(true)
	return r.removeDetached(refunding...)
}

// delayOps returns the operations that put the job again, with a name that
// begins with prefix.
func (q queueStore) delayOps(e entry, z storedEntry, prefix string, h history) []zk.Op {
	var steps []zk.Op
	if z.rest != nil && q.maxItems > 0 { // the other items stay in their entry, so the job needs room for a new one
		steps = append(steps, zk.OpCheckChildren(q.entries(), zk.Less, q.maxItems))
	}
	if e.id != "" { // a dead letter keeps its id, and so its failure record
		z.failure = ""
	}
	steps = append(steps, z.removal(zk.AnyVersion)...)
	if z.record != nil {
		moved := jobRecord{Entry: prefix, Keep: z.record.Keep, Error: cmp.Or(h.failure, z.record.Error)}
		steps = append(steps, zk.OpSet(z.record.path, moved.encode(), zk.AnyVersion))
	}
	if z.rest != nil {
		data := q.names.pack(z.item)
		return append(steps, zk.OpCreate(zkpath.Join(q.entries(), prefix), data, zk.Sequential|q.names.missing()))
	}
	// The new znode gets the old one's counts: Cversion for the deliveries, and
	// Version for the refunds. Only the last write carries the data.
	deliveries := min(h.deliveries, maxDeliveries)
	versions := make([][]byte, 1+deliveries-min(h.attempts, deliveries))
	versions[len(versions)-1] = []byte(z.Data)
	// The job keeps its sequence number, which no other entry in the queue has.
	path := zkpath.Join(q.entries(), prefix+fmt.Sprintf("%010d", e.seq))
	steps = append(steps, zk.OpCreate(path, versions[0], q.names.missing()))
	for _, data := range versions[1:] {
		steps = append(steps, zk.OpSet(path, data, zk.AnyVersion))
	}
	for range deliveries {
		steps = append(steps, countDeliveryOps(path)...)
	}
	return steps
}
