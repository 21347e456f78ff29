// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/zk/zk"
)

// A batch fits into a transaction with zk's default limits. With lower ones it is
// split when it is refused.
const (
	batchRows  = 256
	batchOps   = 1000
	batchBytes = 512 << 10
)

// maxConflicts is how often a job is tried at once while other producers and
// workers change its key or id.
const maxConflicts = 5

// stayers has the seq of the first row of one read that stays: for each lane, and for
// each queue that is full. Later rows must not take its place.
type stayers struct{ lanes, full map[int64]int64 }

func (s stayers) refuse(r *row, err error) {
	r.refusal = err
	if r.lane.Valid && !s.holds(r) {
		s.lanes[r.lane.Int64] = r.seq
	}
	if errors.Is(err, errFull) && !s.behindFull(r) {
		s.full[r.queueID] = r.seq
	}
}

// behindFull reports whether an older row has found no room in r's queue.
func (s stayers) behindFull(r *row) bool {
	first, ok := s.full[r.queueID]
	return ok && first < r.seq
}

// holds reports whether r is behind a row of its lane that stays.
func (s stayers) holds(r *row) bool {
	first, ok := s.lanes[r.lane.Int64]
	return r.blocked || r.lane.Valid && ok && first < r.seq
}

// move enqueues and deletes the rows of one read, and holds those that must stay.
func (r *relay) move(ctx context.Context, rows []*row) error {
	stay := stayers{map[int64]int64{}, map[int64]int64{}}
	for len(rows) > 0 {
		if err := r.lease.keep(ctx, r.store, r.s); err != nil {
			return err
		}
		n := batchSize(rows)
		if err := r.send(ctx, rows[:n], stay); err != nil {
			return err
		}
		if err := r.holdRest(ctx, rows[:n]); err != nil {
			return err
		}
		rows = rows[n:]
	}
	return nil
}

// batchSize returns how many of the rows go into the next batch, at least one.
func batchSize(rows []*row) int {
	ops, bytes := 0, 0
	for i, r := range rows {
		n := 2 // the entry, and the check of MaxItems
		if r.opt.Key != "" {
			n++
		}
		if r.opt.ID != "" {
			n += 4
		}
		ops += n
		bytes += len(r.payload) + n*(len(r.queue)+len(r.opt.Key)+len(r.opt.ID)+len(r.opt.OrderKey)+64)
		if i == batchRows || i > 0 && (ops > batchOps || bytes > batchBytes) {
			return i
		}
	}
	return len(rows)
}

// send moves those of the rows that can be moved, in order, and notes the refusals.
// An error is one of the relay, and not of a row.
func (r *relay) send(ctx context.Context, rows []*row, stay stayers) error {
	for attempt := 1; ; attempt++ {
		ready, cut, err := r.prepare(ctx, rows, stay)
		if cut != nil {
			return r.split(ctx, rows, cut, stay)
		}
		if err != nil || len(ready) == 0 {
			return err
		}
		refusal, err := r.commit(ctx, ready)
		switch {
		case refusal == nil:
			return err
		case len(ready) > 1:
			if !errors.Is(refusal, zk.ErrTooLarge) && r.screen(ctx, ready, stay) {
				continue
			}
			// They fail only together, by their size or by a conflict.
			return r.split(ctx, rows, ready[len(ready)/2], stay)
		case !isConflict(refusal) || attempt >= maxConflicts:
			stay.refuse(ready[0], refusal)
		}
	}
}

// split sends the rows before cut, and then the others.
func (r *relay) split(ctx context.Context, rows []*row, cut *row, stay stayers) error {
	i := slices.Index(rows, cut)
	if err := r.send(ctx, rows[:i], stay); err != nil {
		return err
	}
	return r.send(ctx, rows[i:], stay)
}

// prepare returns the rows that can go into one transaction, with their operations. Or
// it returns a row to cut at, which has room in its queue only if an earlier one is refused.
func (r *relay) prepare(ctx context.Context, rows []*row, stay stayers) (ready []*row, cut *row, err error) {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row *row) bool { return row.refusal != nil || stay.holds(row) })
	errs := r.buildOps(ctx, rows)
	b := batch{names: map[uniqueName]bool{}, added: map[string]int{}, stored: map[string]int{}}
	for i, row := range rows {
		if stay.holds(row) || row.linesUp && len(row.ops) > 0 { // A duplicate needs no room.
			continue
		}
		err := errs[i]
		if err == nil {
			err = r.admit(ctx, b, row, stay)
		}
		switch {
		case err == nil:
			ready = append(ready, row)
		case errors.Is(err, errFull) && b.added[row.queue] > 0:
			return nil, row, nil
		case isRefusal(ctx, err):
			stay.refuse(row, err)
		default:
			return nil, nil, err
		}
	}
	return ready, nil, nil
}

// batch has what the rows of a transaction will add, which the tree does not show yet.
type batch struct {
	names         map[uniqueName]bool
	added, stored map[string]int // jobs by queue: in this batch, and in the tree
}

