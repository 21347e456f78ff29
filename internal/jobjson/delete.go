// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"cmp"
	"context"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Delete deletes the jobs with the given names from q, and returns how many it
// has deleted.
//
// Workers keep running while an operator chooses the jobs, so a job may have
// been deleted, renamed or claimed in the meantime. Delete skips such a job and
// continues with the remaining names. At the end, it returns the error of the
// first job that it skipped. Any other error stops Delete immediately.
func Delete(ctx context.Context, q *recipes.Queue[[]byte], names []string) (deleted int, missed error) {
	for _, name := range names {
		switch err := q.Delete(ctx, name); {
		case err == nil:
			deleted++
		case errors.Is(err, zk.ErrNoNode), errors.Is(err, recipes.ErrNotAcquired):
			missed = cmp.Or(missed, err)
		default:
			return deleted, err
		}
	}
	return deleted, missed
}
