// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/zk/zk"
)

// write performs a round, and returns the jobs that it has claimed. It goes on
// when ctx is done, because a Work that stops must settle its jobs.
func (p *prefetcher[T]) write(ctx context.Context, r *round[T]) []*Message[T] {
	p.eachAlone(r.unwanted, func(a *attempt[T]) error { return a.release(0, true) })
	s, claims := r.session, r.claims
	if claims > 0 && !p.mayClaim(ctx, s) {
		p.rest()
		claims = 0
	}
	finished := slices.DeleteFunc(r.finished, func(m *Message[T]) bool { return !m.Valid() })
	keyed := slices.ContainsFunc(finished, func(m *Message[T]) bool { return m.OrderKey() != "" })
	// A claim cannot choose the next job of a key that its own transaction frees.
	if len(finished) > 0 && (keyed || claims == 0) {
		p.transact(finished[0].Session(), finished, 0)
		finished = nil
	}
	if claims == 0 {
		return nil
	}
	return p.load(s, p.transact(s, finished, claims))
}

// mayClaim reports whether the ensemble chooses this consumer's jobs, and whether
// p would learn of a pause.
func (p *prefetcher[T]) mayClaim(ctx context.Context, s *zk.Session) bool {
	q := p.queue
	if p.watched != s.ID() {
		err := s.WatchFunc(ctx, q.store().limitPath(), zk.WatchNode, func(zk.Event) { p.rest() })
		if err != nil {
			return false
		}
		p.watched = s.ID()
	}
	return q.claimer.prefersClaim(ctx, s, q.store(), &q.scanner.bad, callReceive)
}

// transact acknowledges jobs and asks for others, in one transaction. If that is
// refused, it acknowledges each job alone, so that none suffers for another.
func (p *prefetcher[T]) transact(s *zk.Session, finished []*Message[T], claims int) []ticket {
	store := p.queue.store()
	ops := make([]zk.Op, 0, 4*len(finished)+1+claims)
	for _, m := range finished {
		m.grant.acking.Store(true)
		ops = m.appendFinishOps(ops, m.stored.endOps(zk.AnyVersion, m.succeeded()))
	}
	acks := len(ops)
	if claims > 0 { // a limit counts claims, so a buffer would take the places of running jobs
		ops = append(ops, zk.OpCheckAbsent(store.limitPath()))
		ops = append(ops, slices.Repeat([]zk.Op{zk.OpClaim(store.path, labelOf(s))}, claims)...)
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.Timeout())
	defer cancel()
	results, err := s.TxnLate(ctx, func(results []zk.Result, err error) {
		if err == nil {
			for _, t := range ticketsOf(s, results, claims) {
				store.discard(t)
			}
		}
	}, ops...)
	if err == nil {
		for _, m := range finished {
			m.grant.freeDeleted()
		}
		return ticketsOf(s, results, claims)
	}
	if errors.Is(err, zk.ErrTooLarge) {
		p.shrink(max(len(finished), claims))
	}
	// Pause prefetching after any error, unless just one job was canceled. The loops
	// then meet that error too, and know what to do about it.
	if !failedAt(err, acks) || !isConflict(err) {
		p.rest()
	}
	// After an unknown outcome this is safe too: the claim guards an acknowledgement.
	p.eachAlone(finished, func(a *attempt[T]) error {
		a.m.grant.acking.Store(false)
		return a.remove(a.m.succeeded(), false)
	})
	return nil
}

// eachAlone settles jobs as a loop would, all at the same time, so that their
// writes share log entries.
func (p *prefetcher[T]) eachAlone(jobs []*Message[T], settle func(*attempt[T]) error) {
	var all sync.WaitGroup
	for _, m := range jobs {
		all.Go(func() {
			a := &attempt[T]{worker: p.worker, m: m}
			err := a.conclude(settle(a))
			if err != nil {
				p.log.Warn("job cannot be acknowledged or returned", "job", m.entry.name, "err", err)
			}
		})
	}
	all.Wait()
}

// load turns claims into messages, and deletes the waiters. A client sends the
// reads of all jobs together. They have no timeout, because a job that is given up
// unread must be read after all, to refund its attempt.
func (p *prefetcher[T]) load(s *zk.Session, tickets []ticket) []*Message[T] {
	ctx := s.Context()
	jobs := make([]*Message[T], len(tickets))
	var reads sync.WaitGroup
	var waiters []string
	for i, t := range tickets {
		t.prefetched = true
		read := func() { jobs[i], _ = p.queue.deliver(ctx, t, p.mode) }
		switch {
		case t.waits():
			waiters = append(waiters, t.path)
		case s.Member() == nil:
			reads.Go(read)
		default:
			read()
		}
	}
	if len(waiters) > 0 {
		surplus := ticket{contender: contender{s: s, path: waiters[0], token: tickets[0].token, more: waiters[1:]}}
		p.cleanup.Go(func() { p.queue.store().abandon(surplus, p.mode) })
	}
	reads.Wait()
	return slices.DeleteFunc(jobs, func(m *Message[T]) bool { return m == nil })
}
