// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"
)

// tenure is the time in which a member holds an item's lock. It orders a
// handover: first Do refuses new calls, then the running ones finish, and only
// then is the item's function told to stop.
type tenure struct {
	held    *Held
	ctx     context.Context         // of the item's function, and of calls of Do
	end     context.CancelCauseFunc // begins the handover
	ending  context.Context         // canceled when the handover begins
	stopped chan struct{}           // closed when handOver has returned

	mu     sync.Mutex // guards closed, and additions to calls
	closed bool       // Do is refused
	calls  sync.WaitGroup
}

// beginTenure makes an item available to Do, until ctx ends.
func (p *Partitioner) beginTenure(ctx context.Context, item string, h *Held) *tenure {
	t := &tenure{held: h, stopped: make(chan struct{})}
	t.ending, t.end = context.WithCancelCause(ctx)
	var cancel context.CancelCauseFunc
	t.ctx, cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	context.AfterFunc(t.ending, func() { t.handOver(cancel) })
	if p.Addr != "" {
		go t.obeyRevoke()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.owned == nil {
		p.owned = map[string]*tenure{}
	}
	p.owned[item] = t
	return t
}

// endTenure returns when no call of Do uses the item any more.
func (p *Partitioner) endTenure(item string, t *tenure) {
	t.end(errMoved)
	<-t.stopped
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.owned, item)
}

// obeyRevoke ends the tenure when Revoke has overwritten the owner's address.
func (t *tenure) obeyRevoke() {
	select {
	case <-t.held.Revoked():
		t.end(errMoved)
	case <-t.ending.Done():
	}
}

// handOver waits for the calls of Do, and cancels t.ctx. It cancels it earlier
// if the lock is lost, or if the calls take longer than a session timeout.
func (t *tenure) handOver(cancel context.CancelCauseFunc) {
	defer close(t.stopped)
	stop := func() { cancel(context.Cause(t.ending)) }
	defer stop()
	defer time.AfterFunc(t.held.Session().Timeout(), stop).Stop()
	defer context.AfterFunc(t.held.grant.ctx, stop)()
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.calls.Wait()
}

// enter admits a call of Do, which must then call leave.
func (t *tenure) enter() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || !t.held.Valid() {
		return false
	}
	t.calls.Add(1)
	return true
}

func (t *tenure) leave() { t.calls.Done() }
