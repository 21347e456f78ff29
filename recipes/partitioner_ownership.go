// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/shard"
)

// These are causes with which a shard's context is canceled.
var (
	errMoved   = errors.New("recipes: the item is another member's now")
	errRestart = errors.New("recipes: the item restarts because the list of items has changed")
)

const (
	// callGrace is how long the save waits for calls of Do that were canceled. It
	// must not wait forever, or one hung request would cost the shard's state.
	callGrace = 2 * time.Second

	// slowHandover is how long a handover may take before its shard is recorded
	// as unserved. A quicker handover is not worth a write.
	slowHandover = time.Second
)

// shardOwnership is one pass through a shard's life cycle: lock, load, serve,
// drain, save, unlock.
type shardOwnership struct {
	table  *shardTable
	item   string
	held   *Held // for the calls of Do
	keeper *shard.Keeper

	end      context.CancelCauseFunc // begins the drain
	draining context.Context         // canceled when the drain begins
	overdue  context.Context         // cancels the calls of Do
	saving   context.Context         // passed to Load and to the shard's function; canceled to begin the save
	unwatch  func()                  // stops warnIfStuck; set before saving is canceled

	calls   int           // the running calls of Do, plus one until the drain begins; guarded by table.mu
	drained chan struct{} // closed when calls reaches zero
}

// begin begins the life cycle of a shard whose lock h is held. The drain begins
// at the latest when ctx is canceled. Call finish before releasing the lock.
func (s *shardTable) begin(ctx context.Context, item string, h *Held) *shardOwnership {
	t := &shardOwnership{table: s, item: item, calls: 1, drained: make(chan struct{})}
	var interrupt, save context.CancelCauseFunc
	t.draining, t.end = context.WithCancelCause(ctx)
	t.saving, save = context.WithCancelCause(context.WithoutCancel(ctx))
	t.overdue, interrupt = context.WithCancelCause(t.saving)
	t.held = &Held{core: h.core, revoked: t.draining.Done()}
	t.keeper = s.in.NewKeeper(h.Token(), func() { t.end(errRestart) })
	go func() {
		select {
		case <-h.Revoked(): // Revoke overwrites the lock's data, where others look up the owner
			t.end(errMoved)
		case <-t.draining.Done():
		}
		cause, timeout := context.Cause(t.draining), h.Session().Timeout()
		t.unwatch = warnIfStuck(s.log, item, timeout)
		t.leave()
		defer time.AfterFunc(timeout, func() { interrupt(cause) }).Stop()
		select {
		case <-t.drained:
		case <-h.Lost():
		case <-time.After(timeout + callGrace):
		}
		save(cause)
	}()
	return t
}

// serve lets Do use the shard.
func (t *shardOwnership) serve() {
	t.table.mu.Lock()
	defer t.table.mu.Unlock()
	t.table.owned[t.item] = t
}

// leave ends a call that the table has admitted.
func (t *shardOwnership) leave() {
	t.table.mu.Lock()
	defer t.table.mu.Unlock()
	if t.calls--; t.calls == 0 {
		close(t.drained)
	}
}

// finish ends the life cycle after the user's functions have returned. It waits
// until no call of Do uses the shard any more.
func (t *shardOwnership) finish() {
	t.end(errMoved)
	<-t.saving.Done()
	t.keeper.Saved() // the gate waits for a hung call only if its key moves
	<-t.drained
	t.unwatch()
	t.table.mu.Lock()
	defer t.table.mu.Unlock()
	delete(t.table.owned, t.item)
}

// advertise records in the lock of a loaded shard whether Do admits requests,
// until ctx is done. The lock's data is all that other processes know about that.
// loading says whether that data still calls the shard unserved.
func (t *shardOwnership) advertise(ctx context.Context, loading bool) {
	write := func(ctx context.Context, unserved bool, version int32) {
		for attempt := 0; ; attempt++ {
			_, err := t.held.Fenced().Set(ctx, t.held.Path(), t.table.in.LockData(unserved), version)
			if err == nil || ctx.Err() != nil || !t.held.Valid() || errors.Is(err, zk.ErrBadVersion) {
				return
			}
			if attempt == 0 && !errors.Is(err, ErrLost) {
				t.table.log.Warn("cannot record whether a shard is served; retrying", "shard", t.item, "err", err)
			}
			call.RetryBackoff.Wait(ctx, attempt) // the error is ignored, because the next Set reports a canceled ctx
		}
	}
	if loading {
		write(t.draining, false, 0) // the version keeps the write from erasing a revocation
	}
	if <-t.draining.Done(); wait.Sleep(ctx, slowHandover) {
		write(ctx, true, zk.AnyVersion)
	}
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
