// SPDX-License-Identifier: Apache-2.0

package timings

import (
	"maps"
	"slices"
)

// shardGauge is one running Partitioner.
type shardGauge struct {
	path     string
	unserved func() int
}

// TrackShards adds a running Partitioner to [Table.UnservedShards], until the
// returned function is called. path is the Partitioner's full path, and unserved
// counts the shards of its whole group that stay unserved.
func (t *Table) TrackShards(path string, unserved func() int) (done func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return countWhile(&t.mu, t.shards, &shardGauge{path, unserved})
}

// UnservedShards returns the number of shards that stay unserved, for the path
// of each running Partitioner. Every instance of a group reports the same
// shards, so the numbers of different members must not be added up.
func (t *Table) UnservedShards() map[string]int {
	t.mu.Lock()
	gauges := slices.Collect(maps.Keys(t.shards))
	t.mu.Unlock()
	counts := map[string]int{}
	for _, g := range gauges {
		counts[g.path] = max(counts[g.path], g.unserved())
	}
	paths := slices.Sorted(maps.Keys(counts))
	for _, path := range paths[min(len(paths), maxPaths):] {
		counts[other] += counts[path]
		delete(counts, path)
	}
	return counts
}
