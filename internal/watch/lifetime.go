// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"

	"github.com/zk/zk/internal/state"
)

// lifetime has the receivers that end with one context. They share one
// context.AfterFunc, because each of those starts a goroutine, and thousands of
// them would queue for the Table's lock ahead of the next write. The Table's
// lock guards it.
type lifetime struct {
	done   <-chan struct{}
	newest *Receiver
	detach func() bool // from the context; nil until that is known
}

// EndWith ends r when ctx is canceled. No goroutine waits for that.
func (t *Table) EndWith(ctx context.Context, r *Receiver) {
	done := ctx.Done()
	if done == nil {
		return
	}
	l := t.join(done, r)
	if l == nil {
		return
	}
	detach := context.AfterFunc(ctx, func() { t.endLifetime(l) }) // not under the lock: ctx may be the program's code
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.detach = detach; l.newest == nil {
		detach()
	}
}

// join adds r to a lifetime, and returns that if it is new.
func (t *Table) join(done <-chan struct{}, r *Receiver) (created *lifetime) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.ended {
		return nil
	}
	l := t.lifetimes[done]
	if l == nil {
		l = &lifetime{done: done}
		t.lifetimes[done], created = l, l
	} else {
		l.newest.newer = r
	}
	r.life, r.older, l.newest = l, l.newest, r
	return created
}

// leaveLocked takes r out of its lifetime, which ends with its last receiver.
func (t *Table) leaveLocked(r *Receiver) {
	l := r.life
	if l == nil {
		return
	}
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
		delete(t.lifetimes, l.done)
		if l.detach != nil {
			l.detach()
		}
	}
}

// endLifetime ends the receivers of l, a few at a time.
func (t *Table) endLifetime(l *lifetime) {
	for more := true; more; {
		t.mu.Lock()
		for n := 0; n < state.Chunk && l.newest != nil; n++ {
			t.endLocked(l.newest, nil)
		}
		more = l.newest != nil
		t.mu.Unlock()
	}
}
