// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// queueScanner finds the next free entry of a queue, for Peek and for consumers
// that race. The consumers of one Queue share it, so that they do not race each
// other. The zero value is ready for use.
type queueScanner struct {
	idle idleConsumers // the consumers that wait for an entry
	bad  badZnodes     // what a scan passes over

	// One scan runs at a time. A client's scan may wait for a connection, so the
	// other consumers must be able to give up.
	scanning wait.Mutex
	skip     atomic.Pointer[skipCache] // entries that need not be looked at; nil while there are few

	mu     sync.Mutex      // guards marked
	marked map[string]bool // the entries that our consumers are about to claim
}

// pick finds the next entry that is due and unclaimed. If it marks the
// entry, the other consumers of the Queue skip it until unmark. If there is
// none, next is when a delayed entry is due, or zero.
func (sc *queueScanner) pick(
	ctx context.Context, s *zk.Session, q queueStore, kind consumerKind,
) (e entry, next time.Time, err error) {
	if err := sc.scanning.Lock(ctx); err != nil {
		return entry{}, next, err
	}
	defer sc.scanning.Unlock()
	var failed error
	h, skipped := q.dir(s), 0
	h.passed = &skipped
	now := s.Now()
	next, review := sc.bad.nextReview(now)
	h.skip = sc.skip.Load()
	if h.skip != nil && !h.skip.beginScan(s, review) {
		h.skip = nil
		sc.skip.Store(nil)
	}
	e, due, err := h.names.first(ctx, h, now, func(e entry) bool {
		skipped++
		if failed != nil || sc.isMarked(e) {
			return false
		}
		path := q.claimPath(e)
		st, claimed, err := s.Exists(ctx, path)
		if claim := (zk.Znode{Path: path, Stat: st}); isStray(claim) && sc.bad.note(claim) {
			err = &DecodeError{path, st.Czxid, strayError(path)}
		}
		if err != nil {
			failed = err
		}
		return !claimed && err == nil && !sc.bad.skips(ctx, s, q.entryPath(e), kind)
	})
	if err == nil {
		err = failed
	}
	if err != nil {
		if h.skip != nil {
			// This makes the next scan drop the cache, because the failed one
			// may have skipped entries that it did not check.
			h.skip.s = nil
		}
		return entry{}, next, err
	}
	if h.skip == nil && skipped > skipThreshold {
		sc.skip.Store(newSkipCache(ctx, s, q.entries(), q.claims()))
	} else if h.skip != nil {
		h.skip.endScan()
	}
	if e.name != "" && kind != forPeek {
		sc.mark(e)
	}
	if due > 0 && (next.IsZero() || due < next.UnixMilli()) {
		next = time.UnixMilli(due)
	}
	return e, next, nil
}

func (sc *queueScanner) mark(e entry) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.marked == nil {
		sc.marked = map[string]bool{}
	}
	sc.marked[e.name] = true
}

func (sc *queueScanner) isMarked(e entry) bool {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return sc.marked[e.name]
}

// unmark offers the entry to the other consumers again. left means that it may
// still be in the queue: the watching consumer has skipped it, and no event
// will wake that one.
func (sc *queueScanner) unmark(e entry, left bool, watching *idleConsumers) {
	sc.mu.Lock()
	delete(sc.marked, e.name)
	sc.mu.Unlock()
	if skip := sc.skip.Load(); skip != nil {
		skip.recordChange(e.name, true)
	}
	if left {
		watching.wake.notify()
	}
}

// next waits for an entry that is free, and marks it.
func (sc *queueScanner) next(ctx context.Context, s *zk.Session, q queueStore, kind consumerKind) (e entry, err error) {
	err = sc.idle.awaitEntry(ctx, s, zk.WatchChildSet, [2]string{q.entries(), q.claims()},
		func() (found bool, next time.Time, err error) {
			e, next, err = sc.pick(ctx, s, q, kind)
			return e.name != "", next, err
		})
	return e, err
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
	var aclChanged atomic.Bool
	wake := func(ev zk.Event) {
		if ev.Type == zk.EventACL {
			aclChanged.Store(true)
		}
		i.wake.notify()
	}
	for _, dir := range dirs {
		if err := s.WatchFunc(watching, dir, kind|zk.WatchAccess, wake); err != nil {
			return preferContextError(ctx, err)
		}
	}
	for {
		found, next, err := find()
		if noAuth(err) && aclChanged.Load() {
			err = outlastLockout(ctx, s, dirs[0], err, func() (err error) {
				found, next, err = find()
				return err
			})
		}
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
