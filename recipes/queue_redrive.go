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
// If the destination is full, Redrive waits for room until ctx is done.
//
// Errors that come after all other jobs have moved: [zk.ErrNoNode] if a named job is
// not in the queue; [ErrNotAcquired] if it is claimed; and [ErrMismatch] if a job's
// source is unknown and to is nil. Those of every write stop it. Jobs that were moved
// stay moved, and so may one more if [zk.MaybeApplied] is true.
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
	var skipped, listed error
	redrive := func(e entry) bool {
		var n int
		n, err = q.redriveEntry(ctx, s, e, to, dir.Pzxid)
		moved += n
		switch {
		case outOfReach(err) && len(named) == 0:
			err = nil
		case outOfReach(err), errors.Is(err, errNoSource):
			skipped, err = cmp.Or(skipped, err), nil
		}
		return err == nil
	}
	if len(named) == 0 {
		listed = q.store().dir(s).from(ctx, "", redrive)
	}
	for _, e := range named {
		if !redrive(e) {
			break
		}
	}
	return moved, cmp.Or(err, preferContextError(ctx, listed), skipped)
}

var errNoSource = errors.New("its source queue is unknown, so it needs a destination")

// redriveEntry moves all jobs of an entry, and returns their number. It treats
// an entry that was created after newest as missing, so that a job which fails
// again at once is not redriven in circles.
func (q *Queue[T]) redriveEntry(
	ctx context.Context, s *zk.Session, e entry, to *Queue[T], newest zk.Zxid,
) (moved int, err error) {
	err = q.store().removeEntry(ctx, s, "redrive", e, func(z storedEntry, removal []zk.Op) error {
		if z.Stat.Czxid > newest {
			return noJob("redrive", z.Path)
		}
		r, err := q.store().readFailure(ctx, s, e, z)
		if err != nil {
			return err
		}
		dest, prefix, err := redriveTarget(q.Path, z, r, to)
		if err != nil {
			return err
		}
		if dest.MaxItems > 0 && len(z.items) > dest.MaxItems {
			return badArgument("redrive", z.Path, "the entry has more jobs than the destination can hold")
		}
		items := make([][]byte, len(z.items))
		for i, item := range z.items {
			switch {
			case to != nil:
				if items[i], _, err = recode(q, to, []byte(item)); err != nil {
					return err
				}
			case r.Original != nil:
				items[i] = r.Original
			default:
				items[i] = []byte(item)
			}
		}
		writer, acl, err := redriveACL(ctx, s, z.Path, to)
		if err != nil {
			return err
		}
		if err = dest.reinsert(ctx, writer, removal, prefix, r, items, acl); err == nil {
			moved = len(items)
		}
		return err
	})
	return moved, err
}

// redriveACL returns the session and the ACL for a job that is redriven. If to is
// closed its list goes first, because it has other workers.
func redriveACL[T any](ctx context.Context, s *zk.Session, job string, to *Queue[T]) (*zk.Session, jobACL, error) {
	acl, err := readJobACL(ctx, s, job)
	if acl.list != nil && to != nil {
		var closed bool
		if closed, err = isClosed(ctx, s, to.store().entries()); closed {
			return s.WithParentACL(), jobACL{}, err
		}
	}
	return s, acl, err
}

// reinsert adds the jobs of a dead letter with its removal. r may be nil unless
// prefix has an id.
func (q *Queue[T]) reinsert(
	ctx context.Context, s *zk.Session, removal []zk.Op, prefix string, r *failureRecord, items [][]byte, acl jobACL,
) error {
	e, _ := q.names().parse(prefix + firstSequence)
	key, id := e.keyAndID()
	for {
		var record []zk.Op
		if id != "" {
			var taken bool
			var err error
			if record, taken, err = q.store().reserveIDOps(ctx, s, id, prefix, r.Keep, false); err != nil {
				return err
			}
			if taken {
				prefix, id = layout.Entry{Priority: e.prio, ID: layout.JoinID(key, "")}.Prefix(), ""
			}
		}
		creates := acl.apply(q.store().createOps(prefix, q.names().missing(), items...)...)
		err := q.insert(ctx, s, slices.Concat(removal, acl.apply(record...)), creates, len(items))
		if acl.fallBack(err) {
			continue
		}
		if !isConflict(err) || failedAt(err, len(removal)) || id == "" {
			return err
		}
	}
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
