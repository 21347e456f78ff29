// SPDX-License-Identifier: Apache-2.0

package jobjson

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes"
)

// CurrentNames returns the names that the named jobs of q have now. It leaves a
// name unchanged if its job has left the queue, or if q does not have the Kazoo
// layout.
//
// A retry gives a job a new name, but keeps its sequence number. That number
// identifies the job for as long as the queue's directory of entries exists.
func CurrentNames(ctx context.Context, q *recipes.Queue[[]byte], names []string) ([]string, error) {
	s, err := q.Session.Session(ctx)
	if err != nil || q.Layout != recipes.Kazoo {
		return names, err
	}
	if err := s.Sync(ctx); err != nil {
		return nil, err
	}
	current := slices.Clone(names)
	for i, name := range names {
		if current[i], err = currentName(ctx, s, zkpath.Join(q.Path, layout.QueueEntries), name); err != nil {
			return nil, err
		}
	}
	return current, nil
}

func currentName(ctx context.Context, s *zk.Session, entries, name string) (string, error) {
	dot := strings.LastIndexByte(name, '.')
	seq, ok := zk.Sequence(name[:max(dot, 0)])
	created, err := strconv.ParseInt(name[dot+1:], 16, 64)
	if !ok || err != nil || strings.Contains(name, "/") {
		return name, nil // the name is malformed, and the queue will reject it
	}
	if st, _, err := s.Exists(ctx, zkpath.Join(entries, name[:dot])); err != nil || int64(st.Czxid) == created {
		return name, err
	}
	// A name that consists of only the number sorts just before the entry.
	for z, err := range s.SequentialAfter(ctx, entries, fmt.Sprintf("%010d", seq)) {
		if errors.Is(err, zk.ErrNoNode) {
			break
		}
		if n, _ := zk.Sequence(z.Path); err != nil || n != seq {
			return name, err
		}
		// Read the directory only after the entry. If the directory is still
		// older than the job that name refers to, it has not been created
		// again, so its sequence numbers have not started over.
		dir, found, err := s.Exists(ctx, entries)
		if !found || int64(dir.Czxid) > created {
			return name, err
		}
		return fmt.Sprintf("%s.%x", zkpath.Base(z.Path), int64(z.Stat.Czxid)), nil
	}
	return name, nil
}
