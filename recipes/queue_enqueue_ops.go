// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// EnqueueOps returns the operations of Enqueue, for a transaction of your own or
// for Message.AckWith. Join those of many jobs, of any queues, to add all or none
// in one write. The jobs arrive in the order of their operations. A Delay begins
// with this call. Use a session with the prefix of Queue.Session.
//
// The transaction fails with zk.ErrNodeExists if a job's Key or ID is in use,
// also by an earlier job of the same transaction. zk.TxnError.Index is then among
// that job's operations. Pass that job to Enqueue, which drops a duplicate but
// replaces what is only left over, such as a Key whose Window has just passed.
// If the queue has MaxItems jobs, the transaction fails with zk.ErrGuard and does
// not wait.
//
// Cost: no read and no write, except that the first OrderKey of a Queue asks
// whether the members know those. A job takes one operation, one more for a Key,
// one for MaxItems and four for an ID. A transaction beyond its limits, such as
// zk.Config.MaxTxnOps, fails with zk.ErrTooLarge.
// Errors: the codec's, ctx's, zk.ErrBadArguments for invalid options, and
// zk.ErrUnimplemented for OrderKey until all members are upgraded.
func (q *Queue[T]) EnqueueOps(ctx context.Context, item T, opt EnqueueOptions) (ops []zk.Op, err error) {
	var prefix string
	err = q.onSession(ctx, "enqueue", func(s *zk.Session) (err error) {
		prefix, err = q.entryPrefix(s, opt)
		if err == nil && opt.OrderKey != "" {
			err = q.claimer.require(ctx, s, "enqueue", q.Path)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	create, err := q.steps(prefix, zk.Parents, []T{item})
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

// clearOutcomeOps returns the operations that delete an outcome if there is one.
// No single operation does that, so a child first makes sure that there is. It has
// the TTL of the job's own outcome: if that would be refused, the producer should
// get the error.
func clearOutcomeOps(path string, keep time.Duration) []zk.Op {
	child := zkpath.Join(path, "replaced")
	create := zk.OpCreate(child, nil, zk.Parents)
	if keep > 0 {
		create = create.WithTTL(keep)
	}
	return []zk.Op{create, zk.OpDelete(child, zk.AnyVersion), zk.OpDelete(path, zk.AnyVersion)}
}
