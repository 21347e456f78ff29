// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"sync"

	"github.com/zk/zk/recipes"
)

// maxQueues is how many queues a relay remembers.
const maxQueues = 4096

// queueName is all that a row says about its queue.
type queueName struct {
	path     string
	layout   recipes.Layout
	maxItems int
}

// queue returns the queue of a row. It is kept, because a new one has to ask the
// ensemble before its first order key.
func (r *relay) queue(row *row) *recipes.Queue[[]byte] {
	name := queueName{row.queue, row.layout, row.maxItems}
	if q := r.queues[name]; q != nil {
		return q
	}
	if r.queues == nil || len(r.queues) == maxQueues {
		r.queues = map[queueName]*recipes.Queue[[]byte]{}
	}
	r.queues[name] = &recipes.Queue[[]byte]{
		Session: r.s, Path: name.path, Codec: recipes.Raw{}, Layout: name.layout, MaxItems: name.maxItems,
	}
	return r.queues[name]
}

// buildOps gives each row its operations, and returns its error. Rows share their
// round trips. Those without a key and an id need none, once one row has prepared
// their queue.
func (r *relay) buildOps(ctx context.Context, rows []*row) []error {
	errs := make([]error, len(rows))
	prepared := map[*recipes.Queue[[]byte]]bool{}
	var reads sync.WaitGroup
	for i, row := range rows {
		q := r.queue(row)
		if prepared[q] && row.opt.Key == "" && row.opt.ID == "" {
			row.ops, errs[i] = q.EnqueueOps(ctx, row.payload, row.opt)
			continue
		}
		prepared[q] = true
		reads.Go(func() { row.ops, errs[i] = q.PrepareEnqueue(ctx, row.payload, row.opt) })
	}
	reads.Wait()
	return errs
}
