// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// shardOwnership represents one period during which this instance holds a
// shard's lock. It enforces the order of a handover to the next owner: first
// Partitioner.Do rejects new calls, then the running calls finish, and only
// then is the context of the shard's function (the one passed to Run) canceled.
type shardOwnership struct {
	held    *Held
	ctx     context.Context         // passed to the shard's function; also cancels calls of Do
	end     context.CancelCauseFunc // begins the handover
	ending  context.Context         // canceled when the handover begins
	stopped chan struct{}           // closed when handOver has returned
	unwatch func()                  // stops warnIfStuck; set before stopped is closed

	mu     sync.Mutex // guards closed, and additions to calls
	closed bool       // new calls of Do are rejected
	calls  sync.WaitGroup
}

// beginOwnership begins a period of ownership. The shard's handover begins when
// ctx is canceled.
func beginOwnership(ctx context.Context, item string, h *Held, log *slog.Logger) *shardOwnership {
	t := &shardOwnership{held: h, stopped: make(chan struct{})}
	t.ending, t.end = context.WithCancelCause(ctx)
	var cancel context.CancelCauseFunc
	t.ctx, cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	context.AfterFunc(t.ending, func() {
		t.unwatch = warnIfStuck(log, item, h.Session().Timeout())
		t.handOver(cancel)
	})
	go t.obeyRevoke()
	return t
}

// addOwnership makes Do accept calls for a shard.
func (p *Partitioner) addOwnership(item string, t *shardOwnership) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.owned == nil {
		p.owned = map[string]*shardOwnership{}
	}
	p.owned[item] = t
}

// drain begins the shard's handover if it has not begun yet, and waits until no
// call of Do uses the shard any more.
func (t *shardOwnership) drain() {
	t.end(errMoved)
	<-t.stopped
}

// endOwnership drains the shard, and removes it from p.owned.
func (p *Partitioner) endOwnership(item string, t *shardOwnership) {
	t.drain()
	t.unwatch()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.owned, item)
}

// warnIfStuck logs a warning if a shard's handover takes longer than limit.
// Call the returned function when the handover is over. If there was a warning,
// that function logs that the handover has ended.
//
// A stuck handover can only be logged, not forced, because the shard's lock
// must not be released while the user's code for the shard is running.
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

// obeyRevoke gives up the shard if its lock is revoked, because Revoke
// overwrites the lock's data, where other instances look up who the owner
// is.
func (t *shardOwnership) obeyRevoke() {
	select {
	case <-t.held.Revoked():
		t.end(errMoved)
	case <-t.ending.Done():
	}
}

// handOver rejects new calls of Do, waits for the running calls, and then
// cancels t.ctx to stop the shard's function. It cancels t.ctx earlier if the
// lock is lost, or if the calls take longer than a session timeout.
func (t *shardOwnership) handOver(cancel context.CancelCauseFunc) {
	defer close(t.stopped)
	stop := func() { cancel(context.Cause(t.ending)) }
	defer stop()
	defer time.AfterFunc(t.held.Session().Timeout(), stop).Stop()
	defer context.AfterFunc(t.held.core.Grant.Context(), stop)()
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.calls.Wait()
}

// enter reports whether a call of Do may use the shard. If it returns true, the
// caller must call leave when it is done.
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
