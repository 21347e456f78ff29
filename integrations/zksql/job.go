// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"errors"

	"github.com/zk/zk"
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
	r.queues[name] = name.on(r.s)
	return r.queues[name]
}

func (n queueName) on(s *zk.Session) *recipes.Queue[[]byte] {
	return &recipes.Queue[[]byte]{
		Session: s, Path: n.path, Codec: recipes.Raw{}, Layout: n.layout, MaxItems: n.maxItems,
	}
}

// opsOf returns the operations that enqueue a row, or none if it is a duplicate. They
// replace what is left of an earlier job's key or id. Queue.Enqueue would do that
// too, but not in one transaction with the marker.
func (r *relay) opsOf(ctx context.Context, q *recipes.Queue[[]byte], row *row) ([]zk.Op, error) {
	ops, err := q.EnqueueOps(ctx, row.payload, row.opt)
	if err != nil {
		return nil, err
	}
	var deletes []zk.Op
	for _, op := range ops {
		if op.Name() != "create" || op.Mode()&zk.Sequential != 0 {
			continue
		}
		st, exists, err := r.s.Exists(ctx, op.Path())
		if err != nil {
			return nil, err
		}
		if exists {
			same := zk.OpCheckCreated(op.Path(), zk.Token(st.Czxid))
			deletes = append(deletes, same, zk.OpDelete(op.Path(), st.Version))
		}
	}
	if len(deletes) == 0 {
		return ops, nil
	}
	duplicate, err := r.keyInUse(ctx, row)
	if err == nil && !duplicate {
		duplicate, err = idInUse(ctx, q, row.opt.ID)
	}
	if err != nil || duplicate {
		return nil, err
	}
	return append(deletes, ops...), nil
}

var errWouldWrite = errors.New("this session only reads")

// keyInUse reports whether the window of the row's key is still open. It lets Enqueue
// decide, on a session that cannot write.
func (r *relay) keyInUse(ctx context.Context, row *row) (bool, error) {
	if row.opt.Key == "" {
		return false, nil
	}
	reader := r.s.Guarded(func(bool) error { return errWouldWrite })
	q := queueName{path: row.queue, layout: row.layout}.on(reader)
	_, err := q.Enqueue(ctx, nil, recipes.EnqueueOptions{Key: row.opt.Key})
	if errors.Is(err, errWouldWrite) {
		return false, nil
	}
	return err == nil, err
}

// idInUse reports whether a job with this id has not ended yet. The read is
// linearizable, because that job may have ended just before the row was committed.
func idInUse(ctx context.Context, q *recipes.Queue[[]byte], id string) (bool, error) {
	if id == "" {
		return false, nil
	}
	job, err := q.Job(ctx, id)
	if errors.Is(err, zk.ErrNoNode) {
		return false, nil
	}
	return job.Status == recipes.JobWaiting || job.Status == recipes.JobDelayed || job.Status == recipes.JobRunning, err
}
