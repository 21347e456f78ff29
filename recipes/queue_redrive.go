// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
)

// Redrive moves dead letters from this queue back to the queues that they came
// from, and returns how many it has moved. Each keeps its priority, order key and
// id, and starts again with no attempts. It loses its id if a newer job has that
// now. If to is not nil, they go there instead, as
// new jobs. That also works for jobs that have no Job.Source. The Path of to is
// taken in this queue's session.
//
// names are those of [Job.Name]. Without names it moves every job that is in the
// queue when it starts, except claimed ones. Each job moves in one transaction,
// so it is never lost or duplicated, even if Redrive is called twice at once.
// Many jobs share a transaction, and they keep the order of the names. A retry or a
// snooze in this queue renames a dead letter, which then loses its place.
// If the destination is full, Redrive waits for room until ctx is done.
//
// It stops at a hard quota, with [zk.ErrQuotaExceeded]. But a client cannot read quotas
// below a chroot or [zk.Session.Sub], so there its last transaction may exceed one.
//
// Errors that come after all other jobs have moved: [zk.ErrNoNode] if a named job is
// not in the queue; [ErrNotAcquired] if it is claimed; and [ErrMismatch] if a job's
// source is unknown and to is nil. Those of every write stop it. Jobs that were moved
// stay moved, and more may be if [zk.MaybeApplied] is true.
func (q *Queue[T]) Redrive(ctx context.Context, to *Queue[T], names ...string) (moved int, err error) {
	s, err := q.session(ctx, "redrive")
	if err != nil {
		return 0, err
	}
	if to != nil && (to.names() == nil || to.MaxItems < 0 || zk.ValidPath(to.Path) != nil) {
		return 0, badArgument("redrive", q.Path, "the destination has an invalid Layout, MaxItems or Path")
	}
	if to != nil && to.Path == q.Path {
		return 0, badArgument("redrive", q.Path, "the destination is the dead-letter queue itself")
	}
	named, err := parseJobNames(q.names(), "redrive", q.Path, names)
	if err != nil {
		return 0, err
	}
	dir, _, err := s.Exists(ctx, q.store().entries(), zk.Linearizable)
	if err != nil {
		return 0, preferContextError(ctx, err)
	}
	r := &redriver[T]{from: q, to: to, s: s, named: len(named) > 0, newest: dir.Pzxid, quotas: map[string]*quota{}}
	add := func(e entry) bool {
		err = r.add(ctx, e)
		return err == nil
	}
	var listed error
	if len(named) == 0 {
		listed = q.store().dir(s).from(ctx, "", add)
	}
	for _, e := range named {
		if !add(e) {
			break
		}
	}
	if err == nil {
		err = r.finish(ctx)
	}
	return r.moved, cmp.Or(err, preferContextError(ctx, listed), r.skipped)
}

var errNoSource = errors.New("its source queue is unknown, so it needs a destination")

// move says where the jobs of one dead letter go.
type move[T any] struct {
	letter  storedEntry
	failure *failureRecord // nil if it has none; then prefix has no id
	dest    *Queue[T]
	prefix  string  // of the jobs' names in dest
	record  []zk.Op // these reserve the id in prefix

	acl       jobACL
	parentACL bool // the jobs get the ACL of dest instead
}

// plan reads what the move of a dead letter needs. It calls no codec, so it may run
// on any goroutine.
func (r *redriver[T]) plan(ctx context.Context, e entry, z storedEntry) (m *move[T], err error) {
	if z.Stat.Czxid > r.newest {
		return nil, noJob("redrive", z.Path)
	}
	m = &move[T]{letter: z}
	if m.failure, err = r.from.store().readFailure(ctx, r.s, e, z); err != nil {
		return nil, err
	}
	if m.dest, m.prefix, err = redriveTarget(r.from.Path, z, m.failure, r.to); err != nil {
		return nil, err
	}
	if m.dest.MaxItems > 0 && len(z.items) > m.dest.MaxItems {
		return nil, badArgument("redrive", z.Path, "the entry has more jobs than the destination can hold")
	}
	m.acl, err = readJobACL(ctx, r.s, z.Path)
	if m.acl.list != nil && r.to != nil { // a closed destination's list goes first, because it has other workers
		if m.parentACL, err = isClosed(ctx, r.s, r.to.store().entries()); m.parentACL {
			m.acl = jobACL{}
		}
	}
	if err != nil {
		return nil, err
	}
	return m, m.reserveID(ctx, r.s)
}

