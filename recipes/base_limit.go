// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// limitWarningInterval spaces the warnings of one call that waits at a limit.
const limitWarningInterval = time.Minute

// atLimit reports whether a call was refused by a limit that may pass: a full tree,
// a quota, or a limit of its session.
func atLimit(err error) bool {
	return (noRoom(err) || errors.Is(err, zk.ErrThrottled)) && !zk.MaybeApplied(err)
}

// limitWaiter makes a call that runs until its context ends wait at a limit. A program
// exits when such a call returns, and all its instances meet a full tree together.
// The goroutines of one call share a limitWaiter, so that they warn only once.
type limitWaiter struct {
	src     zk.SessionSource
	warning string
	about   slog.Attr // names the recipe in the warning

	mu     sync.Mutex // guards warned
	warned time.Time
}

// outlast calls fn, and calls it again for as long as a limit refuses it.
func (w *limitWaiter) outlast(ctx context.Context, fn func() error) error {
	for attempt := 0; ; attempt++ {
		began := time.Now()
		err := fn()
		if !atLimit(err) {
			return err
		}
		if time.Since(began) > retryBackoff.Max { // fn has worked for a while, so this is a new refusal
			attempt = 0
		}
		w.warn(ctx, err)
		if retryBackoff.Wait(ctx, attempt) != nil {
			return wait.Cause(ctx)
		}
	}
}

func (w *limitWaiter) warn(ctx context.Context, refusal error) {
	s, err := w.src.Session(ctx)
	if err != nil || ctx.Err() != nil { // the next attempt finds that out
		return
	}
	w.mu.Lock()
	due := time.Since(w.warned) >= limitWarningInterval
	if due {
		w.warned = time.Now()
	}
	w.mu.Unlock()
	if due {
		s.Logger().Warn(w.warning, w.about, "err", refusal)
	}
}

// outlastLimits is limitWaiter.outlast for a call that has one goroutine.
func outlastLimits(ctx context.Context, src zk.SessionSource, warning, path string, fn func() error) error {
	w := limitWaiter{src: src, warning: warning, about: slog.String("path", path)}
	return w.outlast(ctx, fn)
}

// noRoomToFollow is the warning of the calls that follow znodes.
const noRoomToFollow = "no room to follow changes"

// keepFollowing is eachSession for a function that follows znodes until ctx is done.
// fn is also called again after a limit has refused it.
func keepFollowing(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	return outlastLimits(ctx, src, noRoomToFollow, path, func() error { return eachSession(ctx, src, op, path, fn) })
}
