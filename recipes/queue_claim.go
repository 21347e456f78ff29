// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// ticket is the znode that zk.OpClaim has created: a claim, or a waiter. The zero
// value is none.
type ticket struct{ contender }

func ticketOf(s *zk.Session, results []zk.Result) ticket {
	r := results[len(results)-1]
	return ticket{contender{s: s, path: r.Path, token: zk.Token(r.Stat.Czxid)}}
}

// ticketsOf returns the tickets of a transaction that ends with n claims.
func ticketsOf(s *zk.Session, results []zk.Result, n int) []ticket {
	tickets := make([]ticket, n)
	for i := range tickets {
		tickets[i] = ticketOf(s, results[:len(results)-n+i+1])
	}
	return tickets
}

func (t *ticket) waits() bool { return !strings.HasPrefix(zkpath.Base(t.path), layout.EntryPrefix) }

// discard deletes a ticket that no caller gets. Its claim is not an attempt.
func (q queueStore) discard(t ticket) {
	var refund []zk.Op
	if !t.waits() {
		if z, err := peek(context.Background(), t.s, zkpath.Join(q.entries(), zkpath.Base(t.path))); err == nil {
			refund = storedEntry{Znode: z}.refundOps()
		}
	}
	t.removeDetached(refund...)
}

// abandon is discard for a consumer that stops. Work waits for it a little,
// because its process may be about to exit.
func (q queueStore) abandon(t ticket, mode pickMode) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		q.discard(t)
	}()
	if mode.inWork() {
		select {
		case <-done:
		case <-time.After(cleanupTimeout):
		}
	}
}

// claimNext waits for a job that the ensemble chooses. The message is nil if the
// consumer should try again.
func (q *Queue[T]) claimNext(ctx context.Context, s *zk.Session, mode pickMode) (*Message[T], error) {
	t, err := q.claimer.ask(ctx, s, q.store(), ticket{}, mode)
	if err != nil {
		return nil, err
	}
	return q.redeem(ctx, t, mode)
}

// redeem is claimNext for a consumer that has a ticket.
func (q *Queue[T]) redeem(ctx context.Context, t ticket, mode pickMode) (*Message[T], error) {
	ready := !t.waits()
	t, err := q.claimer.awaitClaim(ctx, q.store(), t, mode)
	if err != nil {
		return nil, err
	}
	m, err := q.deliver(ctx, t, mode)
	if m != nil {
		m.fromBacklog = ready
	}
	return m, err
}

// deliver turns a claim into a message. It returns nil if the job or the claim
// is gone.
func (q *Queue[T]) deliver(ctx context.Context, t ticket, mode pickMode) (_ *Message[T], err error) {
	m := &Message[T]{queue: q, chosen: true}
	m.entry, _ = q.names().parse(zkpath.Base(t.path))
	r, err := m.loadAndWatch(ctx, t.contender)
	if err != nil {
		q.store().abandon(t, mode)
		switch {
		case noNode(err):
			return nil, nil
		case errors.Is(err, zk.ErrSuspended):
			err = awaitActive(ctx, t.s)
		}
		return nil, preferContextError(ctx, err)
	}
	m.hold(r)
	m.undecoded = mode == pickAny || mode == pickForWork && !q.claimer.mayRace() // Work may pass it on
	if m.undecoded {
		return m, nil
	}
	decoded := false
	defer func() { // also after a panic of the codec
		if !decoded {
			m.returnUndecodable(ctx)
		}
	}()
	if m.Value, _, err = q.decodeFirst(m.stored, mode); noNode(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	decoded = true
	return m, nil
}

// hold begins the claim of a message whose entry has been read.
func (m *Message[T]) hold(r *grant) {
	r.begin()
	m.Held, m.deliveries, m.attempts = &Held{grant: r}, int(m.stored.Stat.Cversion/2), attemptsOf(m.stored.Stat)
}

// loadAndWatch reads m's entry and watches its claim. A client does both in one
// round trip.
func (m *Message[T]) loadAndWatch(ctx context.Context, claim contender) (r *grant, err error) {
	var loading sync.WaitGroup
	var unread error
	load := func() { m.stored, unread = m.queue.store().load(ctx, claim.s, m.entry) }
	if claim.s.Member() == nil {
		loading.Go(load)
	} else {
		load()
	}
	r, err = watchContender(ctx, claim)
	loading.Wait()
	if err == nil && unread != nil {
		r.free()
		return nil, unread
	}
	return r, err
}

// returnUndecodable releases a job that cannot be decoded. It keeps its place if
// this Queue can skip it.
func (m *Message[T]) returnUndecodable(ctx context.Context) {
	var delay time.Duration
	if !m.queue.claimer.mayRace() {
		delay = m.postponement()
	}
	ctx, cancel := outlastContext(ctx, cleanupTimeout)
	defer cancel()
	m.nack(ctx, delay, true)
}
