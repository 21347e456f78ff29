// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

// idleLoops lets the idle loops of a Work share one waiter. One of them, the
// poller, waits for a job, and the others are parked. When the poller has its job,
// the next loop takes over at the end of the queue's waiters. So the instances
// get jobs in turn. The zero value is ready for use.
type idleLoops struct {
	commit time.Duration // how long the poller's last write took; only the poller uses it

	mu     sync.Mutex // guards the fields below
	poller bool       // there is one; always true while a loop is parked
	parked []chan wakeCall
}

// wakeCall wakes a parked loop.
type wakeCall struct {
	poller bool   // the loop is the poller now; otherwise it helps with a backlog
	waiter ticket // for the poller, if there is one already
}

// awaitClaim returns t if it is a claim, and otherwise waits for one. t may be no
// ticket. After an error no ticket remains.
func (c *claimer) awaitClaim(
	ctx context.Context, s *zk.Session, q queueStore, t ticket, by consumer,
) (_ ticket, err error) {
	if t.s == nil && by.eager {
		t, _, err = c.ask(ctx, s, q, ticket{}, false, by.kind)
	}
	for err == nil && !t.isClaim() {
		switch call := by.idle.join(t); {
		case call.poller:
			t, err = c.poll(ctx, s, q, call.waiter, by)
		case by.slot.keep():
			t, _, err = c.ask(ctx, s, q, ticket{}, false, by.kind)
		default:
			return ticket{}, errThrottled
		}
		if t.isClaim() && t.waitedSince == 0 { // The job was ready, so there may be more.
			by.idle.wake(wakeCall{})
		}
	}
	return t, err
}

// poll waits for a claim as the poller, and then hands over. t is a waiter or
// no ticket.
func (c *claimer) poll(
	ctx context.Context, s *zk.Session, q queueStore, t ticket, by consumer,
) (_ ticket, err error) {
	var next ticket
	defer func() { by.idle.handOver(next) }()
	for err == nil && !t.isClaim() {
		began := time.Now()
		if t.s != nil {
			s = t.s
			if err := s.AwaitTurn(ctx, t.path); err != nil && !noNode(err) {
				q.abandon(t, by.kind)
				return ticket{}, c.refusal(ctx, err)
			}
		}
		if !by.slot.keep() {
			next = t
			return ticket{}, errThrottled
		}
		// If jobs come more slowly than commits, the next poller would find none.
		// So this write also creates its waiter, which saves one.
		renew := t.s != nil && time.Since(began) >= by.idle.commit && by.idle.anyParked()
		began = time.Now()
		t, next, err = c.ask(ctx, s, q, t, renew, by.kind)
		by.idle.commit = time.Since(began)
	}
	return t, err
}

// join makes an idle loop the poller, or parks it if there is one. A loop
// that is parked needs no waiter, and no context either: when the poller stops, it
// hands over to the next loop, which stops too.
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

// handOver ends the caller's time as the poller.
func (i *idleLoops) handOver(waiter ticket) {
	if !i.wake(wakeCall{poller: true, waiter: waiter}) {
		waiter.drop()
	}
}

// wake passes call to a parked loop. It reports false if there is none.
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
