// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/clock"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// scanner finds the next available entry by reading the queue. It is used
// by Peek, and by consumers that choose their own jobs instead of asking the
// ensemble. All consumers of one Queue share the scanner, so that they do not
// compete for the same entry. The zero value is ready for use.
type scanner struct {
	idle idleConsumers // the consumers that are waiting for an entry
	bad  badZnodes     // the znodes that scans skip as bad

	// scanning allows only one scan at a time. It is a wait.Mutex because a
	// scan on a client may block while reconnecting, and the other consumers
	// must be able to stop waiting when their contexts are done.
	scanning wait.Mutex
	skip     atomic.Pointer[skipCache] // entries that scans can skip; nil while there are only a few

	mu     sync.Mutex      // guards the fields below
	marked map[string]bool // the entries that our consumers are about to claim
	found  string          // the name of the entry that the last scan found
}

// pick returns the next entry that is due and unclaimed. Unless kind is
// forPeek, it marks the entry, so that the Queue's other consumers skip it
// until unmark is called.
//
// If no entry is available, e has an empty name, and next is the time when a
// delayed entry becomes due, or zero if there is none.
func (sc *scanner) pick(
	ctx context.Context, s *zk.Session, q store, kind consumerKind,
) (e entry, next time.Time, err error) {
	if err := sc.scanning.Lock(ctx); err != nil {
		return entry{}, next, err
	}
	defer sc.scanning.Unlock()
	if e, next, err = sc.scanLocked(ctx, s, q, kind); e.name != "" && kind != forPeek {
		sc.mark(e)
	}
	return e, next, err
}

// front returns the name of the first available entry, without marking it. The
// name is empty if there is no such entry, or if the scan fails. If another scan
// is running, front returns the previous scan's result, so that consumers that
// only look do not queue up ahead of those that want an entry.
func (sc *scanner) front(ctx context.Context, s *zk.Session, q store, kind consumerKind) string {
	if sc.scanning.TryLock() {
		defer sc.scanning.Unlock()
		_, _, err := sc.scanLocked(ctx, s, q, kind)
		if bad, ok := errors.AsType[*fault.DecodeError](err); ok {
			// The scan has recorded a stray claim as reported. Reset that record, so
			// that pick still reports the claim.
			sc.bad.note(zk.Znode{Path: bad.Path})
		}
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return sc.found
}

func (sc *scanner) scanLocked(
	ctx context.Context, s *zk.Session, q store, kind consumerKind,
) (e entry, next time.Time, err error) {
	defer func() {
		sc.mu.Lock()
		defer sc.mu.Unlock()
		sc.found = e.name
	}()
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
			err = &fault.DecodeError{Path: path, Zxid: st.Czxid, Err: contend.StrayError(path)}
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
			// Make the next scan discard the cache, because this failed scan
			// may have recorded entries as skipped without having checked them.
			h.skip.s = nil
		}
		return entry{}, next, err
	}
	if h.skip == nil && skipped > skipThreshold {
		sc.skip.Store(newSkipCache(ctx, s, q.entries(), q.claims()))
	} else if h.skip != nil {
		h.skip.endScan()
	}
	if due > 0 && (next.IsZero() || due < next.UnixMilli()) {
		next = time.UnixMilli(due)
	}
	return e, next, nil
}

func (sc *scanner) mark(e entry) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.marked == nil {
		sc.marked = map[string]bool{}
	}
	sc.marked[e.name] = true
}

func (sc *scanner) isMarked(e entry) bool {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return sc.marked[e.name]
}

// unmark removes the mark that pick put on an entry, so that the Queue's other
// consumers can choose the entry again.
//
// The left argument must be true if the entry might still be available. In that
// case, unmark wakes the idle consumer that watches the queue. That consumer
// skipped the entry while it was marked, and removing a mark causes no watch
// event that would make the consumer look again.
func (sc *scanner) unmark(e entry, left bool, watching *idleConsumers) {
	sc.mu.Lock()
	delete(sc.marked, e.name)
	sc.mu.Unlock()
	if skip := sc.skip.Load(); skip != nil {
		skip.recordChange(e.name, true)
	}
	if left {
		watching.wake.Notify()
	}
}

// next blocks until an entry is available, and then marks and returns the
// entry. If it has to wait, it resets the consumer's pacer.
func (sc *scanner) next(ctx context.Context, s *zk.Session, q store, by consumer) (e entry, err error) {
	err = sc.idle.awaitEntry(ctx, s, zk.WatchChildSet, [2]string{q.entries(), q.claims()},
		func() (found bool, next time.Time, err error) {
			if e, next, err = sc.pick(ctx, s, q, by.kind); e.name == "" {
				by.pacer.reset()
			}
			return e.name != "", next, err
		})
	return e, err
}

// idleConsumers lets the waiting consumers of a queue share one pair of
// watches. The zero value is ready for use.
type idleConsumers struct {
	watchMu wait.Mutex    // held by the one consumer that watches on behalf of all
	wake    call.Notifier // signals a change in the tree, or an entry that was unmarked
}

// awaitEntry blocks until find reports that it has found an entry. It calls
// find immediately, and again after each change in dirs. If find returns a
// time, such as the due time of a delayed job, awaitEntry also calls it again
// at that time.
//
// Only the consumer that holds watchMu sets watches, while the others wait for
// the mutex. Once that consumer has found an entry, the next one takes over.
func (i *idleConsumers) awaitEntry(
	ctx context.Context,
	s *zk.Session,
	kind zk.WatchKind,
	dirs [2]string,
	find func() (found bool, next time.Time, err error),
) error {
	found, _, err := find()
	if found || err != nil {
		return fault.PreferContextError(ctx, err)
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
		i.wake.Notify()
	}
	for _, dir := range dirs {
		if err := s.WatchFunc(watching, dir, kind|zk.WatchAccess, wake); err != nil {
			return fault.PreferContextError(ctx, err)
		}
	}
	for {
		found, next, err := find()
		if fault.NoAuth(err) && aclChanged.Load() {
			err = call.WarnAndRetryWhileDenied(ctx, s, dirs[0], err, func() (err error) {
				found, next, err = find()
				return err
			})
		}
		if found || err != nil {
			return fault.PreferContextError(ctx, err)
		}
		if err := i.sleep(ctx, s, next); err != nil {
			return err
		}
	}
}

// sleep blocks until the watched directories change or an entry is unmarked. If
// next is not zero, it returns at that time at the latest.
func (i *idleConsumers) sleep(ctx context.Context, s *zk.Session, next time.Time) error {
	if !next.IsZero() {
		defer clock.NewAlarm(s, next.Sub(s.Now()), i.wake.Notify).Stop()
	}
	select {
	case <-i.wake.Notified():
		return nil
	case <-s.Done():
		_, err := s.Session(ctx)
		return fault.PreferContextError(ctx, err)
	case <-ctx.Done():
		return wait.Cause(ctx)
	}
}
