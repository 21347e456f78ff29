// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes"
)

// DeadLetters says that the queue at Path holds Count dead letters from the
// queue that was passed to [DeadLettersOf].
type DeadLetters struct {
	Path  string `json:"path"`
	Count int    `json:"count"`
}

// DeadLettersOf searches znodes for dead letters that came from the queue at
// the given path. It returns the queues that hold them, sorted by path. The
// search is necessary because a queue does not record where its workers send
// dead letters. Only the error znode of each dead letter names the queue that
// it came from. Unless tenant is empty, only that tenant's dead letters count.
func DeadLettersOf(queue, tenant string, znodes iter.Seq2[zk.Znode, error]) ([]DeadLetters, error) {
	counts := map[string]int{}
	for z, err := range znodes {
		if err != nil {
			return nil, err
		}
		dir := zkpath.Parent(z.Path)
		// In Curator's layouts, the directory of errors is a sibling of the
		// queue. Otherwise it is a child.
		holder, ok := strings.CutSuffix(dir, "-"+layout.QueueErrors)
		if zkpath.Base(dir) == layout.QueueErrors {
			holder, ok = zkpath.Parent(dir), true
		}
		var failure struct{ Source, ID string } // Source is relative to holder
		if ok && json.Unmarshal([]byte(z.Data), &failure) == nil && failure.Source != "" &&
			path.Join(holder, failure.Source) == queue &&
			(tenant == "" || layout.TenantOf(failure.ID) == layout.EscapeField(tenant)) {
			counts[holder]++
		}
	}
	list := []DeadLetters{}
	for _, holder := range slices.Sorted(maps.Keys(counts)) {
		list = append(list, DeadLetters{holder, counts[holder]})
	}
	return list, nil
}

// CountDeadLetters returns how many of a tenant's jobs are dead letters, given the
// numbers of its jobs and of the whole queue. It reads the tenant's jobs only if
// the queue holds both dead letters and other jobs, which few queues do.
func CountDeadLetters(
	ctx context.Context, tenant recipes.Tenant[[]byte], jobs int, queue recipes.QueueStats,
) (n int, err error) {
	switch queue.DeadLetters {
	case 0:
		return 0, nil
	case queue.Jobs:
		return jobs, nil
	}
	for job, err := range tenant.Jobs(ctx, "") {
		if _, bad := errors.AsType[*recipes.DecodeError](err); err != nil && !bad {
			return 0, err
		}
		if job.Source != "" {
			n++
		}
	}
	return n, nil
}
