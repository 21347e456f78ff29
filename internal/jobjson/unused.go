// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"context"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/recipes"
)

// UnusedWarning is for an operator who has acted on an Unused queue.
const UnusedWarning = "no job or worker is at this path: check that it is spelled right"

// Unused reports whether q has no sign of jobs or workers, so that its path may be
// mistyped. That cannot be an error, because such a queue has no znodes, and may
// be paused before it is first used. It is false if the znodes cannot be read.
func Unused(ctx context.Context, q *recipes.Queue[[]byte]) bool {
	s, err := q.Session.Session(ctx)
	if err != nil {
		return false
	}
	if q.Layout != recipes.Kazoo { // Curator's entries are right below the path, which stays.
		_, found, err := s.Exists(ctx, q.Path, zk.Linearizable)
		return !found && err == nil
	}
	for _, child := range [...]string{layout.QueueEntries, layout.QueueClaims, layout.QueueWaiters} {
		_, found, err := s.Exists(ctx, zkpath.Join(q.Path, child), zk.Linearizable)
		if found || err != nil {
			return false
		}
	}
	return true
}
