// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Delete deletes the jobs with the given names from q, and returns how many it
// has deleted.
//
// Workers keep running while an operator chooses the jobs, so a job may have
// been deleted, renamed or claimed in the meantime. Delete skips such a job and
// continues with the remaining names. At the end, it returns the error of the
// first job that it skipped. After any other error, it starts no further
// deletions.
func Delete(ctx context.Context, q *recipes.Queue[[]byte], names []string) (deleted int, missed error) {
	for group := range slices.Chunk(names, deletedTogether) {
		errs := make([]error, len(group))
		var all sync.WaitGroup
		for i, name := range group {
			all.Go(func() { errs[i] = q.Delete(ctx, name) })
		}
		all.Wait()
		var failure error
		for _, err := range errs {
			switch {
			case err == nil:
				deleted++
			case errors.Is(err, zk.ErrNoNode), errors.Is(err, recipes.ErrNotAcquired):
				missed = cmp.Or(missed, err)
			case failure == nil || zk.MaybeApplied(err):
				failure = err
			}
		}
		if failure != nil {
			return deleted, failure
		}
	}
	return deleted, missed
}

// deletedTogether is how many jobs Delete deletes concurrently, so that their
// writes share a flush of the log.
const deletedTogether = 64
