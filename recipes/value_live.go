// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/zk/zk"
)

// Live keeps the newest state of a Value at hand, such as a configuration that
// changes while the program runs. All methods are safe for concurrent use.
type Live[T any] struct {
	_ noCopy

	now   atomic.Pointer[liveSnapshot[T]]
	watch valueWatch[T]
}

type liveSnapshot[T any] struct {
	value    T
	err      error
	replaced chan struct{}
}

// Live reads the value and follows it until ctx is canceled, on a goroutine of
// its own. After that the last value stays, and [Live.Err] says that it is no
// longer followed. If the stored value cannot be decoded or is invalid (see
// [Value.ValidateWith]), the log says so, and the last good value stays. The same holds
// if the codec or the check panics on it. If the znode is deleted, a valid
// Default comes back, and the log says so too.
//
// Live waits while the session has no room for its watch. If an ACL locks the
// session out later, the last value stays until that is over.
//
// The error is that of the first read. If it is a [*DecodeError], you also get a
// Live, which has Default until a good value is written. The last good value is
// kept only in memory. So treat that error as fatal unless the program may run
// on Default: a rolling restart then stops at its first instance.
//
// Cost: that of Watch. [Live.Get] copies the value, and reads nothing.
func (v *Value[T]) Live(ctx context.Context) (*Live[T], error) {
	s, err := session(ctx, v.Session, "watch value", v.Path)
	if err != nil {
		return nil, err
	}
	l, log := &Live[T]{watch: valueWatch[T]{value: v}}, s.Logger().With("path", v.Path)
	first := make(chan error, 1)
	go func() {
		err := Again(ctx, func(ctx context.Context) error { return l.follow(ctx, v, log, first) })
		now := l.now.Load()
		if now == nil {
			first <- err
			return
		}
		if !Ended(ctx, err) && !errors.Is(err, zk.ErrClosed) {
			log.Warn("value is no longer followed", "err", err)
		}
		l.publish(now.value, err)
	}()
	err = <-first
	if l.now.Load() == nil {
		return nil, err
	}
	return l, err
}

// follow publishes each new value, and sends the result of the first read to
// first.
func (l *Live[T]) follow(ctx context.Context, v *Value[T], log *slog.Logger, first chan error) error {
	values := func(yield func(T, error) bool) { l.watch.all(ctx, v.decodeIsolated, yield) }
	for x, err := range values {
		now := l.now.Load()
		_, bad := errors.AsType[*DecodeError](err)
		switch {
		case noAuth(err) && !bad && now != nil:
			if !noAuth(now.err) {
				log.Warn(refusedToFollow, "err", err)
				l.publish(now.value, err)
			}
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
			log.Warn("stored value rejected; keeping the last good one", "err", err)
			l.publish(now.value, err)
		}
	}
	return nil
}

// decodeIsolated is decode, but returns a panic as a *DecodeError. Otherwise
// one bad write would crash all instances at once.
func (v *Value[T]) decodeIsolated(z zk.Znode) (x T, err error) {
	err = isolate(func() (err error) {
		x, err = v.decode(z)
		return err
	})
	if p, ok := err.(*panicError); ok {
		err = &DecodeError{z.Path, z.Stat.Mzxid, p}
	}
	return x, err
}

func (l *Live[T]) publish(x T, err error) {
	last := l.now.Swap(&liveSnapshot[T]{value: x, err: err, replaced: make(chan struct{})})
	if last != nil {
		close(last.replaced)
	}
}

// Get returns the last good value. You may change it.
func (l *Live[T]) Get() T { return deepCopy(l.now.Load().value) }

// Err returns nil while the value is followed and the stored one is good.
// Otherwise Get may return an old value, and Err says why: a [*DecodeError],
// [zk.ErrNoAuth] while an ACL locks the session out, or what has ended the
// following, such as the context's error.
func (l *Live[T]) Err() error { return l.now.Load().err }

// Stale reports whether the value may be out of date: it is not followed now,
// its session is stale ([zk.Session.Stale]), or a change has been on its way for
// more than 3 s. It takes no I/O. Changed does not report it.
func (l *Live[T]) Stale() bool { return l.watch.fresh.stale() }

// Changed returns a channel that is closed when there is another value, or
// another Err. Call it before Get, so that you miss nothing.
func (l *Live[T]) Changed() <-chan struct{} { return l.now.Load().replaced }
