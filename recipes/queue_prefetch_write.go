// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkpath"
)

// write performs a round, and returns the jobs that it has claimed. It goes on
// when ctx is done, because a Work that stops must settle its jobs.
func (p *prefetcher[T]) write(ctx context.Context, r *round[T]) []*Message[T] {
	p.eachAlone(r.unwanted, func(a *attempt[T]) error { return a.release(0, true) })
	finished, acks := make([]*Message[T], 0, len(r.finished)), make([]zk.Op, 0, 4*len(r.finished)+2)
	for _, job := range r.finished {
		if job.grant.ctx.Err() == nil {
			job.grant.acking.Store(true)
			finished, acks = append(finished, job.Message), append(acks, job.ack...)
			r.session = job.Session()
		}
	}
	if r.jobs > 0 && !p.watchLimit(ctx, r.session) {
		p.coolDown()
		r.jobs = 0
	}
	if r.jobs+len(acks) == 0 {
		return nil
	}
	run, err := p.transact(r, acks)
	if err == nil {
		for _, m := range finished {
			m.grant.freeDeleted()
		}
		return p.load(r.session, run)
	}
	if errors.Is(err, zk.ErrTooLarge) {
		p.roundOps = max(len(acks)/2, 1)
	}
	// Pause prefetching after any error, unless just one job was canceled. The loops
	// then meet that error too, and know what to do about it.
	if !failedAt(err, len(acks)) || !isConflict(err) {
		p.coolDown()
	}
	// Each job is now acknowledged alone, so that one job's failure does not
	// affect the others. That is safe even after an unknown outcome, because an
	// acknowledgement fails once its claim is gone.
	p.eachAlone(finished, func(a *attempt[T]) error {
		a.m.grant.acking.Store(false)
		return a.remove(a.m.succeeded(), false)
	})
	return nil
}

// watchLimit reports whether p will learn of a pause or a new limit.
func (p *prefetcher[T]) watchLimit(ctx context.Context, s *zk.Session) bool {
	if p.watched != s.ID() {
		if s.WatchFunc(ctx, p.queue.store().limitPath(), zk.WatchNode, func(zk.Event) { p.coolDown() }) != nil {
			return false
		}
		p.watched = s.ID()
	}
	return true
}

// transact applies acks and claims the run of a round, in one transaction.
func (p *prefetcher[T]) transact(r *round[T], acks []zk.Op) ([]ticket, error) {
	s, store := r.session, p.queue.store()
	ctx, cancel := finishContext(p.working, s, s.Timeout())
	defer cancel()
	if r.jobs == 0 {
		_, err := s.Txn(ctx, acks...)
		return nil, err
	}
	// A limit counts claims, so a buffer would take the places of running jobs.
	ops := append(acks, zk.OpCheckAbsent(store.limitPath()), zk.OpClaimRun(store.path, labelOf(s), r.jobs, r.bytes))
	results, err := s.TxnLate(ctx, func(results []zk.Result, err error) {
		if err == nil {
			together(store.runOf(s, results), func(_ int, t ticket) { store.discard(t) })
		}
	}, ops...)
	if err != nil {
		return nil, err
	}
	return store.runOf(s, results), nil
}

// eachAlone settles jobs as a loop would.
func (p *prefetcher[T]) eachAlone(jobs []*Message[T], settle func(*attempt[T]) error) {
	together(jobs, func(_ int, m *Message[T]) {
		a := &attempt[T]{worker: p.worker, m: m}
		if err := a.conclude(settle(a)); err != nil {
			a.note(slog.LevelWarn, "job cannot be acknowledged or returned", m.logArgs("err", err))
		}
		a.logNotes(a.queuedLog()) // All workers wait for the prefetcher.
	})
}

// load turns claims into messages. The reads have no timeout. Refunding a job's
// attempt needs its entry too, so giving up would save nothing.
func (p *prefetcher[T]) load(s *zk.Session, run []ticket) []*Message[T] {
	ctx, store, jobs := s.Context(), p.queue.store(), make([]*Message[T], len(run))
	deliver := func(i int) {
		var err error
		if jobs[i], err = p.queue.deliver(ctx, run[i], p.kind); err != nil {
			p.coolDown()
		}
	}
	var reading sync.WaitGroup // so that a client's requests share round trips
	for i := 0; i < len(run); i++ {
		switch first := i; {
		case s.Member() != nil:
			deliver(i)
		case p.smallJobs && store.beginsPage(run[i:]):
			i += pageSize - 1
			reading.Go(func() {
				store.readPage(ctx, run[first:first+pageSize])
				for j := first; j < first+pageSize; j++ {
					if run[j].read != nil {
						deliver(j)
					} else {
						reading.Go(func() { deliver(j) })
					}
				}
			})
		default:
			reading.Go(func() { deliver(first) })
		}
	}
	reading.Wait()
	return slices.DeleteFunc(jobs, func(m *Message[T]) bool { return m == nil })
}

const (
	// pageSize is how many znodes the first request of zk.Session.SequentialAfter reads.
	pageSize = 8

	// maxSmallJob is the mean size up to which pages pay. One of large jobs takes several round trips.
	maxSmallJob = 1 << 10
)

// beginsPage reports whether run begins with a page of jobs that have consecutive
// numbers, and need no read but that of their entries.
func (q queueStore) beginsPage(run []ticket) bool {
	if len(run) < pageSize {
		return false
	}
	first, _ := zk.Sequence(run[0].path)
	for i, t := range run[:pageSize] {
		if e, _ := q.names.parse(zkpath.Base(t.path)); e.id != "" || e.due != 0 || e.seq != first+int64(i) {
			return false
		}
	}
	return true
}

// readPage reads the entries of a page into its tickets, with one request. It stops at the
// first that is missing, and at an error: deliver reads the rest, and reports what is wrong.
func (q queueStore) readPage(ctx context.Context, page []ticket) {
	s, first := page[0].s, page[0].path
	number := first[strings.LastIndexByte(first, '-')+1:] // as a name, it sorts just before its entry
	for z, err := range s.SequentialAfter(ctx, q.entries(), number) {
		e, _ := q.names.parse(zkpath.Base(page[0].path))
		if err != nil || zkpath.Base(z.Path) != e.name {
			return
		}
		if stored, err := q.loadFrom(ctx, s, e, z); err == nil {
			page[0].read = &stored
		}
		if page = page[1:]; len(page) == 0 {
			return
		}
	}
}

// readEach calls read for all items: together on a client, and one by one on a
// member, whose reads are local.
func readEach[E any](s *zk.Session, items []E, read func(i int, item E)) {
	if s.Member() == nil {
		together(items, read)
		return
	}
	for i, item := range items {
		read(i, item)
	}
}

// together calls fn for all items at the same time, so that their requests share
// round trips and log entries.
func together[E any](items []E, fn func(i int, item E)) {
	var all sync.WaitGroup
	for i, item := range items {
		all.Go(func() { fn(i, item) })
	}
	all.Wait()
}
