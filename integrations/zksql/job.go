// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"sync"

	"github.com/zk/zk/internal/bridge/backdate"
	"github.com/zk/zk/recipes"
)

// maxQueues is the maximum number of recipes.Queue values that a relay caches.
const maxQueues = 4096

// queueName holds the queue settings that are stored in a row. It is the key of
// the relay's cache of queues.
type queueName struct {
	path     string
	layout   recipes.Layout
	maxItems int
}

// queue returns a recipes.Queue for the row's queue. Rows with the same queue
// settings share one *recipes.Queue, because buildOps uses the pointer to
// recognize a queue that it has already prepared.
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

// kind returns the kind that the row's job has if its queue is a pool. The kind
// matters only for a Key or an ID, so it is empty for a job that has neither.
func (r *row) kind() string {
	if r.opt.Key == "" && r.opt.ID == "" {
		return ""
	}
	job, _ := recipes.JSON[struct{ Kind string }]{}.Decode(r.payload) // a job that is not JSON has no kind
	return job.Kind
}

// buildOps sets each row's ops to the zk operations that enqueue its job, and
// returns one error, possibly nil, for each row.
//
// Building the operations can require reads from the ensemble, so the rows that
// may need reads are handled concurrently. These are the rows with a Key or an
// ID, and the first row of each queue, for which the queue's znode may have to
// be created.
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
		backdated := backdate.NewContext(ctx, row.added)
		reads.Go(func() { row.ops, errs[i] = q.PrepareEnqueue(backdated, row.payload, row.opt) })
	}
	reads.Wait()
	return errs
}
