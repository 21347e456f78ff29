// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"fmt"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// OpenQueue returns the queue at path, for tools that do not know the type of
// its jobs. Each job is represented by its stored bytes. path may also be one
// shard of a [ShardedQueue]. OpenQueue writes nothing.
//
// If layout is 0, OpenQueue detects the layout from the queue's znodes, and
// uses Kazoo if there are no znodes. It cannot distinguish Curator from
// [CuratorDelay], so pass CuratorDelay explicitly for such a queue.
//
// The returned Queue has no MaxItems, because that limit is not stored in the
// tree.
//
// OpenQueue returns [ErrMismatch] in these cases:
//
//   - The queue's znodes are in a different layout than the one given.
//   - path is the root of a ShardedQueue, rather than one of its shards.
//   - path is the directory of entries inside a queue, rather than the queue
//     itself.
//
// It can also return the usual read errors.
func OpenQueue(ctx context.Context, src zk.SessionSource, path string, layout Layout) (*Queue[[]byte], error) {
	q := &Queue[[]byte]{Session: src, Path: path, Codec: Raw{}, Layout: layout}
	s, err := q.session(ctx, "open queue")
	if err != nil {
		return nil, err
	}
	stored, err := storedLayout(ctx, s, path)
	switch {
	case err != nil:
		return nil, preferContextError(ctx, err)
	case layout == 0 && stored == 0:
		q.Layout = Kazoo
	case layout == 0:
		q.Layout = stored
	case stored != 0 && (stored == Kazoo) != (layout == Kazoo):
		return nil, fmt.Errorf("%w: queue %s has layout %v, not %v", ErrMismatch, path, stored, layout)
	}
	if root, name := zkpath.Split(path); isShardName(name) {
		q.shard = &shard{root: root}
	}
	return q, nil
}

// storedLayout detects a queue's layout from its znodes. It returns Kazoo or
// Curator, or 0 if no znode reveals the layout.
func storedLayout(ctx context.Context, s *zk.Session, queue string) (Layout, error) {
	if isShardName(zkpath.Base(queue)) {
		return Curator, nil
	}
	for _, prefix := range [...]string{curatorPrefix, layout.EntryPrefix} {
		for name, err := range s.ChildrenSeq(ctx, queue, prefix) {
			if err != nil && !noNode(err) {
				return 0, err
			}
			if _, ok := (curatorNames{}).parse(name); ok {
				return Curator, nil
			}
			if isShardName(name) {
				return 0, fmt.Errorf("%w: %s is a sharded queue: name a shard, such as %s",
					ErrMismatch, queue, zkpath.Join(queue, name))
			}
			if _, ok := (kazooNames{}).parse(name); ok {
				return 0, fmt.Errorf("%w: %s is a directory inside a queue, or kazoo's plain Queue", ErrMismatch, queue)
			}
			break
		}
	}
	entries, _ := kazooNames{}.dirs(queue)
	if _, found, err := s.Exists(ctx, entries); found || err != nil {
		return Kazoo, err
	}
	_, claims := curatorNames{}.dirs(queue)
	if _, found, err := s.Exists(ctx, claims); found || err != nil {
		return Curator, err
	}
	return 0, nil
}
