// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/throttle"
)

// idleLoops lets all idle worker loops of one call of Work share a single
// waiter, which is the znode that holds a consumer's place in line for the next
// job. One of the loops, called the poller, waits for a job, and the other
// loops are parked.
//
// When the poller gets a job, the next parked loop becomes the poller, with a
// new waiter at the end of the line. As a result, instances take turns to get
// jobs.
//
// The zero value is ready for use.
type idleLoops struct {
	commit time.Duration // how long the poller's last write took; only the poller uses it

	mu     sync.Mutex // guards the fields below
	poller bool       // whether there is a poller; always true while a loop is parked
	parked []chan wakeCall
}

// wakeCall is the message that wakes a parked worker loop.
type wakeCall struct {
	poller bool   // whether the loop becomes the poller; if not, it is woken to help with a backlog
	waiter ticket // an existing waiter for the new poller to take over, if any
}

// awaitClaim waits until the consumer has claimed a job, and returns the claim.
// t is the ticket that the consumer already has: a claim, which is returned
// immediately, a waiter, or the zero ticket. If awaitClaim fails, it leaves
// neither a claim nor a waiter behind.
func (c *claimer) awaitClaim(
	ctx context.Context, s *zk.Session, q store, t ticket, by consumer,
) (_ ticket, err error) {
	if t.Session == nil && by.eager {
		t, _, err = c.ask(ctx, s, q, ticket{}, false, by.kind)
	}
	for err == nil && !t.isClaim() {
		switch call := by.idle.join(t); {
		case call.poller:
			t, err = c.poll(ctx, s, q, call.waiter, by)
		case by.slot.Keep():
			t, _, err = c.ask(ctx, s, q, ticket{}, false, by.kind)
		default:
			return ticket{}, throttle.ErrThrottled
		}
		// The job was ready without any waiting, so there may be a backlog.
		// Wake another worker loop to help with it.
		if t.isClaim() && t.waitedSince == 0 {
			by.idle.wake(wakeCall{})
		}
	}
	return t, err
}

// poll waits for the next job and claims it. Of all idle worker loops, only one
// calls poll at a time. That loop is called the poller, and the others are
// parked. When poll returns, the next parked loop becomes the poller. t is the
// calling loop's waiter znode, or the zero ticket if it has none.
func (c *claimer) poll(
	ctx context.Context, s *zk.Session, q store, t ticket, by consumer,
) (_ ticket, err error) {
	var next ticket
	defer func() { by.idle.handOver(next) }()
	for err == nil && !t.isClaim() {
		began := time.Now()
		if t.Session != nil {
			s = t.Session
			if err := s.AwaitTurn(ctx, t.Path); err != nil && !fault.NoNode(err) {
				q.abandon(t, by.kind)
				return ticket{}, c.refusal(ctx, err)
			}
		}
		if !by.slot.Keep() {
			next = t
			return ticket{}, throttle.ErrThrottled
		}
		// Decide whether to create a waiter znode for the worker loop that
		// polls next. If jobs arrive more slowly than writes commit, that loop
		// would find no job, and would have to create its waiter in a separate
		// write. Creating the waiter in the transaction that claims this loop's
		// job makes the separate write unnecessary.
		renew := t.Session != nil && time.Since(began) >= by.idle.commit && by.idle.anyParked()
		began = time.Now()
		t, next, err = c.ask(ctx, s, q, t, renew, by.kind)
		by.idle.commit = time.Since(began)
	}
	return t, err
}

// join is called by a worker loop that has become idle. If no other loop is
// waiting for the next job, the caller takes on that role, which is called the
// poller. Otherwise join parks the caller until it is woken. It also deletes
// the caller's waiter znode in that case, because a parked loop does not need
// one.
//
// A parked loop does not need a context either. When Work stops, the poller
// stops and passes its role to the next loop, which then stops too.
func (i *idleLoops) join(waiter ticket) wakeCall {
	call := make(chan wakeCall, 1)
	i.mu.Lock()
	if i.poller {
		i.parked = append(i.parked, call)
	} else {
		i.poller = true
		call <- wakeCall{poller: true, waiter: waiter}
		waiter = ticket{}
	}
	i.mu.Unlock()
	waiter.drop()
	return <-call
}

// handOver passes the role of poller, along with waiter, from the caller to the
// next parked loop. If no loop is parked, it deletes the waiter.
func (i *idleLoops) handOver(waiter ticket) {
	if !i.wake(wakeCall{poller: true, waiter: waiter}) {
		waiter.drop()
	}
}

// wake sends call to the loop that has been parked the longest. It returns
// false if no loop is parked.
func (i *idleLoops) wake(call wakeCall) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.parked) == 0 {
		i.poller = i.poller && !call.poller
		return false
	}
	i.parked[0] <- call
	i.parked = i.parked[1:]
	return true
}

func (i *idleLoops) anyParked() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return len(i.parked) > 0
}

func (i *idleLoops) hasPoller() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.poller
}
