// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

// removalGrace is how long a member that has asked for its own removal still
// serves reads, so that it can respond to whichever client made it ask.
const removalGrace = time.Second

// Lifecycle owns the member's goroutines, and knows why it stops.
//
// Invariant: no goroutine outlives Ensemble.Halt, and only the first failure
// counts.
type Lifecycle struct {
	stats  *Counters
	log    *slog.Logger
	onFail func()

	ctx    context.Context
	cancel context.CancelFunc
	booted chan struct{} // closed when raft runs
	work   sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	cause   error      // why the member has stopped by itself
	closing bool
	leavers int  // calls under way that remove this member
	removed bool // it was removed during such a call, and stops after removalGrace
}

func newLifecycle(stats *Counters) *Lifecycle {
	l := &Lifecycle{stats: stats, booted: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Context is canceled when the member stops.
func (l *Lifecycle) Context() context.Context { return l.ctx }

func (l *Lifecycle) done() <-chan struct{} { return l.ctx.Done() }

// Spawn runs fn on a goroutine that Halt waits for. Once the member stops, it
// returns false and does not run fn.
func (l *Lifecycle) Spawn(fn func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return false
	}
	l.work.Go(fn)
	return true
}

// run is Spawn for a caller that Halt already waits for. It cannot fail.
func (l *Lifecycle) run(fn func()) { l.work.Go(fn) }

// sleep waits for d. It returns ErrClosed if the member stops first, and the
// cause if ctx is canceled.
func (l *Lifecycle) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return wait.Cause(ctx)
	case <-l.done():
		return state.ErrClosed
	}
}

// booting reports whether raft is not there yet.
func (l *Lifecycle) booting() bool {
	select {
	case <-l.booted:
		return false
	default:
		return true
	}
}

// finishBoot returns the failure that has happened during the boot, if any. Later
// ones call onFail.
func (l *Lifecycle) finishBoot() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.booted)
	return l.cause
}

// Running returns the error for a call on a member that has stopped, or nil.
func (l *Lifecycle) Running(op string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return &zkerr.Error{Op: op, Code: state.ErrClosed, Err: l.cause}
	}
	return nil
}

// Failure returns why the member has stopped by itself, or nil.
func (l *Lifecycle) Failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cause
}

// fail stops the member, but not its process. Either the member cannot trust its
// disk or its state, or it no longer belongs to the ensemble.
func (l *Lifecycle) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !errors.Is(err, state.ErrNotMember) || l.leavers == 0 && !l.removed:
		l.failLocked(err)
	case !l.removed:
		l.removed = true
		time.AfterFunc(removalGrace, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.failLocked(err)
		})
	}
}

func (l *Lifecycle) failLocked(err error) {
	if l.closing || l.cause != nil {
		return
	}
	l.cause = err
	l.stats.stopped(err)
	if l.booting() {
		return // Start returns it
	}
	l.log.Error("member stopped", "err", err)
	l.onFail()
}

// expectRemoval delays the stop that follows this member's removal, if that
// happens before done is called.
func (l *Lifecycle) expectRemoval() (done func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leavers++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.leavers--
	}
}

// wasRemoved reports whether the member knows that it has left the ensemble.
func (l *Lifecycle) wasRemoved() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.removed || errors.Is(l.cause, state.ErrNotMember)
}

// beginClose makes Running and Spawn fail from now on.
func (l *Lifecycle) beginClose() (cause error, first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first, l.closing = !l.closing, true
	return l.cause, first
}
