// SPDX-License-Identifier: Apache-2.0

package transfer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/wire"
)

// Skipping slowCount sequence numbers one by one takes seconds, so the user gets
// a note.
const slowCount = 100_000

// skipSequenceNumbers ensures that no sequence number is used twice. It removes
// from the plan's skips what it has done.
func (a *applier) skipSequenceNumbers(ctx context.Context) error {
	if !a.C.CountsUp {
		err := a.skipInBatches(ctx, a.advanceBatch)
		if code := zk.CodeOf(err); code != zk.ErrMarshalling && code != zk.ErrUnimplemented {
			return err
		}
		a.C.CountsUp = true
	}
	a.dropSlowSkips()
	var total int64
	for _, n := range a.plan.skips {
		total += n
	}
	if total >= slowCount {
		a.Report.Notef("%d sequence numbers are skipped one at a time, which is slow: "+
			"only an ensemble of zk that has format 8 can set a counter", total)
	}
	return a.skipInBatches(ctx, a.countingBatch)
}

// dropSlowSkips keeps a restore from counting for hours through numbers that no
// znode has any more.
func (a *applier) dropSlowSkips() {
	left := int64(slowCount)
	for _, path := range slices.Sorted(maps.Keys(a.plan.vacant)) {
		n := min(a.plan.vacant[path], a.plan.skips[path])
		if n <= left {
			left -= n
			continue
		}
		a.noteReuse(path, "the server cannot set a counter")
		a.plan.skips[path] -= n
		if a.plan.skips[path] == 0 {
			delete(a.plan.skips, path)
		}
	}
}

func (a *applier) noteReuse(path string, why any) {
	a.Report.Notef("sequential znodes below %s may get numbers that were used before: %v", path, why)
}

// skipBatch makes one transaction for as many of the first paths as fit. It
// returns how many numbers that skips for each of them.
type skipBatch func(paths []string) (ops []operation, skipped []int64)

// advanceBatch sets each counter with one operation.
func (a *applier) advanceBatch(paths []string) (ops []operation, skipped []int64) {
	size := 0
	for _, path := range paths {
		size += opOverhead + len(a.C.Chroot) + len(path)
		if size > tree.BatchBytes || len(ops) == tree.TxnBatch {
			break
		}
		ops = append(ops, operation{op: wire.OpAdvanceSequence(path, a.plan.counters[path]), guard: path})
		skipped = append(skipped, a.plan.skips[path])
	}
	return ops, skipped
}

// countingBatch creates and deletes children, because a counter is the number
// of children that a znode ever had.
func (a *applier) countingBatch(paths []string) (ops []operation, skipped []int64) {
	child, size := "/zkctl-"+tree.UUID(), 0
	for _, path := range paths {
		name := strings.TrimSuffix(path, "/") + child
		each := 2 * (opOverhead + len(a.C.Chroot) + len(name))
		n := min(a.plan.skips[path], int64(tree.TxnBatch-len(ops))/2, int64((tree.BatchBytes-size)/each))
		if n == 0 {
			break
		}
		for range n {
			ops = append(ops, operation{op: wire.OpCreate(name, nil, zk.Persistent), guard: path},
				operation{op: wire.OpDelete(name, zk.AnyVersion), guard: path})
		}
		skipped, size = append(skipped, n), size+int(n)*each
	}
	return ops, skipped
}

func (a *applier) skipInBatches(ctx context.Context, batch skipBatch) error {
	for paths := slices.Sorted(maps.Keys(a.plan.skips)); len(paths) > 0; {
		a.Report.Progress(fmt.Sprintf("%s: %d sequence numbers to skip", paths[0], a.plan.skips[paths[0]]))
		ops, skipped := batch(paths)
		failed, err := a.commit(ctx, ops)
		switch path := ops[failed].guard; zk.CodeOf(err) {
		case 0:
			for _, n := range skipped { // only the last one can be unfinished
				a.plan.skips[paths[0]] -= n
				if a.plan.skips[paths[0]] == 0 {
					delete(a.plan.skips, paths[0])
					paths = paths[1:]
				}
			}
		case zk.ErrNoNode: // it was reaped
			delete(a.plan.skips, path)
			paths = slices.DeleteFunc(paths, func(p string) bool { return p == path })
		case zk.ErrNoAuth, zk.ErrQuotaExceeded, zk.ErrBadArguments:
			a.noteReuse(path, zk.CodeOf(err))
			paths = slices.DeleteFunc(paths, func(p string) bool { return p == path })
		default:
			return err
		}
	}
	return nil
}
