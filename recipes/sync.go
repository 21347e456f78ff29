// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
)

// ctxMutex is a mutex whose lock can be canceled by a context. The zero value
// is ready for use.
type ctxMutex struct {
	once sync.Once
	c    chan struct{}
}

// lock waits until ctx is done; a free mutex is locked even then.
func (b *ctxMutex) lock(ctx context.Context) error {
	b.once.Do(func() { b.c = make(chan struct{}, 1) })
	select {
	case b.c <- struct{}{}:
		return nil
	default:
	}
	select {
	case b.c <- struct{}{}:
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}

func (b *ctxMutex) unlock() { <-b.c }

// notifier wakes one listener, now or when it next listens. The zero value is
// ready for use.
type notifier struct {
	once sync.Once
	c    chan struct{}
}

func (b *notifier) notified() chan struct{} {
	b.once.Do(func() { b.c = make(chan struct{}, 1) })
	return b.c
}

func (b *notifier) notify() {
	select {
	case b.notified() <- struct{}{}:
	default:
	}
}

// noCopy makes go vet report copies. It has no fields, so a struct that has one
// stays comparable.
type noCopy struct{}

func (*noCopy) Lock()   {}
func (*noCopy) Unlock() {}
