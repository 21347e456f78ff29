// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
)

// storedEntry is an entry as it was read, with one of its items selected.
type storedEntry struct {
	zk.Znode
	items   []string   // all items, or the whole data if its framing is invalid
	invalid error      // why the framing is invalid, or nil
	failure string     // the path of a dead letter's failure record, or ""
	record  *jobRecord // of a job with an id, or nil
	history *history   // of a job that was delayed after a delivery, or nil
	acl     jobACL     // read only if the entry is to be created anew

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
// that version. They leave the job's record as it is.
func (e storedEntry) removal(version int32) []zk.Op {
	steps := deleteOps(e.Path, zk.Token(e.Stat.Czxid), version)
	if e.rest != nil { // the rest goes into a new znode, which wakes consumers and resets Deliveries
		return append(steps, e.acl.create(e.Path, e.rest, zk.Persistent))
	}
	if e.failure != "" {
		steps = append(steps, zk.OpDelete(e.failure, zk.AnyVersion))
	}
	return append(steps, e.history.deleteOps()...)
}

// endOps is removal for a job that is over.
func (e storedEntry) endOps(version int32, end outcome) []zk.Op {
	if e.record == nil {
		return e.removal(version)
	}
	return append(e.removal(version), e.record.endOps(end)...)
}

// cancel calls commit with the endOps of a job that an operator removes. If
// there is no room for the outcome, it calls commit again with a smaller one,
// and at last with none.
func (e storedEntry) cancel(version int32, commit func([]zk.Op) error) error {
	end := outcome{Status: JobCanceled, Attempts: attemptsOf(e.Stat)}
	return writeWhatFits(e.outcomes(end), noRoom, func(end outcome, _ error) error {
		return commit(e.endOps(version, end))
	})
}

// refundOps returns the operations that keep the current delivery from counting
// as an attempt. They raise the entry's Version and leave its data as it is,
// which no other consumer minds.
func (e storedEntry) refundOps() []zk.Op {
	return []zk.Op{
		zk.OpCheckCreated(e.Path, zk.Token(e.Stat.Czxid)), zk.OpSet(e.Path, []byte(e.Data), e.Stat.Version),
	}
}

// attemptsOf returns how many of an entry's deliveries count as attempts. Each
// delivery raises the entry's Cversion by two, and each refund its Version by
// one.
func attemptsOf(st zk.Stat) int { return max(deliveriesOf(st)-int(st.Version), 0) }

// deliveriesOf returns how often an entry was delivered, also once its Cversion has
// turned negative.
func deliveriesOf(st zk.Stat) int { return int(uint32(st.Cversion) / 2) }

// load reads an entry without decoding it, and selects its first item.
func (q queueStore) load(ctx context.Context, s *zk.Session, e entry) (z storedEntry, err error) {
	if z, err = q.loadWithoutHistory(ctx, s, e); err == nil {
		z.history, err = q.readHistory(ctx, s, e, z.Stat, 0)
	}
	return z, err
}

func (q queueStore) loadWithoutHistory(ctx context.Context, s *zk.Session, e entry) (z storedEntry, err error) {
	z.Path = q.entryPath(e)
	if z.Data, z.Stat, err = s.GetString(ctx, z.Path); err != nil {
		return z, preferContextError(ctx, err)
	}
	return q.loadFrom(ctx, s, e, z.Znode)
}

// loadFrom is loadWithoutHistory for an entry whose znode has been read.
func (q queueStore) loadFrom(ctx context.Context, s *zk.Session, e entry, read zk.Znode) (z storedEntry, err error) {
	z.Znode = read
	z.items, z.invalid = q.names.unpack(z.Data)
	if z.invalid != nil {
		z.items = []string{z.Data}
	}
	if len(z.items) > 1 { // Removing one creates the entry anew.
		acl, _, err := s.GetACL(ctx, z.Path)
		if err != nil {
			return z, preferContextError(ctx, err)
		}
		if !isOpen(acl) && !layout.HidesHashes(acl) {
			z.acl.list = acl
		}
	}
	if path := q.failurePath(e); path != "" {
		_, found, err := s.Exists(ctx, path)
		if err != nil && !noAuth(err) {
			return z, preferContextError(ctx, err)
		}
		if found {
			z.failure = path
		}
	}
	if _, id := e.keyAndID(); id != "" {
		if z.record, err = q.readRecord(ctx, s, id); err != nil {
			return z, err
		}
	}
	return z.selectItem(q.names, 0), nil
}

// decode decodes item i of an entry. The error is a *DecodeError. In Work, so
// is a panic of the codec; other callers get the panic.
func (q *Queue[T]) decode(z storedEntry, i int, kind consumerKind) (item T, err error) {
	switch {
	case z.invalid != nil:
		err = z.invalid
	case kind.inWork():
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

// read loads an entry and decodes it.
func (q *Queue[T]) read(
	ctx context.Context, s *zk.Session, e entry, kind consumerKind,
) (item T, z storedEntry, err error) {
	if z, err = q.store().load(ctx, s, e); err != nil {
		return item, z, err
	}
	return q.decodeFirst(z, kind)
}

// decodeFirst returns the first item of an entry that decodes, so that a bad
// item does not block the others that Curator has put beside it. An entry
// without one stays in the tree (Q-S7). It is reported once, and after that it
// is zk.ErrNoNode.
func (q *Queue[T]) decodeFirst(z storedEntry, kind consumerKind) (item T, _ storedEntry, err error) {
	for i := range z.items {
		one, failed := q.decode(z, i, kind)
		switch {
		case failed == nil && i == 0:
			return one, z, nil
		case failed == nil:
			return one, z.selectItem(q.names(), i), nil
		case err == nil:
			err = failed
		}
	}
	if !q.scanner.bad.note(z.Znode) {
		err = noJob("receive", z.Path)
	}
	return item, z, err
}
