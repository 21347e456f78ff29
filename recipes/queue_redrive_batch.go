// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/zk/zk"
)

// maxRedriveRead bounds the bytes of the dead letters that Redrive reads together.
const maxRedriveRead = 1 << 20

// redriver is one call of Redrive. It moves many dead letters in one transaction, as
// a bulkChange does. But its transactions follow each other, so the jobs keep their
// order.
type redriver[T any] struct {
	from, to *Queue[T]
	s        *zk.Session
	named    bool // the caller has named the jobs, and so learns of those that are out of reach

	// newest is the last dead letter to move. Later ones count as missing, so that a
	// job which fails again at once is not redriven in circles.
	newest zk.Zxid

	quotas map[string]*quota // by destination

	unread     []entry
	bytesRead  int // up to maxRedriveRead
	batch      []batchedMove
	ops, bytes int  // of batch
	parentACL  bool // of every move in batch

	moved   int
	skipped error // for the first job that stays, if the caller is to learn of it
}

type batchedMove struct {
	e    entry
	ops  []zk.Op
	jobs int
}

// add takes the next dead letter.
func (r *redriver[T]) add(ctx context.Context, e entry) error {
	r.unread = append(r.unread, e)
	if len(r.unread) < maxReadTogether {
		return nil
	}
	return r.load(ctx)
}

// finish moves the dead letters that add has left.
func (r *redriver[T]) finish(ctx context.Context) error {
	if err := r.load(ctx); err != nil {
		return err
	}
	return r.flush(ctx)
}

// load reads the unread dead letters, a group at a time. The first group fills one batch, and
// later ones grow. So a call on a slow link moves jobs before its time is up.
func (r *redriver[T]) load(ctx context.Context) error {
	list := r.unread
	r.unread = nil
	sizes := make([]int, len(list))
	readEach(r.s, list, func(i int, e entry) {
		st, _, _ := r.s.Exists(ctx, r.from.store().entryPath(e)) // loadGroup meets any error again
		sizes[i] = st.DataLength
	})
	first, bytes := 0, 0
	for i, size := range sizes {
		bytes += size
		if bytes < max(r.bytesRead, maxBulkBytes) && i < len(list)-1 {
			continue
		}
		if err := r.loadGroup(ctx, list[first:i+1]); err != nil {
			return err
		}
		r.bytesRead = min(r.bytesRead+bytes, maxRedriveRead)
		first, bytes = i+1, 0
	}
	return nil
}

// loadGroup reads dead letters together, and puts them into the batch.
func (r *redriver[T]) loadGroup(ctx context.Context, list []entry) error {
	moves, errs := make([]*move[T], len(list)), make([]error, len(list))
	readEach(r.s, list, func(i int, e entry) {
		var z storedEntry
		if z, errs[i] = r.from.store().load(ctx, r.s, e); errs[i] == nil {
			moves[i], errs[i] = r.plan(ctx, e, z)
		}
	})
	for i, e := range list {
		var items [][]byte
		err := errs[i]
		if err == nil {
			items, err = r.encode(moves[i])
		}
		if err == nil {
			err = r.addMove(ctx, e, moves[i], items)
		} else if err = r.flush(ctx); err == nil {
			err = r.skip(r.moveAlone(ctx, e)) // the error may not count, as for a dead letter that is claimed
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *redriver[T]) addMove(ctx context.Context, e entry, m *move[T], items [][]byte) error {
	if r.parentACL != m.parentACL {
		if err := r.flush(ctx); err != nil {
			return err
		}
	}
	z := m.letter
	z.rest = nil
	removal := z.endOps(z.Stat.Version, outcome{Status: JobCanceled, Attempts: attemptsOf(z.Stat)})
	unclaimed := []zk.Op{zk.OpCheckAbsent(r.from.store().claimPath(e))}
	ops := slices.Concat(unclaimed, removal, m.acl.apply(m.record...), m.createOps(items))
	dest, bytes := m.dest.store().entries(), len(z.Path)+len(z.Data)
	if r.quotas[dest] == nil {
		r.quotas[dest] = findQuota(ctx, r.s, dest)
	}
	// A quota goes by the usage before a transaction, so it would let a whole batch pass (DM-65).
	// The bytes count twice, for the znodes that come with an entry.
	if len(r.batch) > 0 && !r.quotas[dest].hasRoom(ctx, r.ops+len(ops), 2*(r.bytes+bytes)) {
		if err := r.flush(ctx); err != nil {
			return err
		}
	}
	r.batch, r.parentACL = append(r.batch, batchedMove{e, ops, len(items)}), m.parentACL
	r.ops += len(ops)
	r.bytes += bytes
	if r.ops >= maxBulkOps || r.bytes >= maxBulkBytes {
		return r.flush(ctx)
	}
	return nil
}

// flush writes the batch.
func (r *redriver[T]) flush(ctx context.Context) error {
	for _, q := range r.quotas {
		q.usage = ""
	}
	batch := r.batch
	r.batch, r.ops, r.bytes = nil, 0, 0
	return r.write(ctx, batch)
}

// write moves a batch in one transaction. One dead letter can have that refused, as
// by a claim or a full destination. Then write halves the batch until that one is alone.
func (r *redriver[T]) write(ctx context.Context, batch []batchedMove) error {
	if len(batch) == 0 {
		return nil
	}
	var ops []zk.Op
	jobs := 0
	for _, m := range batch {
		ops, jobs = append(ops, m.ops...), jobs+m.jobs
	}
	_, err := r.writer(r.parentACL).Txn(ctx, ops...)
	if err == nil {
		r.moved += jobs
	}
	if err == nil || zk.MaybeApplied(err) {
		return err
	}
	if len(batch) == 1 {
		return r.skip(r.moveAlone(ctx, batch[0].e))
	}
	if err := r.write(ctx, batch[:len(batch)/2]); err != nil {
		return err
	}
	return r.write(ctx, batch[len(batch)/2:])
}

// skip returns nil in place of an error that concerns only one dead letter.
func (r *redriver[T]) skip(err error) error {
	switch {
	case outOfReach(err) && !r.named:
	case outOfReach(err), errors.Is(err, errNoSource):
		r.skipped = cmp.Or(r.skipped, err)
	default:
		return err
	}
	return nil
}
