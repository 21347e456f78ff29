// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"sync"
)

// Mutex is a mutex for which a caller can stop waiting. Waiters get it in the
// order of their arrival. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{} // full while the mutex is locked
}

// TryLock locks m if it is free, and reports whether it was.
func (m *Mutex) TryLock() bool {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	select {
	case m.held <- struct{}{}:
		return true
	default:
		return false
	}
}

// Lock waits for m. It returns Cause if ctx is done first, but locks a free
// mutex even then.
func (m *Mutex) Lock(ctx context.Context) error {
	if m.TryLock() {
		return nil
	}
	select {
	case m.held <- struct{}{}:
		return nil
	case <-ctx.Done():
		return Cause(ctx)
	}
}

// Unlock frees m, which must be locked.
func (m *Mutex) Unlock() { <-m.held }
