// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/zk/zk/internal/load"
)

const (
	slowWrite = time.Second // is worth a warning
	warnEvery = 10 * time.Second
)

// writeLock serializes the changes of log and stable, and times them.
//
// Invariant: no write starts after the store has failed.
type writeLock struct {
	dead    <-chan struct{} // closed once failure returns an error
	failure func() error
	wrote   func(time.Duration)
	logger  *slog.Logger
	load    atomic.Pointer[load.Meter] // see Store.AllowFor

	opened time.Time
	began  atomic.Int64 // of the running write, in nanoseconds since opened, plus 1; 0 if none runs

	token  chan struct{} // its holder may write
	warned time.Time     // of a slow write; guarded by token
}

// do runs write once no other one runs.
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
		// After a failure the token is never returned, because the write that
		// timed out may still be running.
		<-w.token
	}
	return err
}

// running returns for how long the present write has been running, or 0.
func (w *writeLock) running() time.Duration {
	began := w.began.Load()
	if began == 0 {
		return 0
	}
	return max(time.Since(w.opened)-time.Duration(began-1), 1)
}
