// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/zk/zk/internal/logging"
)

// workers runs one goroutine for each shard of this member.
type workers struct {
	p       *Partitioner
	own     func(ctx context.Context, item string, h *Held) error
	log     *slog.Logger
	limits  *limitWaiter
	timeout time.Duration // of a session
	wants   map[string]bool
	cancels map[string]context.CancelCauseFunc // of the goroutines
	exits   chan shardExit

	panicked *panicError // the first panic of a worker
}

// shardExit reports how a shard's goroutine ended.
type shardExit struct {
	item string
	err  error
}

// reconcile cancels the workers of unwanted shards and starts the missing ones.
// A shard that is wanted again while its worker is stopping starts after that
// worker's exit.
func (f *workers) reconcile(ctx context.Context) {
	for item, end := range f.cancels {
		if !f.wants[item] {
			end(errMoved)
		}
	}
	for item := range f.wants {
		f.start(ctx, item)
	}
}

// start starts the worker of a shard that is wanted and has none.
func (f *workers) start(ctx context.Context, item string) {
	if f.wants[item] && f.cancels[item] == nil {
		ctx, end := context.WithCancelCause(ctx)
		f.cancels[item] = end
		go f.work(ctx, item)
	}
}

// recordExit forgets a worker that has exited, and returns its error.
func (f *workers) recordExit(gone shardExit) error {
	f.cancels[gone.item](nil)
	delete(f.cancels, gone.item)
	if p, ok := gone.err.(*panicError); ok && p.value != nil {
		f.panicked = cmp.Or(f.panicked, p)
		return nil
	}
	return gone.err
}

// stopAll cancels all workers and waits for them. It returns the first panic
// and their joined errors.
func (f *workers) stopAll() (panicked *panicError, err error) {
	for _, end := range f.cancels {
		end(nil)
	}
	for len(f.cancels) > 0 {
		err = errors.Join(err, f.recordExit(<-f.exits))
	}
	return f.panicked, err
}

// work acquires a shard's lock and runs its function, repeatedly until ctx is
// canceled.
func (f *workers) work(ctx context.Context, item string) {
	runAndReport(func() error { return f.repeat(ctx, item) }, func(err error) {
		if p, ok := err.(*panicError); ok {
			f.log.Error("shard's function panicked", "shard", item, "err", p)
		}
		f.exits <- shardExit{item, err}
	})
}

// healthyRun is how long a shard's function has to run for Retry's backoff to
// start over.
const healthyRun = time.Minute

func (f *workers) repeat(ctx context.Context, item string) error {
	lock := &Lock{Session: f.p.Session, Path: f.p.lockPath(item), Data: f.p.lockData(), Layout: Kazoo}
	for failures := 0; ; {
		h, err := f.acquire(ctx, item, lock)
		switch {
		case err == nil:
			began := time.Now()
			err = f.hold(ctx, item, h)
			if time.Since(began) >= healthyRun {
				failures = 0
			}
		case ctx.Err() != nil:
			return nil
		case sessionOver(err):
			return err
		}
		if err == nil {
			continue
		}
		if f.p.Retry == nil {
			return err
		}
		// All shards may fail at once. This one's lock is released, so a slow log delays only its retry.
		logging.Direct(f.log).Error("shard failed", "shard", item, "attempt", failures+1, "err", err)
		f.p.Retry.Wait(ctx, failures) // if ctx is canceled, acquire says so
		failures++
	}
}

// acquire waits for a shard's lock, also across sessions.
func (f *workers) acquire(ctx context.Context, item string, lock *Lock) (*Held, error) {
	// A holder of an earlier release does not log that it is stuck, so warn here.
	// First wait longer than a crashed holder could keep the lock.
	defer runAfter(ctx, 3*f.timeout, func(ctx context.Context) {
		if o, _, err := f.p.owner(ctx, item); err == nil && o.Item == item && o.Token != 0 {
			f.log.Warn("shard is assigned to this member, but still locked", "shard", item, "holder", o.ID)
		}
	})()
	for broken := 0; ; {
		var h *Held
		err := f.limits.outlast(ctx, func() (err error) {
			h, err = lock.Acquire(ctx)
			return err
		})
		switch {
		case err == nil || ctx.Err() != nil:
			return h, err
		case errors.Is(err, ErrBroken):
			Backoff{}.Wait(ctx, broken) // if ctx is canceled, Acquire says so
			broken++
		case !sessionReplaced(ctx, f.p.Session, err):
			return nil, err
		}
	}
}

// runAfter calls fn on a goroutine once d has passed. stop prevents that, or
// cancels fn's context and waits for it.
func runAfter(ctx context.Context, d time.Duration, fn func(ctx context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	t := time.AfterFunc(d, func() {
		defer close(done)
		fn(ctx)
	})
	return func() {
		cancel()
		if !t.Stop() {
			<-done
		}
	}
}

// hold calls the shard's function under its lock. It returns the function's
// error, unless the shard was lost or has moved, or the error is the context's.
func (f *workers) hold(ctx context.Context, item string, h *Held) error {
	_, err := h.serve(ctx, func(under context.Context) error {
		if under.Err() != nil {
			return nil
		}
		t := f.p.beginOwnership(under, item, h, f.log)
		defer f.p.endOwnership(item, t)
		err := f.call(t.ctx, item, h)
		if err == nil {
			<-t.ctx.Done() // the shard stays ours
		}
		if context.Cause(t.ctx) == errMoved {
			h.logInterruption(err, errMoved)
			return nil
		}
		if t.ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(t.ctx))) {
			return nil
		}
		return err
	})
	return err
}

// call calls the shard's function. With Retry, a panic is an error.
func (f *workers) call(ctx context.Context, item string, h *Held) error {
	if f.p.Retry == nil {
		return f.own(ctx, item, h)
	}
	return isolate(func() error { return f.own(ctx, item, h) })
}
