// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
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
	err := m.nack(ctx, after, m.inWork)
	if err == nil && after > 0 && !m.inWork && rand.N(nacksPerSweep) == 0 {
		sweeping, cancel := context.WithTimeout(ctx, cleanupTimeout)
		defer cancel()
		m.queue.sweeper.sweep(sweeping, m.grant.s, m.queue.store())
	}
	return err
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
		all := carryOver{deliveries: m.deliveries, attempts: attempts, failure: m.failure}
		m.delayed.Store(true)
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

// carryOver is what a delayed job keeps of its past.
type carryOver struct {
	deliveries, attempts int
	failure              string // replaces the job's last error, unless it is empty
	history              bool   // the job gets one
}

// releaseDelayed deletes the claim, and renames the job to prefix. At a limit it
// gives up the delay: the claim must go, or the queue could not drain and make room.
func (m *Message[T]) releaseDelayed(prefix string, all carryOver, refunding []zk.Op) error {
	// A context that can be canceled makes the write wait, and not fail, if too many are pending.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	err := m.delay(ctx, prefix, all)
	if err == nil {
		return nil
	}
	if !overLimit(err) {
		return m.grant.removeDetached()
	}
	m.undelayed.Store(true)
	return m.grant.removeDetached(refunding...)
}

// delay is the write of releaseDelayed. If that is refused, it keeps less and less.
func (m *Message[T]) delay(ctx context.Context, prefix string, all carryOver) (err error) {
	q, z, r, group := m.queue.store(), m.stored, m.grant, groupOf(all.attempts)
	if z.acl, err = m.readACL(ctx); err != nil {
		return err
	}
	var prepare []zk.Op
	if q.keepsHistory() {
		prepare, err = q.prepareHistory(ctx, r.s, group, m.entry, z.history)
		all.history = err == nil
	}
	choices := slices.Compact([]carryOver{
		all,
		{deliveries: all.deliveries, attempts: all.attempts, history: all.history},
		{deliveries: all.deliveries, attempts: all.attempts, failure: all.failure},
		{deliveries: all.deliveries, attempts: all.attempts},
		// This drops the refunded deliveries, each of which takes three operations to carry over.
		{deliveries: all.attempts, attempts: all.attempts},
	})
	// An ACL may refuse a history too, and a sweep may have deleted the orphan in its place.
	refused := func(err error) bool { return overLimit(err) || noAuth(err) || noNode(err) }
	write := func(c carryOver, _ error) error {
		steps := append(r.deleteOps(), q.delayOps(m.entry, z, prefix, c)...)
		if c.history {
			h := history{Entry: m.entry.renamed(prefix), Enqueued: z.enqueued().UnixMilli(), Undecodable: m.postponed}
			if z.record == nil {
				h.Error = cutForHistory(cmp.Or(c.failure, z.lastError()))
			}
			data, _ := json.Marshal(h) // strings and numbers always encode
			steps = append(append(steps, prepare...), z.acl.create(q.historyPath(group, m.entry), data, zk.Persistent))
		}
		_, err := r.s.Txn(ctx, steps...)
		return err
	}
	if err = writeWhatFits(choices, refused, write); z.acl.fallBack(err) {
		err = writeWhatFits(choices, refused, write)
	}
	return err
}

// renamed returns the name of a job after a delay. It keeps its sequence number,
// which no other entry in the queue has.
func (e entry) renamed(prefix string) string { return fmt.Sprintf("%s%010d", prefix, e.seq) }

// delayOps returns the operations that put the job again, with a name that
// begins with prefix. They delete z's history.
func (q queueStore) delayOps(e entry, z storedEntry, prefix string, c carryOver) []zk.Op {
	var steps []zk.Op
	if z.rest != nil && q.maxItems > 0 { // the other items stay in their entry, so the job needs room for a new one
		steps = append(steps, zk.OpCheckChildren(q.entries(), zk.Less, q.maxItems))
	}
	if e.id != "" { // a dead letter keeps its id, and so its failure record
		z.failure = ""
	}
	steps = append(steps, z.removal(zk.AnyVersion)...)
	if z.record != nil {
		moved := jobRecord{Entry: prefix, Keep: z.record.Keep, Error: cmp.Or(c.failure, z.record.Error)}
		steps = append(steps, zk.OpSet(z.record.path, moved.encode(), zk.AnyVersion))
	}
	if z.rest != nil {
		data := q.names.pack(z.item)
		return append(steps, z.acl.create(zkpath.Join(q.entries(), prefix), data, zk.Sequential))
	}
	// The new znode gets the old one's counts: Cversion for the deliveries, and
	// Version for the refunds. Only the last write carries the data.
	deliveries := min(c.deliveries, maxDeliveries)
	versions := make([][]byte, 1+deliveries-min(c.attempts, deliveries))
	versions[len(versions)-1] = []byte(z.Data)
	path := zkpath.Join(q.entries(), e.renamed(prefix))
	steps = append(steps, z.acl.create(path, versions[0], zk.Persistent))
	for _, data := range versions[1:] {
		steps = append(steps, zk.OpSet(path, data, zk.AnyVersion))
	}
	for range deliveries {
		steps = append(steps, countDeliveryOps(path)...)
	}
	return steps
}