// reserveID sets record. It drops the job's id if a newer job has that.
func (m *move[T]) reserveID(ctx context.Context, s *zk.Session) (err error) {
	e, _ := m.dest.names().parse(m.prefix + firstSequence)
	key, id := e.keyAndID()
	if id == "" {
		return nil
	}
	var taken bool
	m.record, taken, err = m.dest.store().reserveIDOps(ctx, s, id, m.prefix, m.failure.Keep, false)
	if taken {
		m.prefix = layout.Entry{Priority: e.prio, ID: layout.JoinID(key, "")}.Prefix()
	}
	return err
}

func (m *move[T]) createOps(items [][]byte) []zk.Op {
	return m.acl.apply(m.dest.store().createOps(m.prefix, m.dest.names().missing(), items...)...)
}

// encode returns the jobs of a move as their destination stores them.
func (r *redriver[T]) encode(m *move[T]) (items [][]byte, err error) {
	items = make([][]byte, len(m.letter.items))
	for i, item := range m.letter.items {
		switch {
		case r.to != nil:
			if items[i], _, err = recode(r.from, r.to, []byte(item)); err != nil {
				return nil, err
			}
		case m.failure.Original != nil:
			items[i] = m.failure.Original
		default:
			items[i] = []byte(item)
		}
	}
	return items, nil
}

func (r *redriver[T]) writer(parentACL bool) *zk.Session {
	if parentACL {
		return r.s.WithParentACL()
	}
	return r.s
}

// moveAlone reads a dead letter again, and moves it in a transaction of its own. Unlike
// a batch it waits for room, and tries again after a conflict.
func (r *redriver[T]) moveAlone(ctx context.Context, e entry) error {
	return r.from.store().removeEntry(ctx, r.s, "redrive", e, func(z storedEntry, removal []zk.Op) error {
		m, err := r.plan(ctx, e, z)
		if err != nil {
			return err
		}
		items, err := r.encode(m)
		for err == nil {
			before := slices.Concat(removal, m.acl.apply(m.record...))
			err = m.dest.insert(ctx, r.writer(m.parentACL), before, m.createOps(items), len(items))
			switch {
			case err == nil:
				r.moved += len(items)
				return nil
			case m.acl.fallBack(err), isConflict(err) && !failedAt(err, len(removal)) && m.record != nil:
				err = m.reserveID(ctx, r.s)
			}
		}
		return err
	})
}

// redriveTarget returns the queue that a dead letter is redriven to, and the
// prefix of its name there.
func redriveTarget[T any](
	deadLetters string, z storedEntry, r *failureRecord, to *Queue[T],
) (*Queue[T], string, error) {
	p := placement{prio: noPriority}
	if to == nil && r != nil {
		to, p.id = &Queue[T]{Path: r.sourcePath(deadLetters), Layout: r.Layout, MaxItems: r.MaxItems}, r.ID
		if r.Priority != nil {
			p.prio = max(*r.Priority, 0) // only Curator's own producers write negative ones
		}
	}
	if to != nil && to.Path != "" && to.names() != nil {
		prefix, err := to.names().prefix(p, time.Time{})
		if _, ok := to.names().parse(prefix + firstSequence); ok && err == nil && !strings.Contains(prefix, "/") {
			return to, prefix, nil
		}
	}
	return nil, "", fmt.Errorf("%w: job %s: %w", ErrMismatch, z.Path, errNoSource)
}
