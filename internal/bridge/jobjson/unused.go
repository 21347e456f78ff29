// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"context"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes"
)

// UnusedWarning is the warning to show to an operator who has acted on a queue
// for which [Unused] returns true.
const UnusedWarning = "no job or worker is at this path: check that it is spelled right"

// Unused reports whether the tree has no trace of jobs or workers for q, which
// suggests that the operator has mistyped the queue's path. It returns false if
// the znodes cannot be read.
//
// If Unused returns true, the caller should print a warning but carry on,
// because the path may be correct after all. A queue has no znodes until it is
// first used, and an operator may want to pause it before then.
func Unused(ctx context.Context, q *recipes.Queue[[]byte]) bool {
	s, err := q.Session.Session(ctx)
	if err != nil {
		return false
	}
	// In Curator's layouts, the entries are direct children of the queue's
	// path, and that znode remains once it has been created.
	if q.Layout != recipes.Kazoo {
		_, found, err := s.Exists(ctx, q.Path, zk.Linearizable)
		return !found && err == nil
	}
	for _, child := range [...]string{
		layout.QueueEntries, layout.QueueClaims, layout.QueueWaiters, layout.QueueOutcomes, layout.QueueGivenUp,
	} {
		_, found, err := s.Exists(ctx, zkpath.Join(q.Path, child), zk.Linearizable)
		if found || err != nil {
			return false
		}
	}
	return true
}
