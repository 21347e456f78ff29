// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"log/slog"
	"time"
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
	err := write()
	if took := time.Since(began); err == nil {
		w.wrote(took)
		if took > slowWrite && began.Sub(w.warned) > warnEvery {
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
