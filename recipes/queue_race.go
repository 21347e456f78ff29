// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"

	"github.com/zk/zk"
)

// Consumers race for a job where the ensemble cannot choose it: each scans for
// the first free entry, and the write of one of them succeeds. That is how
// Curator's layouts work, and all layouts before format 7.

// raceGuards returns the first operations of a write that races for an entry.
func (q queueStore) raceGuards(e entry) ([]zk.Op, error) {
	if key, _ := e.keyAndID(); key != "" {
		return nil, errControlled
	}
	if !q.names.hasClaims() {
		return nil, nil
	}
	return []zk.Op{zk.OpCheckAbsent(q.limitPath())}, nil
}

// failedAt reports whether one of the first n operations has failed a
// transaction.
func failedAt(err error, n int) bool {
	txn, ok := errors.AsType[*zk.TxnError](err)
	return ok && txn.Index < n
}

// claimMarked claims an entry that the scanner has marked, and unmarks it. If
// that fails or the codec panics, it wakes the consumers in watching.
func (q *Queue[T]) claimMarked(
	ctx context.Context, s *zk.Session, e entry, by consumer, watching *idleConsumers,
) (m *Message[T], err error) {
	left, kind := true, by.kind
	defer func() { q.scanner.unmark(e, left, watching) }()
	if by.kind.inWork() && ctx.Err() != nil || !by.slot.keep() {
		return nil, errThrottled
	}
	if kind == forWorkWithFailed {
		// A worker that stops must see its claim through. A refund in the
		// background would be lost if the process exits first.
		var cancel context.CancelFunc
		ctx, cancel = outlastContext(ctx, cleanupTimeout)
		defer cancel()
	}
	t, item, err := q.raceToClaim(ctx, s, e, kind)
	if t.s != nil {
		m, err = q.deliver(ctx, t, kind)
	}
	if m != nil {
		m.Value, m.decoded = item, kind != forWorkWithFailed
	}
	left = err != nil
	return m, err
}

// raceToClaim claims an entry, and returns no ticket if another consumer was
// faster. It first decodes the item, so that a bad one is never claimed, unless that
// could become a dead letter. Each claim raises the entry's Cversion, which counts
// the deliveries.
func (q *Queue[T]) raceToClaim(
	ctx context.Context, s *zk.Session, e entry, kind consumerKind,
) (t ticket, item T, err error) {
	guards, err := q.store().raceGuards(e)
	if err != nil {
		return t, item, err
	}
	z, err := q.store().load(ctx, s, e)
	if err == nil && kind != forWorkWithFailed {
		item, z, err = q.decodeFirst(z, kind)
	}
	if noNode(err) {
		return t, item, nil
	}
	if err != nil {
		return t, item, err
	}
	steps := slices.Concat(guards, unchangedOps(z.Path, zk.Token(z.Stat.Czxid), z.Stat.Version))
	steps = append(steps, countDeliveryOps(z.Path)...)
	steps = append(steps, zk.OpCreate(q.store().claimPath(e), labelOf(s), zk.Ephemeral|q.names().missing()))
	// A claim that never reaches the caller is not an attempt.
	c, err := createContenderUndo(ctx, s, 1, z.refundOps(), steps...)
	switch {
	case err == nil:
		t = ticket{contender: *c, origin: originRaced, read: &z}
	case failedAt(err, len(guards)):
		err = errControlled
	case isConflict(err):
		err = nil
	case noNode(err):
		err = preferContextError(ctx, ensurePath(ctx, s, q.store().claims(), zk.Persistent))
	}
	return t, item, err
}

// raceToTake removes a marked, unclaimed entry. ok is false if another consumer
// was faster.
func (q *Queue[T]) raceToTake(ctx context.Context, s *zk.Session, e entry) (item T, ok bool, err error) {
	left := true
	defer func() { q.scanner.unmark(e, left, &q.scanner.idle) }()
	guards, err := q.store().raceGuards(e)
	if err != nil {
		return item, false, err
	}
	item, z, err := q.read(ctx, s, e, forTake)
	if noNode(err) {
		left = false
		return item, false, nil
	}
	if err != nil {
		return item, false, err
	}
	steps := append(guards, zk.OpCheckAbsent(q.store().claimPath(e)))
	_, err = s.Txn(ctx, append(steps, z.endOps(z.Stat.Version, outcome{Status: JobDone})...)...)
	switch {
	case failedAt(err, len(guards)):
		return item, false, errControlled
	case errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion):
		left = false
		q.claimer.lostRace()
		return item, false, nil
	}
	left = err != nil
	return item, !left, err
}
