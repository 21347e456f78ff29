// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// removalGrace is how long a member keeps serving reads after it has been
// removed at its own request. This gives it time to respond to the client that
// asked for the removal.
const removalGrace = time.Second

// Lifecycle tracks the member's goroutines, and records why the member stopped.
//
// Invariant: no goroutine outlives Ensemble.Halt, and only the first failure is
// recorded.
type Lifecycle struct {
	stats  *Counters
	log    *slog.Logger
	onFail func()

	ctx    context.Context
	cancel context.CancelFunc
	booted chan struct{} // closed once raft is running
	work   sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	cause   error      // the error with which the member stopped by itself
	closing bool
	leavers int  // how many calls that remove this member are in progress
	removed bool // the member was removed during such a call, and stops after removalGrace
}

func newLifecycle(stats *Counters) *Lifecycle {
	l := &Lifecycle{stats: stats, booted: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Context returns a context that is canceled when the member stops.
func (l *Lifecycle) Context() context.Context { return l.ctx }

func (l *Lifecycle) done() <-chan struct{} { return l.ctx.Done() }

// Spawn runs fn on a new goroutine that Halt waits for. If the member is
// already stopping, Spawn returns false and does not run fn.
func (l *Lifecycle) Spawn(fn func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return false
	}
	l.work.Go(fn)
	return true
}

// run is like Spawn, but cannot fail. It may only be called from a goroutine
// that Halt already waits for.
func (l *Lifecycle) run(fn func()) { l.work.Go(fn) }

// sleep waits for d. It returns ErrClosed if the member stops first, or the
// context's cause if ctx is canceled first.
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

// booting reports whether the member is still starting, in which case raft may
// not exist yet.
func (l *Lifecycle) booting() bool {
	select {
	case <-l.booted:
		return false
	default:
		return true
	}
}

// finishBoot marks the end of the startup, and returns the failure that
// occurred during the startup, if any. Later failures are reported through
// onFail.
func (l *Lifecycle) finishBoot() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.booted)
	return l.cause
}

// Running returns nil while the member is running. Once the member is stopping,
// it returns the error with which the operation op should fail.
func (l *Lifecycle) Running(op string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return &zkerr.Error{Op: op, Code: state.ErrClosed, Err: l.cause}
	}
	return nil
}

// Failure returns the error with which the member stopped by itself, or nil.
func (l *Lifecycle) Failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cause
}

// fail stops the member with err, but does not exit the process. It is called
// when the member can no longer trust its disk or its state, or no longer
// belongs to the ensemble. If the member asked for its own removal, the stop is
// delayed by removalGrace.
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
		return // Start returns the error
	}
	l.log.Error("member stopped", "err", err)
	l.onFail()
}

// expectRemoval announces a call that removes this member. If the removal takes
// effect before done is called, the member stops only after removalGrace.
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
