// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/zk/zk"
)

// maxBad bounds how many entries that cannot be decoded a Queue remembers;
// beyond it they are reported again.
const maxBad = 4096

// pickMode says what a scan for the next entry is for.
type pickMode uint8

const (
	pickPeek      pickMode = iota // the entry is only read
	pickDecodable                 // it is marked, and must be decodable
	pickForWork                   // as pickDecodable, for Work without a dead-letter queue
	pickAny                       // it is marked, and Work decodes it after its claim
)

// pickEntry finds the next entry that is due and unclaimed. If it marks the
// entry, the other consumers of this Queue skip it until unmark. If there is
// none, next is when a delayed entry is due, or zero.
func (q *Queue[T]) pickEntry(ctx context.Context, s *zk.Session, mode pickMode) (e entry, next time.Time, err error) {
	if err := q.scanning.lock(ctx); err != nil {
		return entry{}, next, err
	}
	defer q.scanning.unlock()
	var failed error
	h, skipped := q.dir(s), 0
	h.passed = &skipped
	if h.skip = q.skip.Load(); h.skip != nil && !h.skip.beginScan(s) {
		h.skip = nil
		q.skip.Store(nil)
	}
	e, due, err := h.names.first(ctx, h, s.Now(), func(e entry) bool {
		skipped++
		if failed != nil || q.isMarked(e) {
			return false
		}
		path := q.claimPath(e)
		st, claimed, err := s.Exists(ctx, path)
		if err == nil && claimed && st.EphemeralOwner == 0 && q.noteBad(path, st.Czxid) {
			err = &DecodeError{path, st.Czxid, strayError(path)}
		}
		if err != nil {
			failed = err
		}
		return !claimed && err == nil && (mode == pickAny || !q.knownBad(ctx, s, e))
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
	if due > 0 {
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

// knownBad reports whether an entry has been reported as one that cannot be
// decoded, and is still the same.
func (q *Queue[T]) knownBad(ctx context.Context, s *zk.Session, e entry) bool {
	q.mu.Lock()
	as, ok := q.bad[e.name]
	q.mu.Unlock()
	if !ok {
		return false
	}
	st, _, _ := s.Exists(ctx, q.entryPath(e))
	return st.Mzxid == as
}

// storedEntry is an entry as it was read, with one of its items selected.
type storedEntry struct {
	zk.Znode
	items   []string // all items, or the whole data if its framing is invalid
	invalid error    // why the framing is invalid, or nil
	failure string   // the path of a dead letter's failure record, or ""

	item []byte // the selected item
	rest []byte // the other items as an entry; nil if there are none
}

// selectItem returns the entry with item i selected.
func (e storedEntry) selectItem(names queueLayout, i int) storedEntry {
	e.item, e.rest = []byte(e.items[i]), nil
	if len(e.items) > 1 {
		var rest [][]byte
		for j, raw := range e.items {
			if j != i {
				rest = append(rest, []byte(raw))
			}
		}
		e.rest = names.pack(rest...)
	}
	return e
}

// removal returns the operations that remove the selected item if the entry has
// that version.
func (e storedEntry) removal(version int32) []zk.Op {
	steps := deleteOps(e.Path, zk.Token(e.Stat.Czxid), version)
	if e.rest != nil { // a new znode wakes consumers and resets Redelivered
		return append(steps, zk.OpCreate(e.Path, e.rest, zk.Persistent))
	}
	if e.failure != "" {
		steps = append(steps, zk.OpDelete(e.failure, zk.AnyVersion))
	}
	return steps
}

// refundOps returns the operations that keep the current delivery from counting
// as an attempt. They raise the entry's Version and leave its data as it is,
// which no other consumer minds.
func (e storedEntry) refundOps() []zk.Op {
	return []zk.Op{
		zk.OpCheckCreated(e.Path, zk.Token(e.Stat.Czxid)), zk.OpSet(e.Path, []byte(e.Data), e.Stat.Version),
	}
}

// attemptsOf returns how many of an entry's deliveries count as attempts.
func attemptsOf(st zk.Stat) int { return max(int(st.Cversion/2-st.Version), 0) }

// load reads an entry without decoding it, and selects its first item.
func (q *Queue[T]) load(ctx context.Context, s *zk.Session, e entry) (z storedEntry, err error) {
	z.Path = q.entryPath(e)
	if z.Data, z.Stat, err = s.GetString(ctx, z.Path); err != nil {
		return z, preferContextError(ctx, err)
	}
	if z.items, z.invalid = q.names().unpack(z.Data); z.invalid != nil {
		z.items = []string{z.Data}
	}
	if path := q.failurePath(e); path != "" {
		_, found, err := s.Exists(ctx, path)
		if err != nil && !errors.Is(err, zk.ErrNoAuth) {
			return z, preferContextError(ctx, err)
		}
		if found {
			z.failure = path
		}
	}
	return z.selectItem(q.names(), 0), nil
}

// decode decodes item i of an entry. The error is a *DecodeError. In Work, so
// is a panic of the codec; other callers get the panic.
func (q *Queue[T]) decode(z storedEntry, i int, mode pickMode) (item T, err error) {
	switch {
	case z.invalid != nil:
		err = z.invalid
	case mode == pickForWork || mode == pickAny:
		item, err = decodeSafely(q.codec(), []byte(z.items[i]))
	default:
		item, err = q.codec().Decode([]byte(z.items[i]))
	}
	if err != nil {
		var zero T
		return zero, &DecodeError{z.Path, z.Stat.Mzxid, err}
	}
	return item, nil
}

// read decodes an entry. If that fails, the entry is reported once, then
// skipped, and stays in the tree (Q-S7). Curator may put several items into one
// entry: read returns the first that decodes, so that a bad item does not block
// the others.
func (q *Queue[T]) read(ctx context.Context, s *zk.Session, e entry, mode pickMode) (item T, z storedEntry, err error) {
	if z, err = q.load(ctx, s, e); err != nil {
		return item, z, err
	}
	for i := range z.items {
		one, failed := q.decode(z, i, mode)
		switch {
		case failed == nil && i == 0:
			return one, z, nil
		case failed == nil:
			return one, z.selectItem(q.names(), i), nil
		case err == nil:
			err = failed
		}
	}
	q.noteBad(e.name, z.Stat.Mzxid)
	return item, z, err
}

// noteBad records that this version of a znode is being reported, so that it is
// reported only once. It returns false if it was recorded before.
func (q *Queue[T]) noteBad(what string, as zk.Zxid) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bad[what] == as {
		return false
	}
	if q.bad == nil || len(q.bad) >= maxBad {
		q.bad = map[string]zk.Zxid{}
	}
	q.bad[what] = as
	return true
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

// Receive waits for an item and claims it. Errors: ctx's; that of a *zk.Session
// if it ends; *DecodeError for an entry that cannot be decoded, or whose claim
// no session owns, so that it would never be released (ErrMismatch); and those
// of every write. Each such entry is reported once and then skipped. After an
// error no claim is left.
func (q *Queue[T]) Receive(ctx context.Context) (*Message[T], error) {
	return q.receive(ctx, pickDecodable)
}

func (q *Queue[T]) receive(ctx context.Context, mode pickMode) (*Message[T], error) {
	var m *Message[T]
	err := q.onSession(ctx, "receive", func(s *zk.Session) error {
		for m == nil {
			e, err := q.next(ctx, s, mode)
			if err == nil {
				m, err = q.claimMarked(ctx, s, e, mode, &q.idle)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return m, err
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
	m = &Message[T]{queue: q, entry: e}
	if mode == pickAny {
		// A worker that stops must see its claim through. A refund in the
		// background would be lost if the process exits first.
		var cancel context.CancelFunc
		ctx, cancel = outlastContext(ctx)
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
	steps := append(unchangedOps(z.Path, zk.Token(z.Stat.Czxid), z.Stat.Version), countDeliveryOps(z.Path)...)
	steps = append(steps, zk.OpCreate(q.claimPath(e), contenderData(s, nil), zk.Ephemeral|q.names().missing()))
	refund := z.refundOps() // a claim that never reaches the caller is not an attempt
	c, err := createContenderUndo(ctx, s, 1, refund, steps...)
	switch {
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

// Messages yields what Receive returns, until ctx is done or there is an
// error. After a *DecodeError it continues.
func (q *Queue[T]) Messages(ctx context.Context) iter.Seq2[*Message[T], error] {
	return func(yield func(*Message[T], error) bool) {
		for {
			m, err := q.Receive(ctx)
			_, bad := errors.AsType[*DecodeError](err)
			if !yield(m, err) || err != nil && !bad {
				return
			}
		}
	}
}

// Take waits for an item, removes it and returns it. If zk.MaybeApplied is true
// for the error, the item may be gone: this is why Take delivers at most once.
// Other errors are as for Receive.
func (q *Queue[T]) Take(ctx context.Context) (item T, err error) {
	err = q.onSession(ctx, "take", func(s *zk.Session) error {
		for ok := false; !ok; {
			e, err := q.next(ctx, s, pickDecodable)
			if err == nil {
				item, ok, err = q.take(ctx, s, e)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return item, err
}

// TryTake is Take without waiting for an item. It is false if there is no item
// that is due, anywhere in the ensemble.
func (q *Queue[T]) TryTake(ctx context.Context) (item T, ok bool, err error) {
	err = q.onSession(ctx, "take", func(s *zk.Session) error {
		for current := false; !ok; {
			e, _, err := q.pickEntry(ctx, s, pickDecodable)
			switch {
			case err != nil:
				err = preferContextError(ctx, err)
			case e.name != "":
				item, ok, err = q.take(ctx, s, e)
			case current:
				return nil
			default:
				err, current = preferContextError(ctx, s.Sync(ctx)), true
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return item, ok, err
}

// take removes a marked, unclaimed entry. ok is false if another consumer was
// faster.
func (q *Queue[T]) take(ctx context.Context, s *zk.Session, e entry) (item T, ok bool, err error) {
	left := true
	defer func() { q.unmark(e, left, &q.idle) }()
	item, z, err := q.read(ctx, s, e, pickDecodable)
	if noNode(err) {
		left = false
		return item, false, nil
	}
	if err != nil {
		return item, false, err
	}
	_, err = s.Txn(ctx, append([]zk.Op{zk.OpCheckAbsent(q.claimPath(e))}, z.removal(z.Stat.Version)...)...)
	if errors.Is(err, zk.ErrGuard) || errors.Is(err, zk.ErrBadVersion) {
		left = false
		return item, false, nil
	}
	left = err != nil
	return item, !left, err
}

// idleConsumers lets the waiting consumers of a queue share one pair of
// watches. The zero value is ready for use.
type idleConsumers struct {
	watchMu ctxMutex // its holder watches for all
	wake    notifier // signals a change in the tree, or an entry that was unmarked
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
	if err := i.watchMu.lock(ctx); err != nil {
		return err
	}
	defer i.watchMu.unlock()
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
		return contextError(ctx)
	}
}
