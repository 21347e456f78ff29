// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
)

// Live keeps the newest state of a Value at hand, such as a configuration that
// changes while the program runs. All methods are safe for concurrent use.
type Live[T any] struct {
	_ noCopy

	now atomic.Pointer[liveSnapshot[T]]
}

type liveSnapshot[T any] struct {
	value    T
	err      error
	replaced chan struct{}
}

// Live reads the value and follows it until ctx ends, on a goroutine of its
// own. After that the last value stays. If the stored bytes cannot be decoded,
// the log says so, and the last good value stays. The error is that of the
// first read. If it is a *DecodeError, you get a Live all the same: it has
// Default until a good value is written, so you can start with that.
//
// Cost: that of Watch. Live.Get copies the value, and reads nothing.
func (v *Value[T]) Live(ctx context.Context) (*Live[T], error) {
	l := &Live[T]{}
	first := make(chan error, 1)
	go func() {
		err := Again(ctx, func(ctx context.Context) error { return l.follow(v, ctx, first) })
		if now := l.now.Load(); now == nil {
			first <- err
		} else if !Ended(ctx, err) {
			l.publish(now.value, err)
			slog.Warn("a value is not followed any more", "path", v.Path, "err", err)
		}
	}()
	err := <-first
	if l.now.Load() == nil {
		return nil, err
	}
	return l, err
}

// follow publishes each new value, and sends the result of the first read to
// first.
func (l *Live[T]) follow(v *Value[T], ctx context.Context, first chan error) error {
	for x, err := range v.Watch(ctx) {
		now := l.now.Load()
		_, bad := errors.AsType[*DecodeError](err)
		switch {
		case err != nil && !bad:
			return err
		case now == nil:
			if bad {
				x = deepCopy(v.Default)
			}
			l.publish(x, err)
			first <- err
		case !bad:
			l.publish(x, nil)
		default:
			l.publish(now.value, err)
			slog.Warn("a value cannot be decoded: the last good one stays", "err", err)
		}
	}
	return nil
}

func (l *Live[T]) publish(x T, err error) {
	last := l.now.Swap(&liveSnapshot[T]{value: x, err: err, replaced: make(chan struct{})})
	if last != nil {
		close(last.replaced)
	}
}

// Get returns the last good value. You may change it.
func (l *Live[T]) Get() T { return deepCopy(l.now.Load().value) }

// Err returns nil while the value is followed and can be decoded. Otherwise it
// says why not, and Get may return an old value.
func (l *Live[T]) Err() error { return l.now.Load().err }

// Changed returns a channel that is closed when there is another value, or
// another Err. Call it before Get, so that you miss nothing.
func (l *Live[T]) Changed() <-chan struct{} { return l.now.Load().replaced }
