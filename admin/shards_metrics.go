// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/shardjson"
)

// shardMetrics returns a metric for each Partitioner in unserved, which maps its
// path to the number of shards that stay unserved.
func shardMetrics(unserved map[string]int) (list []metric) {
	for _, path := range slices.Sorted(maps.Keys(unserved)) {
		list = append(list, metric{
			name: "zk_unserved_shards", kind: gauged, labels: []label{{"partitioner", path}},
			value: float64(unserved[path]),
			help:  "Shards that have been unserved for 30 s or more, without those that the plan leaves out.",
		})
	}
	return list
}

// shardOutageLimit is how long a shard may be unserved before it is counted. A
// running Partitioner applies the same limit.
const shardOutageLimit = 30 * time.Second

// shardOutages follows the Partitioners that do not run on this member, because
// their instances are clients or have all stopped. The tree does not record
// since when a shard has been unserved, so it compares successive scrapes.
type shardOutages struct {
	mu    sync.Mutex
	since map[string]map[string]time.Time // by path and shard; the first of the scrapes that found it unserved
}

// count reads the Partitioners at paths that unserved lacks, and adds to it how
// many of their shards stay unserved.
func (o *shardOutages) count(ctx context.Context, s *zk.Session, paths []string, unserved map[string]int) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	o.mu.Lock()
	before := o.since // the maps are replaced, and never modified
	o.mu.Unlock()
	since, now := map[string]map[string]time.Time{}, time.Now()
	for _, path := range paths[:min(len(paths), maxLabeled)] {
		if _, running := unserved[path]; running {
			continue
		}
		list, err := shardjson.List(ctx, s, path, shardjson.Filter{Unserved: true})
		if err != nil && !errors.Is(err, zk.ErrNoNode) { // a group without shards has none unserved
			since[path] = before[path] // one failed read must not restart the outages
			continue
		}
		since[path], unserved[path] = map[string]time.Time{}, 0
		for _, shard := range list.Shards {
			began, known := before[path][shard.Name]
			if !known {
				began = now
			}
			since[path][shard.Name] = began
			if now.Sub(began) >= shardOutageLimit {
				unserved[path]++
			}
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.since = since
}
