// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"sync"
)

// Mutex is a mutex whose Lock method can be canceled through a context. Waiters
// get it in arrival order. The zero value is an unlocked mutex.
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

// Lock blocks until it has locked m. If ctx is done first, it returns the error
// from [Cause]. If m is free, Lock succeeds even if ctx is already done.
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

// Unlock unlocks m, which must be locked.
func (m *Mutex) Unlock() { <-m.held }
