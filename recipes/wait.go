// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

// ctxMutex is a mutex that can be waited for as long as a context says: one of many waits for all of them. The zero value is ready for use.
type ctxMutex struct {
	once sync.Once
	c    chan struct{}
}

// lock waits until ctx ends; a free mutex is locked even then.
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

// notifier wakes the one who listens, now or when it next does. The zero value is ready for use.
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

// idleConsumers is what those have in common who wait for an item. The zero value is ready for use.
type idleConsumers struct {
	watchMu ctxMutex // who has it watches for all
	wake    notifier // rung for it when something has changed in the tree, or an entry was given up without a trace there
}

// awaitEntry calls look until it has found something, whenever something has changed in one of two directories or the time
// has come that look has named. Of all that wait one has the mutex and watches; when it has found something it
// unlocks it.
func (i *idleConsumers) awaitEntry(ctx context.Context, s *zk.Session, kind zk.WatchKind, dirs [2]string, find func() (found bool, next time.Time, err error)) error {
	found, _, err := find()
	if found || err != nil {
		return preferContextError(ctx, err)
	}
	if err := i.watchMu.lock(ctx); err != nil {
		return err
	}
	defer i.watchMu.unlock()
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, dir := range dirs {
		if err := s.WatchFunc(watching, dir, kind, func(zk.Event) { i.wake.notify() }); err != nil {
			return preferContextError(ctx, err)
		}
	}
	for {
		found, next, err := find()
		if found || err != nil {
			return preferContextError(ctx, err)
		}
		var due <-chan time.Time
		if !next.IsZero() {
			due = time.After(next.Sub(s.Now()))
		}
		select {
		case <-i.wake.notified():
		case <-due:
		case <-s.Done():
			_, err := s.Session(ctx)
			return preferContextError(ctx, err)
		case <-ctx.Done():
			return contextError(ctx)
		}
	}
}
