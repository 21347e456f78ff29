// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"sync"

	"github.com/zk/zk/internal/state"
)

// Lifetimes ends receivers with their contexts. Those of one context share one
// context.AfterFunc, because each of those starts a goroutine, and thousands of
// them would queue for the receivers' lock ahead of the next write or event.
type Lifetimes struct {
	end func(*Receiver)

	mu     *sync.Mutex // guards the field below, the lifetimes and the receivers
	byDone map[<-chan struct{}]*lifetime
}

// NewLifetimes returns the Lifetimes of the receivers that mu guards. end is
// called with mu held, and must finish the receiver.
func NewLifetimes(mu *sync.Mutex, end func(*Receiver)) *Lifetimes {
	return &Lifetimes{end: end, mu: mu, byDone: map[<-chan struct{}]*lifetime{}}
}

// lifetime has the receivers that end with one context.
type lifetime struct {
	of     *Lifetimes
	done   <-chan struct{}
	newest *Receiver
	detach func() bool // from the context; nil until that is known
}

// EndWith ends r when ctx is canceled. No goroutine waits for that.
func (ls *Lifetimes) EndWith(ctx context.Context, r *Receiver) {
	done := ctx.Done()
	if done == nil {
		return
	}
	l := ls.join(done, r)
	if l == nil {
		return
	}
	detach := context.AfterFunc(ctx, l.end) // not under the lock: ctx may be the program's code
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l.detach = detach
	if l.newest == nil {
		detach()
	}
}

// join adds r to a lifetime, and returns that if it is new.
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

// leaveLocked takes r out of l, which ends with its last receiver.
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

// end ends the receivers of l, a few at a time.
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
