// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// Consumers race for a job where the ensemble cannot choose it: each scans for
// the first free entry, and the write of one of them succeeds. That is how
// Curator's layouts work, and all layouts before format 7.

// errControlled means that a queue has order keys or a limit, which a race would
// not respect.
var errControlled = errors.New("the queue has order keys or a limit")

// raceGuards returns the first operations of a write that races for an entry.
func (q *Queue[T]) raceGuards(e entry) ([]zk.Op, error) {
	if key, _ := e.keyAndID(); key != "" {
		return nil, errControlled
	}
	if !q.isKazoo() {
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

// pickEntry finds the next entry that is due and unclaimed. If it marks the
// entry, the other consumers of this Queue skip it until unmark. If there is
// none, next is when a delayed entry is due, or zero.
func (q *Queue[T]) pickEntry(ctx context.Context, s *zk.Session, mode pickMode) (e entry, next time.Time, err error) {
	if err := q.scanning.Lock(ctx); err != nil {
		return entry{}, next, err
	}
	defer q.scanning.Unlock()
	var failed error
	h, skipped := q.dir(s), 0
	h.passed = &skipped
	now := s.Now()
	next, review := q.bad.nextReview(now)
	if h.skip = q.skip.Load(); h.skip != nil && !h.skip.beginScan(s, review) {
		h.skip = nil
		q.skip.Store(nil)
	}
	e, due, err := h.names.first(ctx, h, now, func(e entry) bool {
		skipped++
		if failed != nil || q.isMarked(e) {
			return false
		}
		path := q.claimPath(e)
		st, claimed, err := s.Exists(ctx, path)
		if claim := (zk.Znode{Path: path, Stat: st}); isStray(claim) && q.bad.note(claim) {
			err = &DecodeError{path, st.Czxid, strayError(path)}
		}
		if err != nil {
			failed = err
		}
		return !claimed && err == nil && !q.bad.skips(ctx, s, q.entryPath(e), mode)
	})
	if err == nil {
		err = failed
	}
	if err != nil {
		if h.skip != nil {
			h.skip.s = nil // the failed scan may have skipped entries that it did not check
		}
		return entry{}, next, err
	}
	if h.skip == nil && skipped > skipThreshold {
		q.skip.Store(newSkipCache(ctx, s, q.entries(), q.claims()))
	} else if h.skip != nil {
		h.skip.endScan()
	}
	if e.name != "" && mode != pickPeek {
		q.mark(e)
	}
	if due > 0 && (next.IsZero() || due < next.UnixMilli()) {
		next = time.UnixMilli(due)
	}
	return e, next, nil
}

func (q *Queue[T]) mark(e entry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.marked == nil {
		q.marked = map[string]bool{}
	}
	q.marked[e.name] = true
}

func (q *Queue[T]) isMarked(e entry) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.marked[e.name]
}

// unmark offers the entry to the other consumers again. left means that it may
// still be in the queue: the watching consumer has skipped it, and no event
// will wake that one.
func (q *Queue[T]) unmark(e entry, left bool, watching *idleConsumers) {
	q.mu.Lock()
	delete(q.marked, e.name)
	q.mu.Unlock()
	if skip := q.skip.Load(); skip != nil {
		skip.recordChange(e.name, true)
	}
	if left {
		watching.wake.notify()
	}
}

// next waits for an entry that is free, and marks it.
func (q *Queue[T]) next(ctx context.Context, s *zk.Session, mode pickMode) (e entry, err error) {
	err = q.idle.awaitEntry(ctx, s, zk.WatchChildSet, [2]string{q.entries(), q.claims()},
		func() (found bool, next time.Time, err error) {
			e, next, err = q.pickEntry(ctx, s, mode)
			return e.name != "", next, err
		})
	return e, err
}

// claimMarked claims an entry that pickEntry has marked, and unmarks it. If
// that fails or the codec panics, it wakes the consumers in watching.
func (q *Queue[T]) claimMarked(
	ctx context.Context, s *zk.Session, e entry, mode pickMode, watching *idleConsumers,
) (m *Message[T], err error) {
	left := true
	defer func() { q.unmark(e, left, watching) }()
	m, err = q.claim(ctx, s, e, mode)
	left = err != nil
	return m, err
}

// claim tries to claim an entry, and returns nil if another consumer was
// faster. Each claim raises the entry's Cversion, which counts the deliveries.
func (q *Queue[T]) claim(ctx context.Context, s *zk.Session, e entry, mode pickMode) (m *Message[T], err error) {
	guards, err := q.raceGuards(e)
	if err != nil {
		return nil, err
	}
	m = &Message[T]{queue: q, entry: e}
	if mode == pickAny {
		// A worker that stops must see its claim through. A refund in the
		// background would be lost if the process exits first.
		var cancel context.CancelFunc
		ctx, cancel = outlastContext(ctx, cleanupTimeout)
		defer cancel()
		m.stored, err = q.load(ctx, s, e)
	} else {
		m.Value, m.stored, err = q.read(ctx, s, e, mode)
	}
	if noNode(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	z := m.stored
	steps := slices.Concat(guards, unchangedOps(z.Path, zk.Token(z.Stat.Czxid), z.Stat.Version))
	steps = append(steps, countDeliveryOps(z.Path)...)
	steps = append(steps, zk.OpCreate(q.claimPath(e), labelOf(s), zk.Ephemeral|q.names().missing()))
	refund := z.refundOps() // a claim that never reaches the caller is not an attempt
	c, err := createContenderUndo(ctx, s, 1, refund, steps...)
	switch {
	case failedAt(err, len(guards)):
		return nil, errControlled
	case isConflict(err):
		return nil, nil
	case noNode(err):
		return nil, preferContextError(ctx, ensurePath(ctx, s, q.claims(), zk.Persistent))
	case err != nil:
		return nil, err
	}
	st, _, err := s.Exists(ctx, z.Path)
	if err != nil {
		c.removeAsync(refund...)
		return nil, preferContextError(ctx, err)
	}
	r, err := newGrant(ctx, *c)
	switch {
	case errors.Is(err, zk.ErrSuspended):
		c.removeAsync(refund...)
		return nil, preferContextError(ctx, awaitActive(ctx, s))
	case noNode(err):
		return nil, nil
	case err != nil:
		c.removeAsync(refund...)
		return nil, err
	}
	m.Held, m.deliveries, m.attempts = &Held{grant: r}, int(st.Cversion/2), attemptsOf(st)
	return m, nil
}

// take removes a marked, unclaimed entry. ok is false if another consumer was
// faster.
func (q *Queue[T]) take(ctx context.Context, s *zk.Session, e entry) (item T, ok bool, err error) {
	left := true
	defer func() { q.unmark(e, left, &q.idle) }()
	guards, err := q.raceGuards(e)
	if err != nil {
		return item, false, err
	}
	item, z, err := q.read(ctx, s, e, pickDecodable)
	if noNode(err) {
		left = false
		return item, false, nil
	}
	if err != nil {
		return item, false, err
	}
	steps := append(guards, zk.OpCheckAbsent(q.claimPath(e)))
	_, err = s.Txn(ctx, append(steps, z.endOps(z.Stat.Version, outcome{Status: JobDone})...)...)
	switch {
	case failedAt(err, len(guards)):
		return item, false, errControlled
	case errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion):
		left = false
		q.choice.lostRace()
		return item, false, nil
	}
	left = err != nil
	return item, !left, err
}

// idleConsumers lets the waiting consumers of a queue share one pair of
// watches. The zero value is ready for use.
type idleConsumers struct {
	watchMu wait.Mutex // its holder watches for all
	wake    notifier   // signals a change in the tree, or an entry that was unmarked
}

// awaitEntry calls find until it succeeds: again after each change in dirs, and
// at the time that find returns. Only the consumer that holds watchMu watches,
// and it hands over once it has found an entry.
func (i *idleConsumers) awaitEntry(
	ctx context.Context,
	s *zk.Session,
	kind zk.WatchKind,
	dirs [2]string,
	find func() (found bool, next time.Time, err error),
) error {
	found, _, err := find()
	if found || err != nil {
		return preferContextError(ctx, err)
	}
	if err := i.watchMu.Lock(ctx); err != nil {
		return err
	}
	defer i.watchMu.Unlock()
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, dir := range dirs {
		if err := s.WatchFunc(watching, dir, kind, func(zk.Event) { i.wake.notify() }); err != nil {
			return preferContextError(ctx, err)
		}
	}
	for {
		found, next, err := find()
		if found || err != nil {
			return preferContextError(ctx, err)
		}
		if err := i.sleep(ctx, s, next); err != nil {
			return err
		}
	}
}

// sleep waits for a change, or until next if that is not zero.
func (i *idleConsumers) sleep(ctx context.Context, s *zk.Session, next time.Time) error {
	if !next.IsZero() {
		defer newAlarm(s, next.Sub(s.Now()), i.wake.notify).stop()
	}
	select {
	case <-i.wake.notified():
		return nil
	case <-s.Done():
		_, err := s.Session(ctx)
		return preferContextError(ctx, err)
	case <-ctx.Done():
		return wait.Cause(ctx)
	}
}
