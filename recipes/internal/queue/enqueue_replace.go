// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/payload"
)

// This file implements EnqueueOptions.Replace.

// replacersPath returns the directory of the wait queue in which calls take
// turns if they replace the job with job's ID at the same time.
func (q store) replacersPath(job newJob) string {
	return zkpath.Join(q.sideDir("zk-replacing"), layout.IDPrefix+q.names.id(job.ID))
}

// makeWayOps returns the operations that free the job's ID for EnqueueOps. It
// returns none if the job with that ID is running, because the caller may be
// that job's handler, whose AckWith frees the ID. If the caller commits the
// operations in any other way, the transaction fails because the ID is in use.
func (q store) makeWayOps(ctx context.Context, s *zk.Session, job newJob) ([]zk.Op, error) {
	if err := s.Sync(ctx); err != nil {
		return nil, fault.PreferContextError(ctx, err)
	}
	removal, old, err := q.displaceOps(ctx, s, job)
	switch {
	case errors.Is(err, fault.ErrNotAcquired):
		return nil, nil
	case old == nil:
		return nil, err
	}
	return append(removal, old.deleteOps()...), nil
}

// displaceOps returns the operations that remove the pending job whose ID the
// given job is to take over. They fail with a conflict if the old job has been
// claimed or changed in the meantime. They do not delete the ID's record, which
// displaceOps returns instead. If no job has the ID, there are no operations,
// and the record is nil unless an earlier job has left its record behind.
//
// displaceOps fails with the first of these errors that applies: ErrMismatch if
// the old job has another tenant, ErrNotAcquired if it is running, and
// ErrMismatch if it is of another kind.
//
// If the old job changes during the reads, displaceOps starts again. For Enqueue,
// it fails with errJobMoved instead. That counts as a conflict, and so lets a
// caller get a turn even if others replace the job faster than it can read.
func (q store) displaceOps(ctx context.Context, s *zk.Session, job newJob) ([]zk.Op, *jobRecord, error) {
	for {
		old, e, err := q.findTenantsJob(ctx, s, job)
		if err == nil && e.name == "" {
			return nil, old, nil
		}
		var z storedEntry
		if err == nil {
			if z, err = q.load(ctx, s, e); fault.NoNode(err) {
				err = errJobMoved
			}
		}
		if errors.Is(err, errJobMoved) && !job.alone {
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		unclaimed, err := q.unclaimedOp(ctx, s, e, z.Stat)
		if err == nil {
			err = q.checkKind(job, payload.Kind(z.item))
		}
		if err != nil {
			return nil, nil, err
		}
		return append([]zk.Op{unclaimed}, z.removal(zk.AnyVersion)...), old, nil
	}
}
