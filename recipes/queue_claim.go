// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// ticket is the znode that a consumer gets when it asks for a job. It is a
// claim if a job was free, and otherwise a waiter, which holds the consumer's
// place among the idle ones. The zero value is no ticket.
type ticket struct {
	contender
	origin      claimOrigin
	read        *storedEntry // what a race has read before its claim, or a prefetcher after it
	waitedSince zk.Token     // that of the waiter which the claim has replaced; 0 if the job was ready
}

// claimOrigin says how a consumer has got its claim.
type claimOrigin uint8

const (
	originClaimed    claimOrigin = iota // The ensemble chose the job.
	originPrefetched                    // It chose a run of jobs, which share a token (zk.OpClaimRun).
	originRaced                         // The consumer chose the job, and won the race for it.
)

func ticketOf(s *zk.Session, results []zk.Result) ticket {
	r := results[len(results)-1]
	return ticket{contender: contender{s: s, path: r.Path, token: zk.Token(r.Stat.Czxid)}}
}

// runOf returns the claims of a transaction that ends with zk.OpClaimRun.
func (q queueStore) runOf(s *zk.Session, results []zk.Result) []ticket {
	t, dir := ticketOf(s, results), q.claims()
	t.origin = originPrefetched
	names := strings.Split(t.path[len(dir):], "/")[1:]
	run := make([]ticket, len(names))
	for i, name := range names {
		run[i] = t
		run[i].path = zkpath.Join(dir, name)
	}
	return run
}

func (t *ticket) isClaim() bool {
	return t.s != nil && !strings.HasPrefix(zkpath.Base(t.path), layout.WaiterPrefix)
}

// drop deletes a waiter in the background. t may be no ticket.
func (t *ticket) drop() {
	if waiter := t.contender; waiter.s != nil { // It is a copy, because the caller may reuse t.
		waiter.removeAsync()
	}
}

// claims reports whether an entry with the ticket's name is the one that it has
// claimed. That may have been canceled, and a later job may have got its name.
func (t *ticket) claims(entry zk.Stat) bool {
	return entry.Czxid != 0 && zk.Token(entry.Czxid) < t.token
}

// discard deletes a ticket that no caller gets. If it is a claim, the job's
// attempt is refunded, because nobody has run the job.
func (q queueStore) discard(t ticket) {
	var refund []zk.Op
	if t.isClaim() {
		z, err := peek(context.Background(), t.s, zkpath.Join(q.entries(), zkpath.Base(t.path)))
		if err == nil && t.claims(z.Stat) {
			refund = storedEntry{Znode: z}.refundOps()
		}
	}
	t.removeDetached(refund...)
}

// abandon is discard for a consumer that stops. Work waits for it a little,
// because its process may be about to exit. It does not wait for a prefetched
// claim, which would hold up the rest of the run.
func (q queueStore) abandon(t ticket, kind consumerKind) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		q.discard(t)
	}()
	if kind.inWork() && t.origin != originPrefetched {
		select {
		case <-done:
		case <-time.After(cleanupTimeout):
		}
	}
}

// claimNext waits for a job that the ensemble chooses. t is the consumer's ticket,
// if it has one already. The message is nil if the consumer should try again.
func (q *Queue[T]) claimNext(ctx context.Context, s *zk.Session, t ticket, by consumer) (*Message[T], error) {
	t, err := q.claimer.awaitClaim(ctx, s, q.store(), t, by)
	if err != nil {
		return nil, err
	}
	m, err := q.deliver(ctx, t, by.kind)
	if m == nil || by.kind.inWork() { // Work decodes the job itself, so that it can pass it on.
		return m, err
	}
	defer func() { // This also runs after a panic of the codec.
		if !m.decoded {
			m.returnUndecodable(ctx)
		}
	}()
	if m.Value, _, err = q.decodeFirst(m.stored, by.kind); noNode(err) {
		return nil, nil
	} else if err != nil {
		m.failure = errorText(err)
		return nil, err
	}
	m.decoded = true
	return m, nil
}

