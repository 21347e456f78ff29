// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

// ctxMutex is a mutex whose lock can be canceled by a context. The zero value
// is ready for use.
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

// idleConsumers lets the waiting consumers of a queue share one pair of
// watches. The zero value is ready for use.
type idleConsumers struct {
	watchMu ctxMutex // its holder watches for all
	wake    notifier // signals a change in the tree, or an entry that was unmarked
}

// awaitEntry calls find until it succeeds: again after each change in dirs, and
// at the time that find returns. Only the consumer that holds watchMu watches,
// and it hands over once it has found an entry.
func (i *idleConsumers) awaitEntry(
	ctx context.Context,
	s *zk.Session,
	kind zk.WatchKind,
	dirs [2]string,
	find func() (found bool, next time.Time, err error),
) error {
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
