// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"cmp"
	"context"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Delete deletes the named jobs, and returns how many. Workers go on while an operator
// chooses, so a job that is gone, renamed or running is reported only at the end.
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
