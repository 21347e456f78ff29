// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/zk/zk"
)

// Put adds a job at the end of the queue, as [Queue.Enqueue] does without options. In
// layout Kazoo the job has priority 100. If the queue is full, it waits for room
// until ctx is done. Errors: the codec's, ctx's, and those of every write;
// [ErrMismatch] if the queue is full of znodes that are not jobs. [zk.MaybeApplied]
// tells you whether the job may be in the queue.
func (q *Queue[T]) Put(ctx context.Context, item T) error {
	return q.put(ctx, placement{prio: noPriority}, item)
}

// PutPriority adds a job with a priority from 0 to 999. Lower ones go first.
//
// It is needed only for a queue that you share with Curator. Otherwise use
// [EnqueueOptions.Priority].
//
// Errors: those of [Queue.Put], and [zk.ErrBadArguments] in layout [CuratorDelay], which
// has no priorities.
func (q *Queue[T]) PutPriority(ctx context.Context, item T, prio int) error {
	if prio < 0 || prio > maxPriority {
		return badArgument("put", q.Path, fmt.Sprintf("priority %d is not between 0 and %d", prio, maxPriority))
	}
	return q.put(ctx, placement{prio: prio}, item)
}

// PutAt is [Queue.Put] for a job that cannot be received before a time, by the
// ensemble's clock ([zk.Session.Now]). Error: [zk.ErrBadArguments] in layout
// Curator, which has no delays.
//
// Deprecated: Use [Queue.Enqueue] with a Delay of time.Until(notBefore).
func (q *Queue[T]) PutAt(ctx context.Context, item T, notBefore time.Time) error {
	if notBefore.IsZero() {
		notBefore = time.UnixMilli(0)
	}
	return q.put(ctx, placement{prio: noPriority, due: notBefore}, item)
}

// PutAfter is [Queue.PutAt] for a time d from now. With a d of 0 or less the job is due
// at once, but still counts as one with a delay. Errors: those of PutAt.
//
// Deprecated: Use [Queue.Enqueue] with a Delay of d.
func (q *Queue[T]) PutAfter(ctx context.Context, item T, d time.Duration) error {
	s, err := q.session(ctx, "put")
	if err != nil {
		return err
	}
	if d <= 0 {
		return q.PutAt(ctx, item, s.Now().Add(d))
	}
	return q.PutAt(ctx, item, delayStart(s).Add(d))
}

// PutID adds a job that [Queue.Remove] can find by its id. An id has 1 to 512 bytes,
// and need not be unique. [Queue.Cancel] and [Queue.Job] do not find such an id.
//
// It is needed only for a queue that you share with Curator. Otherwise use
// [EnqueueOptions.ID].
//
// Errors: those of [Queue.Put], and [zk.ErrBadArguments] in layout [CuratorDelay], which
// has no ids.
func (q *Queue[T]) PutID(ctx context.Context, item T, id string) error {
	if id == "" || len(id) > maxIDBytes {
		return badArgument("put", q.Path, fmt.Sprintf("an id has 1 to %d bytes", maxIDBytes))
	}
	p := placement{prio: noPriority}
	if n := q.names(); n != nil {
		p.id = n.id(id)
	}
	return q.put(ctx, p, item)
}

// PutAll puts jobs in one transaction, next to each other: all or none. There
// may be as many as a transaction has room for ([zk.Config.MaxTxnOps]). Errors:
// those of [Queue.Put], and [zk.ErrBadArguments] for more jobs than MaxItems. Without
// jobs it does nothing.
func (q *Queue[T]) PutAll(ctx context.Context, items ...T) error {
	return q.put(ctx, placement{prio: noPriority}, items...)
}

// PutOps returns the operations of [Queue.PutAll], for a transaction of your own.
// [Queue.EnqueueOps] also takes options.
//
// If MaxItems is set, the first operation is a guard that there is room. Then comes
// one create for each job. In Curator's layouts it creates PATH as a container if
// it is missing, but Curator's programs want one that stays.
func (q *Queue[T]) PutOps(items ...T) ([]zk.Op, error) {
	names := q.names()
	if names == nil {
		return nil, badArgument("put", q.Path, fmt.Sprintf("a queue has no layout %v", q.Layout))
	}
	prefix, err := names.prefix(placement{prio: noPriority}, time.Time{})
	if err != nil {
		return nil, badArgument("put", q.Path, err.Error())
	}
	return q.steps(q.logger(), prefix, zk.Parents, items)
}

