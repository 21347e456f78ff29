// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// An orphan is the history of a job that kazoo or an earlier release has ended.

const (
	maxHistorySample = 200 // histories in a sample
	historyPage      = 20  // histories that are checked together; a page without an orphan ends a sample

	sweepInterval = time.Minute // between the sweeps of a Work, while there are histories
	nacksPerSweep = 16          // on average, outside Work
)

// historySample describes some consecutive histories of a group.
type historySample struct {
	orphans []*history
	live    int
	next    string // the name after which the next sample begins; "" at the group's end
}

func (q queueStore) sampleHistories(
	ctx context.Context, s *zk.Session, g historyGroup, after string,
) (found historySample, err error) {
	for found.next = after; ; {
		var page []*history
		err = forEachSequentialAfter(ctx, s, q.historyDir(g), found.next, func(z zk.Znode) bool {
			page = append(page, parseHistory(z))
			return len(page) < historyPage
		})
		live, errs := make([]bool, len(page)), make([]error, len(page))
		readEach(s, page, func(i int, h *history) { live[i], errs[i] = q.hasJob(ctx, s, h) })
		if err = cmp.Or(err, cmp.Or(errs...)); err != nil {
			return found, err
		}
		for i, h := range page {
			if live[i] {
				found.live++
			} else {
				found.orphans = append(found.orphans, h)
			}
		}
		if len(page) < historyPage {
			found.next = ""
			return found, nil
		}
		found.next = zkpath.Base(page[historyPage-1].path)
		if !slices.Contains(live, false) || found.live+len(found.orphans) == maxHistorySample {
			return found, nil
		}
	}
}

// hasJob reports false for an orphan.
func (q queueStore) hasJob(ctx context.Context, s *zk.Session, h *history) (found bool, err error) {
	if e, ok := q.names.parse(h.Entry); ok {
		if _, found, err := s.Exists(ctx, q.entryPath(e)); found || noAuth(err) {
			return true, nil
		}
	}
	// RunNow or an earlier release may have renamed it. A bare number sorts just
	// before the entry that has it.
	seq, _ := zk.Sequence(h.path)
	err = forEachSequentialAfter(ctx, s, q.entries(), fmt.Sprintf("%010d", seq), func(z zk.Znode) bool {
		e, ok := q.names.parse(zkpath.Base(z.Path))
		found = ok && e.seq == seq
		return false
	})
	if !found {
		return false, err
	}
	dir, _, err := s.Exists(ctx, q.entries())
	return !h.predates(dir), err
}

// countHistories returns the size of a group, without the orphans among its oldest.
// If those are all orphans, it assumes that the others are too.
func (q queueStore) countHistories(ctx context.Context, s *zk.Session, g historyGroup) (int, error) {
	dir, _, err := s.Exists(ctx, q.historyDir(g))
	if noAuth(err) {
		return 0, nil
	}
	if dir.NumChildren == 0 {
		return 0, err
	}
	found, err := q.sampleHistories(ctx, s, g, "")
	if found.live == 0 && found.next != "" {
		return 0, err
	}
	return max(dir.NumChildren-len(found.orphans), 0), err
}

// historySweeper deletes orphans. The zero value is ready for use.
type historySweeper struct {
	mu    sync.Mutex            // held during a sweep
	after [historyGroups]string // where the last sweep has ended
}

// sweep deletes the orphans in the next sample of each group, and reports whether
// there were any. It ignores errors, because there will be another sweep.
func (w *historySweeper) sweep(ctx context.Context, s *zk.Session, q queueStore) (deleted bool) {
	if !q.keepsHistory() || !w.mu.TryLock() {
		return false
	}
	defer w.mu.Unlock()
	for g := range historyGroups {
		found, _ := q.sampleHistories(ctx, s, g, w.after[g])
		w.after[g] = found.next
		// One write each, because other processes may delete some of them first.
		errs := make([]error, len(found.orphans))
		together(found.orphans, func(i int, h *history) { _, errs[i] = s.Txn(ctx, h.deleteOps()...) })
		for _, err := range errs {
			deleted = deleted || err == nil
		}
	}
	return deleted
}

// keepSweeping sweeps until ctx is done. In a queue without histories it reads
// nothing until delayed signals that there may be one.
func (q *Queue[T]) keepSweeping(ctx context.Context, delayed <-chan struct{}) error {
	for {
		var found bool
		s, err := q.session(ctx, "work")
		if err == nil {
			_, found, err = s.Exists(ctx, q.store().sideDir(layout.QueueHistory))
		}
		if found && q.sweeper.sweep(ctx, s, q.store()) {
			continue
		}
		if !found && err == nil {
			select {
			case <-delayed:
			case <-ctx.Done():
			}
		}
		if !wait.Sleep(ctx, sweepInterval) {
			return wait.Cause(ctx)
		}
	}
}
