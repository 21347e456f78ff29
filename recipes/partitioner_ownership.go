// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// shardOwnership is the time in which a member holds a shard's lock. It orders
// a handover: first Do refuses new calls, then the running ones finish, and
// only then is the shard's function told to stop.
type shardOwnership struct {
	held    *Held
	ctx     context.Context         // of the shard's function, and of calls of Do
	end     context.CancelCauseFunc // begins the handover
	ending  context.Context         // canceled when the handover begins
	stopped chan struct{}           // closed when handOver has returned
	unwatch func()                  // ends the watch for a stuck handover; set before stopped is closed

	mu     sync.Mutex // guards closed, and additions to calls
	closed bool       // Do is refused
	calls  sync.WaitGroup
}

// beginOwnership makes a shard available to Do, until ctx is canceled.
func (p *Partitioner) beginOwnership(ctx context.Context, item string, h *Held, log *slog.Logger) *shardOwnership {
	t := &shardOwnership{held: h, stopped: make(chan struct{})}
	t.ending, t.end = context.WithCancelCause(ctx)
	var cancel context.CancelCauseFunc
	t.ctx, cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	context.AfterFunc(t.ending, func() {
		t.unwatch = warnIfStuck(log, item, h.Session().Timeout())
		t.handOver(cancel)
	})
	if p.Addr != "" {
		go t.obeyRevoke()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.owned == nil {
		p.owned = map[string]*shardOwnership{}
	}
	p.owned[item] = t
	return t
}

// endOwnership returns when no call of Do uses the shard any more.
func (p *Partitioner) endOwnership(item string, t *shardOwnership) {
	t.end(errMoved)
	<-t.stopped
	t.unwatch()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.owned, item)
}

// warnIfStuck logs a handover that takes longer than limit, and then its end.
// Nothing more can be done: the lock must stay while the shard's code runs.
func warnIfStuck(log *slog.Logger, item string, limit time.Duration) (ended func()) {
	began, warned := time.Now(), false
	stop := runAfter(context.Background(), limit, func(context.Context) {
		warned = true
		log.Warn("shard's handover is stuck: its function or a call of Do has not returned", "shard", item)
	})
	return func() {
		stop()
		if warned {
			log.Info("shard's handover has ended", "shard", item, "took", time.Since(began))
		}
	}
}

// obeyRevoke ends the ownership when Revoke has overwritten the owner's
// address.
func (t *shardOwnership) obeyRevoke() {
	select {
	case <-t.held.Revoked():
		t.end(errMoved)
	case <-t.ending.Done():
	}
}

// handOver waits for the calls of Do, and cancels t.ctx. It cancels it earlier
// if the lock is lost, or if the calls take longer than a session timeout.
func (t *shardOwnership) handOver(cancel context.CancelCauseFunc) {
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
func (t *shardOwnership) enter() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || !t.held.Valid() {
		return false
	}
	t.calls.Add(1)
	return true
}

func (t *shardOwnership) leave() { t.calls.Done() }
