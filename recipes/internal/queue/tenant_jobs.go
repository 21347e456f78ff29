// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"iter"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// Jobs implements recipes.Tenant.Jobs.
func (t Tenant[T]) Jobs(ctx context.Context, after string) iter.Seq2[Job[T], error] {
	const op = "list jobs"
	return func(yield func(Job[T], error) bool) {
		var l *listing
		err := t.onSession(ctx, op, func(s *zk.Session) (err error) {
			if l, err = t.newListing(ctx, s); err != nil || after == "" {
				return err
			}
			named, err := parseJobNames(t.q.names(), op, t.q.Path, []string{after})
			if err == nil {
				l.after = named[0]
			}
			return err
		})
		more := true
		if err == nil {
			size := 1
			if l.s.Member() == nil {
				size = maxReadTogether
			}
			err = t.pages(ctx, l, size, func(page []listedEntry) bool {
				entries := make([]entry, len(page))
				for i, job := range page {
					entries[i] = job.e
				}
				more = t.q.yieldJobs(ctx, l, entries, func(job Job[T], err error) bool {
					// Following a renamed job by its number can lead to another
					// tenant's job, because an empty queue restarts its numbers.
					return job.Name != "" && job.Tenant != t.name || yield(job, err)
				})
				return more
			})
		}
		if err != nil && more {
			yield(Job[T]{}, err)
		}
	}
}

// newListing starts a listing that includes all jobs enqueued so far.
func (t Tenant[T]) newListing(ctx context.Context, s *zk.Session) (l *listing, err error) {
	l = &listing{q: t.q.store(), s: s}
	l.dir, _, err = s.Exists(ctx, l.q.entries(), zk.Linearizable)
	return l, fault.PreferContextError(ctx, err)
}

// pages passes the tenant's entries to fn, up to size entries at a time, until
// fn returns false. Of each storedEntry, only the Znode field is set. Jobs that
// were enqueued after the listing l began are left out, so that pages returns
// even if new jobs keep arriving.
func (t Tenant[T]) pages(ctx context.Context, l *listing, size int, fn func([]listedEntry) bool) error {
	var page []listedEntry
	for z, err := range l.s.TenantJobs(ctx, l.q.path, t.name, l.after.name) {
		if fault.NoNode(err) {
			break
		} else if err != nil {
			return fault.PreferContextError(ctx, err)
		}
		e, _ := l.q.names.parse(zkpath.Base(z.Path))
		if z.Stat.Czxid > l.dir.Pzxid && l.isNew(e) {
			break
		}
		if page = append(page, listedEntry{e, storedEntry{Znode: z}}); len(page) == size {
			if !fn(page) {
				return nil
			}
			page = page[:0]
		}
	}
	if len(page) > 0 {
		fn(page)
	}
	return nil
}

// Cancel implements recipes.Tenant.Cancel.
func (t Tenant[T]) Cancel(ctx context.Context) (canceled int, err error) {
	err = t.onSession(ctx, "cancel jobs", func(s *zk.Session) error {
		l, err := t.newListing(ctx, s)
		if err != nil {
			return err
		}
		var failed error
		err = t.pages(ctx, l, maxReadTogether, func(page []listedEntry) bool {
			var n int
			n, failed = t.cancelPage(ctx, s, page)
			canceled += n
			return failed == nil
		})
		if failed != nil {
			return failed
		}
		return err
	})
	return canceled, err
}

// cancelPage cancels jobs in one transaction. If the transaction is rejected,
// for example because a job has just ended or because it exceeds a quota or a
// size limit, cancelPage cancels each job separately.
func (t Tenant[T]) cancelPage(ctx context.Context, s *zk.Session, page []listedEntry) (canceled int, failure error) {
	q, errs := t.q.store(), make([]error, len(page))
	readEach(s, page, func(i int, job listedEntry) { page[i].z, errs[i] = q.loadRest(ctx, s, job.e, job.z.Znode) })
	var ops []zk.Op
	for i, job := range page {
		if errs[i] != nil {
			return 0, errs[i]
		}
		end := outcome{Status: statusCanceled, Attempts: attemptsOf(job.z.Stat)}
		ops = append(ops, job.z.endOps(zk.AnyVersion, end)...)
	}
	switch _, err := s.Txn(ctx, ops...); {
	case err == nil:
		return len(page), nil
	case zk.MaybeApplied(err):
		return 0, err
	}
	together(page, func(i int, job listedEntry) { errs[i] = t.cancelAlone(ctx, s, job.e.seq) })
	for _, err := range errs {
		switch {
		case err == nil:
			canceled++
		case outOfReach(err):
		case failure == nil || zk.MaybeApplied(err):
			failure = err
		}
	}
	return canceled, failure
}

// cancelAlone cancels the tenant's job with the given sequence number, even if
// a retry has renamed the job's entry. It fails with errNoJob if the job has
// ended.
func (t Tenant[T]) cancelAlone(ctx context.Context, s *zk.Session, seq int64) error {
	q := t.q.store()
	for {
		e, read, err := q.dir(s).withSeq(ctx, seq)
		if err != nil {
			return fault.PreferContextError(ctx, err)
		}
		if e.tenant() != layout.EscapeField(t.name) {
			return errNoJob
		}
		z, err := q.loadRest(ctx, s, e, read)
		if err == nil {
			err = z.cancel(zk.AnyVersion, func(ops []zk.Op) error {
				_, err := s.Txn(ctx, ops...)
				return err
			})
		}
		if !cas.IsConflict(err) && !fault.NoNode(err) {
			return err
		}
	}
}

// loadRest is like load, for a caller that has already read the entry's znode.
func (q store) loadRest(ctx context.Context, s *zk.Session, e entry, read zk.Znode) (z storedEntry, err error) {
	if z, err = q.loadFrom(ctx, s, e, read); err == nil {
		z.history, err = q.readHistory(ctx, s, e, z.Stat, 0)
	}
	return z, err
}
