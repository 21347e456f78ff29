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
	"github.com/zk/zk/internal/bridge/timings"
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

// shardOutages follows the Partitioners that do not run on this member, because
// their instances are clients or have all stopped. The tree does not record
// since when a shard has been unserved, so it compares successive scrapes.
type shardOutages struct {
	mu     sync.Mutex
	byPath map[string]timings.Outages
}

// count reads the Partitioners at paths that unserved lacks, and adds to it how
// many of their shards stay unserved.
func (o *shardOutages) count(ctx context.Context, s *zk.Session, paths []string, unserved map[string]int) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	paths = slices.DeleteFunc(slices.Clone(paths[:min(len(paths), maxLabeled)]), func(path string) bool {
		_, running := unserved[path]
		return running
	})
	for _, path := range paths {
		list, err := shardjson.List(ctx, s, path, shardjson.Filter{Unserved: true})
		if err == nil || errors.Is(err, zk.ErrNoNode) { // a group without shards has none unserved
			unserved[path] = o.sample(path, list.Shards)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.byPath, func(path string, _ timings.Outages) bool { return !slices.Contains(paths, path) })
}

// sample records which shards of the Partitioner at path are unserved now, and
// returns how many stay unserved.
func (o *shardOutages) sample(path string, unserved []shardjson.Shard) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byPath == nil {
		o.byPath = map[string]timings.Outages{}
	}
	if o.byPath[path] == nil {
		o.byPath[path] = timings.Outages{}
	}
	outages, found, now := o.byPath[path], map[string]bool{}, time.Now()
	for _, shard := range unserved {
		found[shard.Name] = true
		outages.Sample(shard.Name, true, now)
	}
	for name := range outages {
		outages.Sample(name, found[name], now)
	}
	return len(outages.Lasting(now))
}
