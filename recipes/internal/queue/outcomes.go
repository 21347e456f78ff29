// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// countOutcomes returns how many outcomes of ended jobs the queue stores. It
// returns 0 if the session may not read their directory.
func (q store) countOutcomes(ctx context.Context, s *zk.Session) (int, error) {
	st, _, err := s.Exists(ctx, q.sideDir(layout.QueueOutcomes))
	if fault.NoAuth(err) {
		return 0, nil
	}
	return st.NumChildren, err
}

// purgeOutcomes deletes the outcomes with the given status that are stored when
// the call starts, and returns how many it deleted. Like a bulkChange, it skips
// what the session may not read.
func (q store) purgeOutcomes(ctx context.Context, s *zk.Session, status JobStatus) (deleted int, err error) {
	if !q.names.hasJobOptions() {
		return 0, nil
	}
	dir := q.sideDir(layout.QueueOutcomes)
	st, _, err := s.Exists(ctx, dir, zk.Linearizable)
	if err != nil {
		return 0, fault.PreferContextError(ctx, err)
	}
	var page []string
	flush := func() error {
		deletions, err := outcomeDeletions(ctx, s, page, status, st.Pzxid)
		page = nil
		if err != nil {
			return err
		}
		n, err := deleteEach(ctx, s, deletions)
		deleted += n
		return err
	}
	for name, err := range s.ChildrenSeq(ctx, dir, "") {
		if fault.NoNode(err) {
			break
		}
		if err != nil {
			return deleted, fault.PreferContextError(ctx, err)
		}
		page = append(page, zkpath.Join(dir, name))
		if len(page) < maxBulkOps/2 { // a deletion takes two operations
			continue
		}
		if err := flush(); err != nil {
			return deleted, err
		}
	}
	err = flush()
	return deleted, err
}

// outcomeDeletions reads the outcomes at the given paths. It returns the
// operations that delete them, as one list for each outcome. It leaves out
// outcomes that do not have the given status, or were stored after the zxid
// newest.
func outcomeDeletions(
	ctx context.Context, s *zk.Session, paths []string, status JobStatus, newest zk.Zxid,
) ([][]zk.Op, error) {
	ops, errs := make([][]zk.Op, len(paths)), make([]error, len(paths))
	readEach(s, paths, func(i int, path string) {
		z, err := cas.Peek(ctx, s, path)
		if !fault.NoAuth(err) {
			errs[i] = err
		}
		var end struct{ Status JobStatus }
		if z.Stat.Czxid <= newest && json.Unmarshal([]byte(z.Data), &end) == nil && end.Status == status {
			ops[i] = cas.DeleteOps(path, zk.Token(z.Stat.Czxid), zk.AnyVersion)
		}
	})
	ops = slices.DeleteFunc(ops, func(one []zk.Op) bool { return one == nil })
	return ops, fault.PreferContextError(ctx, cmp.Or(errs...))
}

// deleteEach applies the guarded deletions in as few writes as possible, skips
// those whose znodes are gone, and returns how many it has applied.
func deleteEach(ctx context.Context, s *zk.Session, deletions [][]zk.Op) (deleted int, err error) {
	if len(deletions) == 0 {
		return 0, nil
	}
	split := func(err error) bool { return cas.IsConflict(err) || fault.TooLarge(err) }
	err = call.WriteInHalves(deletions, split, func(some [][]zk.Op) error {
		_, err := s.Txn(ctx, slices.Concat(some...)...)
		if err == nil {
			deleted += len(some)
		}
		if len(some) == 1 && cas.IsConflict(err) {
			return nil
		}
		return err
	})
	return deleted, err
}
