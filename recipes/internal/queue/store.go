// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// store reads and writes the znodes of a queue. It does not depend on the
// type of the jobs, and it holds no mutable state, so Queue.store creates a new
// value for each use.
type store struct {
	path     string
	names    naming
	maxItems int
	shard    *shard // nil unless the queue is part of a ShardedQueue
}

// shard holds the additional settings of a Queue that is one shard of a
// ShardedQueue.
type shard struct {
	root string // the ShardedQueue's path
}

// entries returns the directory of the entries.
func (q store) entries() string {
	entries, _ := q.names.dirs(q.path)
	return entries
}

// claims returns the directory of the claims.
func (q store) claims() string {
	if q.shard != nil {
		return zkpath.Join(q.shard.root+layout.CuratorClaimsSuffix, zkpath.Base(q.path))
	}
	_, claims := q.names.dirs(q.path)
	return claims
}

// sideDir returns the path of one of the queue's auxiliary directories, which
// hold everything other than entries and claims, such as deduplication keys.
func (q store) sideDir(name string) string {
	if q.shard != nil { // all shards share these directories
		return q.names.sideDir(q.shard.root, name)
	}
	return q.names.sideDir(q.path, name)
}

func (q store) entryPath(e entry) string { return zkpath.Join(q.entries(), e.name) }

func (q store) claimPath(e entry) string { return zkpath.Join(q.claims(), e.name) }

func (q store) dir(s *zk.Session) entryDir {
	return entryDir{s: s, path: q.entries(), names: q.names}
}

// createOps returns the operations that add already encoded jobs to the queue.
// If the queue has a MaxItems limit, the first operation is a guard that fails
// unless the jobs fit.
func (q store) createOps(prefix string, missing zk.CreateMode, items ...[]byte) (ops []zk.Op) {
	if q.maxItems > 0 {
		ops = append(ops, zk.OpCheckChildren(q.entries(), zk.LessEq, q.maxItems-len(items)))
	}
	for _, data := range items {
		ops = append(ops, zk.OpCreate(zkpath.Join(q.entries(), prefix), q.names.pack(data), zk.Sequential|missing))
	}
	return ops
}

func (q store) limitPath() string { return zkpath.Join(q.path, layout.QueueLimit) }
