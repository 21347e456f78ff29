// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"log/slog"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// EnqueueOps returns the operations of Enqueue, for a transaction of your own or
// for [Message.AckWith]. Join those of many jobs, of any queues, to add all or none
// in one write. The jobs arrive in the order of their operations. A Delay begins
// with this call. Use a session with the prefix of [Queue.Session].
//
// The transaction fails with [zk.ErrNodeExists] if a job's Key or ID is in use,
// also by an earlier job of the same transaction. [zk.TxnError.Index] is then among
// that job's operations. Enqueue and [Queue.PrepareEnqueue] drop a duplicate, but
// replace what is only left over, such as a Key whose Window has just passed.
// If the queue has MaxItems jobs, the transaction fails with [zk.ErrGuard] and does
// not wait.
//
// Cost: no read and no write, except that the first OrderKey of a Queue asks
// whether the members know those. A job takes one operation, one more for a Key,
// one for MaxItems and four for an ID. A transaction beyond its limits, such as
// [zk.Config.MaxTxnOps], fails with [zk.ErrTooLarge].
// Errors: the codec's, ctx's, [zk.ErrBadArguments] for invalid options, and
// [zk.ErrUnimplemented] for OrderKey until all members are upgraded.
func (q *Queue[T]) EnqueueOps(ctx context.Context, item T, opt EnqueueOptions) (ops []zk.Op, err error) {
	prefix, create, err := q.entryOps(ctx, item, opt)
	if err != nil {
		return nil, err
	}
	if opt.Key != "" {
		ops = append(ops, q.store().createKeyOp(opt))
	}
	if opt.ID != "" {
		r := q.store().newRecord(q.names().id(opt.ID))
		r.Entry, r.Keep = prefix, opt.Keep
		ops = append(ops, zk.OpCreate(r.path, r.encode(), zk.Parents))
		ops = append(ops, clearOutcomeOps(r.outcomePath, opt.Keep)...)
	}
	return append(ops, create...), nil
}

// PrepareEnqueue is like [Queue.EnqueueOps], but first looks for a duplicate. It
// returns no operations for a duplicate. Otherwise they also replace what is left
// over of the job's Key and ID. If those change before your transaction, it fails
// with [zk.ErrNodeExists], [zk.ErrBadVersion] or [zk.ErrGuard], and you prepare the job
// again.
//
// Cost: a read for a Key, two or more for an ID, and one in Curator's layouts. It
// writes only to create PATH in those layouts, and now and then to delete the ids
// of jobs that kazoo has ended. Errors: those of [Queue.Enqueue].
func (q *Queue[T]) PrepareEnqueue(ctx context.Context, item T, opt EnqueueOptions) ([]zk.Op, error) {
	prefix, create, err := q.entryOps(ctx, item, opt)
	if err != nil {
		return nil, err
	}
	var reserve []zk.Op
	var duplicate bool
	err = q.onSession(ctx, "enqueue", func(s *zk.Session) (err error) {
		reserve, duplicate, err = q.store().prepareEntry(ctx, s, opt, prefix)
		return err
	})
	if duplicate || err != nil {
		return nil, err
	}
	return append(reserve, create...), nil
}

// entryOps returns the operations that create a job's entry, and its prefix.
func (q *Queue[T]) entryOps(ctx context.Context, item T, opt EnqueueOptions) (prefix string, ops []zk.Op, err error) {
	var log *slog.Logger
	err = q.onSession(ctx, "enqueue", func(s *zk.Session) (err error) {
		log = s.Logger()
		prefix, err = q.entryPrefix(opt, delayStart(s))
		if err == nil && opt.OrderKey != "" {
			err = q.claimer.require(ctx, s, "enqueue", q.Path)
		}
		return err
	})
	if err == nil {
		ops, err = q.steps(log, prefix, zk.Parents, []T{item})
	}
	return prefix, ops, err
}

// prepareEntry is reserveOps for a transaction that the user runs. We cannot
// react to its failure, so prepareEntry creates a missing directory and
// confirms a duplicate beforehand.
func (q queueStore) prepareEntry(
	ctx context.Context, s *zk.Session, opt EnqueueOptions, prefix string,
) (ops []zk.Op, duplicate bool, err error) {
	if q.names.missing() != zk.Parents && q.shard == nil {
		_, found, err := s.Exists(ctx, q.entries())
		if err == nil && !found {
			err = ensurePath(ctx, s, q.entries(), zk.Persistent)
		}
		if err != nil {
			return nil, false, err
		}
	}
	if opt.ID != "" {
		q.sweepRecords(ctx, s)
	}
	ops, duplicate, err = q.reserveOps(ctx, s, opt, prefix, false)
	if !duplicate || opt.ID == "" {
		return ops, duplicate, err
	}
	// This member may not know yet that the other job has ended.
	if err := s.Sync(ctx); err != nil {
		return nil, false, err
	}
	return q.reserveOps(ctx, s, opt, prefix, false)
}

// clearOutcomeOps returns the operations that delete an outcome if there is
// one. A plain delete fails on a missing znode. So they first create a child
// with zk.Parents, and then delete both. The child has the TTL of the job's own
// outcome, so that the producer gets the error if the ensemble refuses TTLs.
func clearOutcomeOps(path string, keep time.Duration) []zk.Op {
	child := zkpath.Join(path, "replaced")
	create := zk.OpCreate(child, nil, zk.Parents)
	if keep > 0 {
		create = create.WithTTL(keep)
	}
	return []zk.Op{create, zk.OpDelete(child, zk.AnyVersion), zk.OpDelete(path, zk.AnyVersion)}
}