// deliver turns a claim into a message that is not yet decoded. If it returns nil,
// it has given up the claim. That is no error if the job or the claim was gone.
// For a prefetched claim, ctx is the session's lease.
func (q *Queue[T]) deliver(ctx context.Context, t ticket, kind consumerKind) (*Message[T], error) {
	m := &Message[T]{queue: q, origin: t.origin}
	m.entry, _ = q.names().parse(zkpath.Base(t.path))
	r, err := m.loadAndWatch(ctx, t)
	if err != nil {
		if r != nil {
			r.free()
		}
		q.store().abandon(t, kind)
		switch {
		case noNode(err):
			return nil, nil
		case errors.Is(err, zk.ErrSuspended):
			err = awaitActive(ctx, t.s)
		}
		return nil, preferContextError(ctx, err)
	}
	r.begin()
	m.Held, m.deliveries, m.attempts = &Held{grant: r}, deliveriesOf(m.stored.Stat), attemptsOf(m.stored.Stat)
	// A job that is older than the waiter has waited too, as under a limit. But it
	// may only have waited for its due time, or for the previous job of its key.
	key, _ := m.entry.keyAndID()
	waited := zk.Token(m.stored.Stat.Czxid) < t.waitedSince && m.entry.due == 0 && key == ""
	m.fromBacklog = m.origin != originRaced && (t.waitedSince == 0 || waited)
	return m, nil
}

// loadAndWatch reads m's entry and watches its claim, with as few round trips as
// a client can. It may return a grant together with an error.
func (m *Message[T]) loadAndWatch(ctx context.Context, t ticket) (r *grant, err error) {
	if t.origin == originPrefetched {
		r, m.lose = unwatchedGrant(ctx, t.contender)
		if err = m.load(ctx, t); err == nil && m.cancelable() {
			m.exists, _, err = m.watchEntry(r.ctx, t.s)
		}
		return r, cmp.Or(err, context.Cause(r.ctx))
	}
	var loading sync.WaitGroup
	var unread error
	load := func() { unread = m.load(ctx, t) }
	if t.s.Member() == nil {
		loading.Go(load)
	} else {
		load()
	}
	r, err = watchContender(ctx, t.contender)
	loading.Wait()
	return r, cmp.Or(err, unread)
}

// unwatchedGrant returns the grant of a prefetched claim, and a function that ends
// it. Most such claims are soon deleted, so only watchClaim sets their watch.
func unwatchedGrant(lease context.Context, c contender) (*grant, context.CancelCauseFunc) {
	r := &grant{contender: c, fence: c.token, lease: lease, gone: make(chan struct{}), refs: 1}
	ctx, end := context.WithCancelCause(lease)
	r.ctx, r.free = ctx, func() { end(nil) }
	return r, end
}

// watchClaim lets a prefetched message end when its claim is deleted.
func (m *Message[T]) watchClaim() {
	r := m.grant
	held, _, err := r.s.ContextWhile(r.ctx, r.path, r.token) // The watch ends with r.ctx.
	if err != nil {
		m.lose(err)
		return
	}
	context.AfterFunc(held, func() { m.lose(context.Cause(held)) })
}

// load reads m's entry as its claim has left it.
func (m *Message[T]) load(ctx context.Context, t ticket) (err error) {
	switch {
	case t.origin == originRaced:
		m.stored = *t.read
		m.stored.Stat, _, err = t.s.Exists(ctx, m.stored.Path)
	case t.read != nil:
		m.stored = *t.read
	default:
		if m.stored, err = m.queue.store().loadWithoutHistory(ctx, t.s, m.entry); err == nil {
			m.stored.history, err = m.queue.store().readHistory(ctx, t.s, m.entry, m.stored.Stat, 1)
		}
	}
	if err == nil && !t.claims(m.stored.Stat) {
		return noJob("receive", m.stored.Path)
	}
	if err != nil || m.stored.failure == "" {
		return err
	}
	m.deadLetter, err = m.queue.store().readFailure(ctx, t.s, m.entry, m.stored)
	if noAuth(err) { // the job matters more than its record
		return nil
	}
	return err
}

// returnUndecodable releases a job that cannot be decoded. It keeps its place if
// this Queue can skip it.
func (m *Message[T]) returnUndecodable(ctx context.Context) {
	var delay time.Duration
	if !m.queue.claimer.mayRace() {
		delay, _ = m.postpone()
	}
	ctx, cancel := outlastContext(ctx, cleanupTimeout)
	defer cancel()
	m.nack(ctx, delay, true)
}
