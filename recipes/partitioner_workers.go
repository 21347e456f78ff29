// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
)

// workers runs one goroutine for each shard of this member.
type workers struct {
	p       *Partitioner
	own     func(ctx context.Context, item string, h *Held) error
	log     *slog.Logger
	wants   map[string]bool
	cancels map[string]context.CancelCauseFunc // of the goroutines
	exits   chan shardExit

	panicked *panicError // the first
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
		end(errMoved)
	}
	for len(f.cancels) > 0 {
		err = errors.Join(err, f.recordExit(<-f.exits))
	}
	return f.panicked, err
}

// work has a shard's lock, again and again, until ctx is canceled.
func (f *workers) work(ctx context.Context, item string) {
	runAndReport(func() error { return f.repeat(ctx, item) }, func(err error) {
		if p, ok := err.(*panicError); ok {
			f.log.Error("shard's function panicked", "path", f.p.Path, "shard", item, "err", p)
		}
		f.exits <- shardExit{item, err}
	})
}

func (f *workers) repeat(ctx context.Context, item string) error {
	lock := &Lock{Session: f.p.Session, Path: f.p.lockPath(item), Data: f.p.lockData(), Layout: Kazoo}
	for broken := 0; ctx.Err() == nil; {
		h, err := lock.Acquire(ctx)
		switch {
		case err == nil:
			broken = 0
			if err := f.hold(ctx, item, h); err != nil {
				return err
			}
		case errors.Is(err, ErrBroken):
			err = Backoff{}.Wait(ctx, broken)
			broken++
		case sessionReplaced(ctx, f.p.Session, err):
			err = nil
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// hold calls the shard's function under its lock. The error is the function's,
// unless it comes of the end of its context.
func (f *workers) hold(ctx context.Context, item string, h *Held) error {
	_, err := h.serve(ctx, func(under context.Context) error {
		if under.Err() != nil {
			return nil
		}
		t := f.p.beginOwnership(under, item, h)
		defer f.p.endOwnership(item, t)
		err := f.own(t.ctx, item, h)
		if err == nil {
			<-t.ctx.Done() // the shard stays ours
		}
		if t.ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(t.ctx))) {
			return nil
		}
		return err
	})
	return err
}
