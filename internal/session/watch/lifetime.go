// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"sync"

	"github.com/zk/zk/internal/state"
)

// Lifetimes ends receivers when their contexts are canceled.
//
// All receivers with the same context share one context.AfterFunc registration.
// Each registration starts a goroutine on cancellation, so with one per
// receiver, thousands of goroutines could queue for the receivers' lock ahead
// of the next write or event.
type Lifetimes struct {
	end func(*Receiver)

	mu     *sync.Mutex // guards the field below, the lifetimes and the receivers
	byDone map[<-chan struct{}]*lifetime
}

// NewLifetimes returns a Lifetimes for receivers that are guarded by mu. When a
// receiver's context is canceled, end is called with mu held, and must call the
// receiver's Finish method.
func NewLifetimes(mu *sync.Mutex, end func(*Receiver)) *Lifetimes {
	return &Lifetimes{end: end, mu: mu, byDone: map[<-chan struct{}]*lifetime{}}
}

// lifetime is the linked list of the receivers that end when one particular
// context is canceled.
type lifetime struct {
	of     *Lifetimes
	done   <-chan struct{}
	newest *Receiver
	detach func() bool // stops the context.AfterFunc; nil until EndWith has registered it
}

// EndWith arranges for r to end when ctx is canceled. It needs no goroutine
// while it waits.
func (ls *Lifetimes) EndWith(ctx context.Context, r *Receiver) {
	done := ctx.Done()
	if done == nil {
		return
	}
	l := ls.join(done, r)
	if l == nil {
		return
	}
	detach := context.AfterFunc(ctx, l.end) // called without the lock, because ctx may be implemented by user code
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l.detach = detach
	if l.newest == nil {
		detach()
	}
}

// join adds r to the lifetime for the context whose Done channel is done. It
// returns the lifetime if it had to create it, and nil otherwise.
func (ls *Lifetimes) join(done <-chan struct{}, r *Receiver) (created *lifetime) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if r.ended {
		return nil
	}
	l := ls.byDone[done]
	if l == nil {
		l = &lifetime{of: ls, done: done}
		ls.byDone[done], created = l, l
	} else {
		l.newest.newer = r
	}
	r.life, r.older, l.newest = l, l.newest, r
	return created
}

// leaveLocked removes r from l. If r was the last receiver, l is discarded and
// stops watching its context.
func (l *lifetime) leaveLocked(r *Receiver) {
	if r.older != nil {
		r.older.newer = r.newer
	}
	if r.newer != nil {
		r.newer.older = r.older
	} else {
		l.newest = r.older
	}
	r.life, r.older, r.newer = nil, nil, nil
	if l.newest == nil {
		delete(l.of.byDone, l.done)
		if l.detach != nil {
			l.detach()
		}
	}
}

// end ends all receivers of l. It releases the lock after every few receivers,
// so that it does not block events for long.
func (l *lifetime) end() {
	for more := true; more; {
		l.of.mu.Lock()
		for n := 0; n < state.Chunk && l.newest != nil; n++ {
			l.of.end(l.newest)
		}
		more = l.newest != nil
		l.of.mu.Unlock()
	}
}