// uniqueName is a key or an id in a queue.
type uniqueName struct{ queue, key, id string }

var errFull = errors.New("the queue is full")

// admit adds a row to the batch, without operations if it is a duplicate. It refuses
// a job for a full queue, which saves the write that would fail.
func (r *relay) admit(ctx context.Context, b batch, row *row, stay stayers) error {
	key, id := uniqueName{queue: row.queue, key: row.opt.Key}, uniqueName{queue: row.queue, id: row.opt.ID}
	if len(row.ops) == 0 || row.opt.Key != "" && b.names[key] || row.opt.ID != "" && b.names[id] {
		row.ops = nil
		return nil
	}
	if _, known := b.stored[row.queue]; row.maxItems > 0 && !known {
		n, err := r.queue(row).Len(ctx)
		if err != nil {
			return err
		}
		b.stored[row.queue] = n
	}
	if row.maxItems > 0 && (stay.behindFull(row) || b.stored[row.queue]+b.added[row.queue] >= row.maxItems) {
		return fmt.Errorf("%w: its MaxItems is %d", errFull, row.maxItems)
	}
	b.names[key], b.names[id] = true, true
	b.added[row.queue]++
	return nil
}

// commit enqueues the rows and sets the marker in one transaction, and then deletes
// them. With a refusal, nothing has changed.
func (r *relay) commit(ctx context.Context, rows []*row) (refusal, err error) {
	set := setOf(rows)
	data, _ := json.Marshal(set) // numbers cannot fail
	data = fmt.Appendf(nil, "%-*s", r.markerSize, data)
	ops := []zk.Op{zk.OpSet(r.marker, data, zk.AnyVersion)}
	for _, row := range rows {
		ops = append(ops, row.ops...)
	}
	_, err = r.s.Txn(ctx, ops...)
	txn, ok := errors.AsType[*zk.TxnError](err)
	byMarker := ok && txn.Index == 0 && !errors.Is(err, zk.ErrTooLarge) && !errors.Is(err, zk.ErrNoSpace)
	switch {
	case err == nil:
		r.markerSize = len(data)
		for _, row := range rows {
			row.moved = true
		}
		return nil, r.store.delete(ctx, set)
	case byMarker && len(rows) > 1 && errors.Is(err, zk.ErrQuotaExceeded):
		return zk.ErrTooLarge, nil // the quota keeps the marker from growing, so have the batch split
	case byMarker || !isRefusal(ctx, err):
		return nil, err
	case ok:
		return txn.Unwrap(), nil
	}
	return err, nil
}

// screen finds the rows that the ensemble refuses even alone, and reports whether
// there are any. A transaction names only its first failure, so each row gets one of
// its own, which ends with a check that always fails. They run together and share
// their syncs, so a flood of bad rows takes about as long as one of good rows.
func (r *relay) screen(ctx context.Context, rows []*row, stay stayers) (found bool) {
	never := zk.OpCheckChildren(r.marker, zk.Less, 0)
	errs := make([]error, len(rows))
	var trials sync.WaitGroup
	for i, row := range rows {
		if len(row.ops) > 0 {
			trials.Go(func() { _, errs[i] = r.s.Txn(ctx, append(slices.Clip(row.ops), never)...) })
		}
	}
	trials.Wait()
	for i, err := range errs {
		if err == nil || isConflict(err) || !isRefusal(ctx, err) {
			continue
		}
		if txn, ok := errors.AsType[*zk.TxnError](err); ok {
			err = txn.Unwrap()
		}
		stay.refuse(rows[i], err)
		found = true
	}
	return found
}

// holdRest marks the rows of a batch that have not moved, and logs new refusals.
func (r *relay) holdRest(ctx context.Context, rows []*row) error {
	var changed, refused []*row
	for _, row := range rows {
		if row.moved || row.stored.Valid && row.stored.String == row.reason() {
			continue
		}
		changed = append(changed, row)
		if row.refusal != nil && row.stored.String == "" {
			refused = append(refused, row)
		}
	}
	if len(refused) > 0 {
		r.s.Logger().Warn("outbox jobs cannot be enqueued; retrying", "table", r.store.name, "jobs", len(refused),
			"seq", refused[0].seq, "queue", refused[0].queue, "err", refused[0].refusal)
	}
	if len(changed) == 0 {
		return nil
	}
	return r.store.hold(ctx, changed)
}

// isRefusal reports whether err says that a job was not enqueued for a reason of its
// own. All other errors are about the session or the ensemble.
func isRefusal(ctx context.Context, err error) bool {
	switch zk.CodeOf(err) {
	case zk.ErrRolledBack, zk.ErrUnavailable, zk.ErrSuspended, zk.ErrThrottled, zk.ErrClusterMismatch,
		zk.ErrSessionExpired, zk.ErrSessionMoved, zk.ErrClosed:
		return false
	}
	return ctx.Err() == nil && !zk.MaybeApplied(err)
}

// isConflict reports whether the tree has changed since the operations were made.
func isConflict(err error) bool {
	return errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion) || errors.Is(err, zk.ErrNodeExists)
}
