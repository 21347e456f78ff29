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

// limitWarningInterval is the minimum time between two warnings about the same
// lasting problem, such as a limit that blocks a call.
const limitWarningInterval = time.Minute

// warningLimit limits a recurring warning to once per limitWarningInterval. The
// zero value is ready to use.
type warningLimit struct {
	mu   sync.Mutex // guards last
	last time.Time
}

// allow reports whether the caller should log the warning now.
func (l *warningLimit) allow() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	due := time.Since(l.last) >= limitWarningInterval
	if due {
		l.last = time.Now()
	}
	return due
}

// atLimit reports whether a call was rejected because of a limit that may be
// temporary: a full tree, a quota, or a per-session limit.
func atLimit(err error) bool {
	return (noRoom(err) || errors.Is(err, zk.ErrThrottled)) && !zk.MaybeApplied(err)
}

// limitWaiter makes a long-running call, such as Work or Run, wait and retry
// when it hits a limit, instead of returning the error. Programs typically exit
// when such a call returns, and a full tree affects all instances at the same
// time, so returning would stop the whole service.
//
// The goroutines of one call share a limitWaiter, so that they do not each log
// the same warning.
type limitWaiter struct {
	src     zk.SessionSource
	warning string
	about   slog.Attr // identifies the recipe in the warning

	warnings warningLimit
}

// retry calls fn, and retries it with backoff for as long as it fails because
// of a limit (see atLimit).
func (w *limitWaiter) retry(ctx context.Context, fn func() error) error {
	for attempt := 0; ; attempt++ {
		began := time.Now()
		err := fn()
		if !atLimit(err) {
			return err
		}
		if time.Since(began) > retryBackoff.Max { // fn ran for a while before it failed, so restart the backoff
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
	if err != nil || ctx.Err() != nil { // the next attempt will run into the same error
		return
	}
	if w.warnings.allow() {
		s.Logger().Warn(w.warning, w.about, "err", refusal)
	}
}

// retryAtLimit calls fn, and retries it for as long as it fails because of a
// limit. It is a shorthand for limitWaiter.retry, for calls that use only one
// goroutine.
func retryAtLimit(ctx context.Context, src zk.SessionSource, warning, path string, fn func() error) error {
	w := limitWaiter{src: src, warning: warning, about: slog.String("path", path)}
	return w.retry(ctx, fn)
}

// noRoomToFollow is the warning that a call logs while a limit keeps it from
// watching znodes for changes.
const noRoomToFollow = "no room to follow changes"

// keepFollowing runs a function that watches znodes until ctx is done. Like
// eachSession, it calls fn again with a new session when the old session ends.
// It also calls fn again if fn fails because of a limit.
func keepFollowing(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	return retryAtLimit(ctx, src, noRoomToFollow, path, func() error { return eachSession(ctx, src, op, path, fn) })
}
