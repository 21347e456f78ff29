// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/platform/load"
)

const (
	slowWrite = time.Second // a write that takes this long causes a warning
	warnEvery = 10 * time.Second
)

// writeLock serializes the writes to the underlying log and stable store, and
// measures how long they take.
//
// Invariant: no write starts after the store has failed.
type writeLock struct {
	dead    <-chan struct{} // closed when the store has failed, so that failure returns an error
	failure func() error
	wrote   func(time.Duration)
	logger  *slog.Logger
	load    atomic.Pointer[load.Meter] // see Store.AllowFor

	opened time.Time
	began  atomic.Int64 // when the running write began, in nanoseconds since opened, plus 1; 0 if none runs

	token  chan struct{} // capacity 1; a writer holds the lock while its value is in the channel
	warned time.Time     // when a slow write last caused a warning; guarded by token
}

// do waits until no other write is running, and then calls write. If the store
// has failed, do returns that failure without calling write.
func (w *writeLock) do(op string, write func() error) error {
	select {
	case w.token <- struct{}{}:
	case <-w.dead:
	}
	if err := w.failure(); err != nil {
		return err
	}
	began := time.Now()
	w.began.Store(int64(began.Sub(w.opened)) + 1)
	err := write()
	w.began.Store(0)
	if took := time.Since(began); err == nil {
		w.wrote(took)
		if w.load.Load().Discount(took) >= slowWrite && began.Sub(w.warned) > warnEvery {
			w.warned = began
			w.logger.Warn("slow disk", "op", op, "took", took)
		}
	}
	if err == nil || err == ErrClosed {
		// Release the lock only if the write has not failed. After a failure it
		// stays locked forever, because a write that has timed out may still be
		// running.
		<-w.token
	}
	return err
}

// running returns how long the current write has been running, or 0 if no write
// is in progress.
func (w *writeLock) running() time.Duration {
	began := w.began.Load()
	if began == 0 {
		return 0
	}
	return max(time.Since(w.opened)-time.Duration(began-1), 1)
}