func (q *Queue[T]) steps(log *slog.Logger, prefix string, missing zk.CreateMode, items []T) ([]zk.Op, error) {
	encoded := make([][]byte, len(items))
	for i, item := range items {
		var err error
		if encoded[i], err = q.encode(log, item); err != nil {
			return nil, err
		}
	}
	return q.store().createOps(prefix, missing, encoded...), nil
}

// Encode returns what the queue's codec makes of item, with the warning of [JSON]. It is for
// code that stores a job elsewhere first, as an outbox does, and needs no session and no
// quorum. Errors: the codec's.
func (q *Queue[T]) Encode(item T) ([]byte, error) { return q.encode(q.logger(), item) }

// logger is for calls that must not open a session. It is nil unless Session is one already.
func (q *Queue[T]) logger() *slog.Logger {
	if s, _ := q.Session.(*zk.Session); s != nil {
		return s.Logger()
	}
	return nil
}

func (q *Queue[T]) encode(log *slog.Logger, item T) ([]byte, error) {
	codec := q.codec()
	data, err := codec.Encode(item)
	if err != nil {
		return nil, fmt.Errorf("recipes: encoding an item for %s: %w", q.Path, err)
	}
	switch codec := codec.(type) {
	case JSON[T]:
		warnIfEmptyJSON(log, q.Path, item, data)
	case interface{ JSONArgs(job T) any }: // that of package jobs
		warnIfEmptyJSON(log, q.Path, codec.JSONArgs(item), data)
	}
	return data, nil
}

func (q *Queue[T]) put(ctx context.Context, p placement, items ...T) error {
	s, err := q.session(ctx, "put")
	if err != nil || len(items) == 0 {
		return err
	}
	if q.MaxItems > 0 && len(items) > q.MaxItems {
		return badArgument("put", q.Path, fmt.Sprintf("%d items never fit into a queue of %d", len(items), q.MaxItems))
	}
	ops, err := q.placeOps(s, p, items...)
	if err != nil {
		return err
	}
	return onSession(ctx, q.Session, "put", q.Path, func(s *zk.Session) error {
		return q.insert(ctx, s, nil, ops, len(items))
	})
}

// placeOps returns the operations for insert that add jobs at p.
func (q *Queue[T]) placeOps(s *zk.Session, p placement, items ...T) ([]zk.Op, error) {
	prefix, err := q.names().prefix(p, s.Now())
	if err != nil {
		return nil, badArgument("put", q.Path, err.Error())
	}
	return q.steps(s.Logger(), prefix, q.names().missing(), items)
}

// insert runs one transaction of before and of ops, which add n entries. It
// waits for room, and creates a missing directory. If one of before fails, it
// returns that error.
func (q *Queue[T]) insert(ctx context.Context, s *zk.Session, before, ops []zk.Op, n int) error {
	for {
		_, err := s.Txn(ctx, slices.Concat(before, ops)...)
		txn, ok := errors.AsType[*zk.TxnError](err)
		switch {
		case ok && txn.Index < len(before):
			return err
		case errors.Is(err, zk.ErrGuard):
			err = endOfWait(ctx, s, q.waitRoom(ctx, s, q.MaxItems-n))
		case noNode(err) && q.shard == nil:
			err = ensurePath(ctx, s, q.store().entries(), zk.Persistent)
		default:
			return err
		}
		if err != nil {
			return err
		}
	}
}

// waitRoom returns once there are at most limit entries.
func (q *Queue[T]) waitRoom(ctx context.Context, s *zk.Session, limit int) error {
	if err := q.space.Lock(ctx); err != nil {
		return err
	}
	defer q.space.Unlock()
	w, err := s.Watch(ctx, q.store().entries(), zk.WatchChildSet|zk.WatchAccess)
	if err != nil {
		return preferContextError(ctx, err)
	}
	defer w.Close()
	full := false
	read := func() error {
		st, _, err := s.Exists(ctx, q.store().entries())
		full = st.NumChildren > limit
		if err == nil && full {
			err = checkStrays(ctx, s, q.store().entries(), st.NumChildren, limit, func(name string) bool {
				_, ok := q.names().parse(name)
				return !ok
			})
		}
		return err
	}
	for err = read(); err == nil && full; {
		ev, ok := <-w.Events()
		if !ok || ev.Type == zk.EventSession {
			return preferContextError(ctx, w.Err())
		}
		if err = read(); noAuth(err) && ev.Type == zk.EventACL {
			err = outlastLockout(ctx, s, q.Path, err, read)
		}
	}
	return preferContextError(ctx, err)
}
