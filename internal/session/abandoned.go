// SPDX-License-Identifier: Apache-2.0

package session

import (
	"context"
	"fmt"
	"sync"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/zkerr"
)

// Abandoned tracks the writes of a session that are still in flight although
// their callers have stopped waiting. A linearizable read waits for them.
// Otherwise a caller could conclude from the read that there is nothing to undo,
// just before such a write is applied.
//
// The zero value is ready for use, and is safe for concurrent use.
type Abandoned struct {
	mu     sync.Mutex
	writes []<-chan struct{} // oldest first; an element is never overwritten
}

// Add records a write. The channel done must be closed once the write has been
// applied or can no longer be applied, and at the latest when the Backend stops.
func (a *Abandoned) Add(done <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dropFinishedLocked()
	a.writes = append(a.writes, done)
}

// Await blocks until the writes that were added before the call have finished.
// It fails with ErrUnavailable if ctx is done first.
func (a *Abandoned) Await(ctx context.Context, at Target) error {
	a.mu.Lock()
	a.dropFinishedLocked()
	writes := a.writes
	a.mu.Unlock()
	for _, done := range writes {
		select {
		case <-done:
		case <-ctx.Done():
			why := fmt.Errorf("%w; an earlier write of this session is still in flight", wait.Cause(ctx))
			return &zkerr.Error{Op: at.Op, Path: at.Path, Code: state.ErrUnavailable, Err: why}
		}
	}
	return nil
}

// dropFinishedLocked looks only at the oldest writes, because writes finish in
// about the order in which they are abandoned.
func (a *Abandoned) dropFinishedLocked() {
	for len(a.writes) > 0 {
		select {
		case <-a.writes[0]:
			a.writes = a.writes[1:]
		default:
			return
		}
	}
	a.writes = nil
}
