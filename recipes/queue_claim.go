// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// choiceMemory is how long a Queue remembers a refused claim or a lost race.
const choiceMemory = time.Minute

// choice is what a Queue knows about who should choose its next job: the
// ensemble (D54), or a race.
type choice struct {
	controlled    atomic.Bool // it has met order keys or a limit, so it never races
	inspected     atomic.Bool // it has looked for stray claims
	refused, lost atomic.Pointer[time.Time]
}

// errRace means that the ensemble has not chosen, so the consumer must race.
var errRace = errors.New("the ensemble does not choose this queue's jobs")

func recently(t *atomic.Pointer[time.Time]) bool {
	at := t.Load()
	return at != nil && time.Since(*at) < choiceMemory
}

func (c *choice) lostRace() { c.lost.Store(new(time.Now())) }

// contended reports whether Take should claim. That takes a second write, which
// pays only if other consumers would fail it.
func (c *choice) contended() bool { return c.controlled.Load() || recently(&c.lost) }

// noteControls returns nil in place of errControlled, and remembers it.
func (c *choice) noteControls(err error) error {
	if !errors.Is(err, errControlled) {
		return err
	}
	c.controlled.Store(true)
	return nil
}

// refusal turns the error of a claim into errRace if a race may do better. It
// needs no new format, no waiter, and so no permission or quota for one.
func (c *choice) refusal(ctx context.Context, err error) error {
	if ctx.Err() != nil || sessionOver(err) || zk.MaybeApplied(err) || c.controlled.Load() {
		return preferContextError(ctx, err)
	}
	if !errors.Is(err, zk.ErrUnimplemented) { // which costs no write, and ends with the upgrade
		c.refused.Store(new(time.Now()))
	}
	return errRace
}

// claimsFirst reports whether a consumer should ask the ensemble for its next job.
// Only a race can skip a bad znode.
func (q *Queue[T]) claimsFirst(ctx context.Context, s *zk.Session) bool {
	c := &q.choice
	if !q.isKazoo() || c.controlled.Load() {
		return q.isKazoo()
	}
	if !c.inspected.Load() {
		seen := 0
		forEachSequential(ctx, s, q.claims(), func(z zk.Znode) bool {
			if isStray(z) {
				q.bad.note(zk.Znode{Path: z.Path})
			}
			seen++
			return seen < maxInspected
		})
		c.inspected.Store(true)
	}
	return !recently(&c.refused) && !q.bad.remain(ctx, s)
}

// maxInspected bounds the search for stray claims, which soon are the oldest.
const maxInspected = 8

// ticket is the znode that zk.OpClaim has created: a claim, or a waiter. The zero
// value is none.
type ticket struct{ contender }

func ticketOf(s *zk.Session, results []zk.Result) ticket {
	r := results[len(results)-1]
	return ticket{contender{s: s, path: r.Path, token: zk.Token(r.Stat.Czxid)}}
}

func (t *ticket) waits() bool { return !strings.HasPrefix(zkpath.Base(t.path), layout.EntryPrefix) }

// claimNext waits for a job that the ensemble chooses. The message is nil if the
// consumer should try again.
func (q *Queue[T]) claimNext(ctx context.Context, s *zk.Session, mode pickMode) (*Message[T], error) {
	t, err := q.ask(ctx, s, ticket{}, mode)
	if err != nil {
		return nil, err
	}
	return q.redeem(ctx, t, mode)
}

// redeem is claimNext for a consumer that has a ticket.
func (q *Queue[T]) redeem(ctx context.Context, t ticket, mode pickMode) (_ *Message[T], err error) {
	for t.waits() {
		if err := t.s.AwaitTurn(ctx, t.path); err != nil && !noNode(err) {
			q.abandon(t, mode)
			return nil, q.choice.refusal(ctx, err)
		}
		if t, err = q.ask(ctx, t.s, t, mode); err != nil {
			return nil, err
		}
	}
	return q.deliver(ctx, t, mode)
}

// ask trades a waiter, or no ticket, for a new one. After an error neither
// remains.
func (q *Queue[T]) ask(ctx context.Context, s *zk.Session, waiter ticket, mode pickMode) (ticket, error) {
	var steps []zk.Op
	if waiter.s != nil {
		steps = waiter.deleteOps()
	}
	writing := ctx
	if mode.inWork() && ctx.Err() == nil { // as in claim
		var cancel context.CancelFunc
		writing, cancel = outlastContext(ctx, cleanupTimeout)
		defer cancel()
	}
	results, err := s.TxnLate(writing, func(results []zk.Result, err error) {
		if err == nil {
			q.discard(ticketOf(s, results))
		}
	}, append(steps, zk.OpClaim(q.Path, labelOf(s)))...)
	switch {
	case err == nil:
		return ticketOf(s, results), nil
	case errors.Is(err, zk.ErrGuard): // another client has deleted the waiter
		return q.ask(ctx, s, ticket{}, mode)
	case waiter.s != nil:
		q.abandon(waiter, mode)
	}
	if ctx.Err() != nil && !sessionOver(err) { // not MaybeApplied, because a late ticket is discarded
		return ticket{}, checkContext(ctx, "receive", q.Path)
	}
	return ticket{}, repeatable(q.choice.refusal(ctx, err))
}

// discard deletes a ticket that no caller gets. Its claim is not an attempt.
func (q *Queue[T]) discard(t ticket) {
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
func (q *Queue[T]) abandon(t ticket, mode pickMode) {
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

// deliver turns a claim into a message. It returns nil if the job or the claim
// is gone.
func (q *Queue[T]) deliver(ctx context.Context, t ticket, mode pickMode) (_ *Message[T], err error) {
	m := &Message[T]{queue: q, chosen: true}
	m.entry, _ = q.names().parse(zkpath.Base(t.path))
	r, err := m.loadAndWatch(ctx, t.contender)
	if err != nil {
		q.abandon(t, mode)
		switch {
		case noNode(err):
			return nil, nil
		case errors.Is(err, zk.ErrSuspended):
			err = awaitActive(ctx, t.s)
		}
		return nil, preferContextError(ctx, err)
	}
	r.begin()
	m.Held, m.deliveries, m.attempts = &Held{grant: r}, int(m.stored.Stat.Cversion/2), attemptsOf(m.stored.Stat)
	if mode == pickAny {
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

// loadAndWatch reads m's entry and watches its claim. A client does both in one
// round trip.
func (m *Message[T]) loadAndWatch(ctx context.Context, claim contender) (r *grant, err error) {
	var loading sync.WaitGroup
	var unread error
	if load := func() { m.stored, unread = m.queue.load(ctx, claim.s, m.entry) }; claim.s.Member() == nil {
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
	if m.queue.choice.controlled.Load() {
		delay = m.postponement()
	}
	ctx, cancel := outlastContext(ctx, cleanupTimeout)
	defer cancel()
	m.nack(ctx, delay, true)
}
