// SPDX-License-Identifier: Apache-2.0

package call

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/fault"
)

// WriteInHalves calls write with all items. If write fails with an error for
// which split returns true, WriteInHalves splits the items in half, and handles
// the first and then the second half in the same way.
//
// Recipes use WriteInHalves to delete any number of znodes. They cannot choose
// a batch size in advance, because only the ensemble knows the size limits of a
// transaction.
func WriteInHalves[E any](items []E, split func(error) bool, write func([]E) error) error {
	err := write(items)
	if half := len(items) / 2; half > 0 && split(err) {
		return errors.Join(WriteInHalves(items[:half], split, write), WriteInHalves(items[half:], split, write))
	}
	return err
}

// LimitWarningInterval is the minimum time between two warnings about the same
// lasting problem, such as a limit that blocks a call.
const LimitWarningInterval = time.Minute

// WarningLimit limits a recurring warning to once per LimitWarningInterval. The
// zero value is ready to use.
type WarningLimit struct {
	mu   sync.Mutex // guards last
	last time.Time
}

// Allow reports whether the caller should log the warning now.
func (l *WarningLimit) Allow() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	due := time.Since(l.last) >= LimitWarningInterval
	if due {
		l.last = time.Now()
	}
	return due
}

// AtLimit reports whether a call was rejected because of a limit that may be
// temporary: a full tree, a quota, or a per-session limit.
func AtLimit(err error) bool {
	return (fault.NoRoom(err) || errors.Is(err, zk.ErrThrottled)) && !zk.MaybeApplied(err)
}

// LimitWaiter makes a long-running call, such as Work or Run, wait and retry
// when it hits a limit, instead of returning the error. Programs typically exit
// when such a call returns, and a full tree affects all instances at the same
// time, so returning would stop the whole service.
//
// The goroutines of one call share a LimitWaiter, so that they do not each log
// the same warning.
type LimitWaiter struct {
	Src     zk.SessionSource
	Warning string
	About   slog.Attr // identifies the recipe in the warning

	warnings WarningLimit
}

// Retry calls fn, and retries it with backoff for as long as it fails because
// of a limit (see AtLimit).
func (w *LimitWaiter) Retry(ctx context.Context, fn func() error) error {
	for attempt := 0; ; attempt++ {
		began := time.Now()
		err := fn()
		if !AtLimit(err) {
			return err
		}
		if time.Since(began) > RetryBackoff.Max { // fn ran for a while before it failed, so restart the backoff
			attempt = 0
		}
		w.Warn(ctx, err)
		if RetryBackoff.Wait(ctx, attempt) != nil {
			return wait.Cause(ctx)
		}
	}
}

func (w *LimitWaiter) Warn(ctx context.Context, refusal error) {
	s, err := w.Src.Session(ctx)
	if err != nil || ctx.Err() != nil { // the next attempt will run into the same error
		return
	}
	if w.warnings.Allow() {
		s.Logger().Warn(w.Warning, w.About, "err", refusal)
	}
}

// RetryAtLimit calls fn, and retries it for as long as it fails because of a
// limit. It is a shorthand for LimitWaiter.Retry, for calls that use only one
// goroutine.
func RetryAtLimit(ctx context.Context, src zk.SessionSource, warning, path string, fn func() error) error {
	w := LimitWaiter{Src: src, Warning: warning, About: slog.String("path", path)}
	return w.Retry(ctx, fn)
}

// NoRoomToFollow is the warning that a call logs while a limit keeps it from
// watching znodes for changes.
const NoRoomToFollow = "no room to follow changes"

// KeepFollowing runs a function that watches znodes until ctx is done. Like
// EachSession, it calls fn again with a new session when the old session ends.
// It also calls fn again if fn fails because of a limit.
func KeepFollowing(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	return RetryAtLimit(ctx, src, NoRoomToFollow, path, func() error { return EachSession(ctx, src, op, path, fn) })
}

// These texts are stored as a job's error when a full tree, a quota or a size
// limit leaves no room for the job's real result or error.
const (
	NoRoomForResult = "the result was not stored"
	NoRoomForError  = "no room for details"
)

// WriteWhatFits makes a write that can fall back to storing less data. It calls
// write with each choice in turn, so choices must be ordered from largest to
// smallest. It moves on to the next choice only if tooBig is true for the error
// and the write was certainly not applied. write also receives the error of the
// previous choice.
//
// Queues need this because only consumers can free up space in a queue, so a
// limit must never stop them from finishing a job (Q-S18).
func WriteWhatFits[C any](choices []C, tooBig func(error) bool, write func(c C, refusal error) error) (err error) {
	for _, c := range choices {
		if err = write(c, err); !tooBig(err) || zk.MaybeApplied(err) {
			break
		}
	}
	return err
}
