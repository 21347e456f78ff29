// SPDX-License-Identifier: Apache-2.0

package call

import (
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/fault"
)

// RefusedRemoval is the warning that is logged when an ACL prevents a recipe
// from deleting a znode, which may block other clients until a retry succeeds.
const RefusedRemoval = "an ACL refuses the removal of a znode; retrying"

// RefusedToFollow is the warning that is logged when an ACL denies access to
// znodes that a cache or a waiting call is watching.
const RefusedToFollow = "an ACL keeps this session from following changes"

// WarnAndRetryWhileDenied handles a waiting call that has lost its read access
// because an ACL was changed. It logs a warning, and retries read until access
// is restored (see RetryWhileDenied). If such calls returned the error instead,
// one wrong ACL would stop all idle instances at the same time.
func WarnAndRetryWhileDenied(ctx context.Context, s *zk.Session, path string, refusal error, read func() error) error {
	s.Logger().Warn(RefusedToFollow, "path", path, "err", refusal)
	return RetryWhileDenied(ctx, s, read)
}

// LogLockouts wraps an iterator that watches path. After the iterator's first
// result, it logs zk.ErrNoAuth errors as warnings instead of yielding them, and
// the iteration continues.
func LogLockouts[T any](s *zk.Session, path string, watch iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		began := false
		for v, err := range watch {
			if began && fault.NoAuth(err) {
				s.Logger().Warn(RefusedToFollow, "path", path, "err", err)
			} else if !yield(v, err) {
				return
			}
			began = true
		}
	}
}

// RetryWhileDenied calls fn, and retries it with backoff for as long as it fails
// with zk.ErrNoAuth. s is the session that fn uses.
//
// It has to poll, because no watch event signals that a write, or a read of
// several znodes, is allowed again.
func RetryWhileDenied(ctx context.Context, s *zk.Session, fn func() error) error {
	for attempt := 0; ; attempt++ {
		if err := fn(); !fault.NoAuth(err) {
			return err
		}
		select {
		case <-time.After(Jitter(RetryBackoff.Bound(attempt))):
		case <-s.Done(): // the next call to fn returns the session's error
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
	}
}

// Again implements recipes.Again.
func Again(ctx context.Context, fn func(ctx context.Context) error) error {
	if err := fault.CheckContext(ctx, "again", ""); err != nil {
		return err
	}
	if fn == nil {
		return fault.BadArgument("again", "", "nil function")
	}
	for attempt, dead := 0, 0; ; attempt++ {
		began := time.Now()
		err := fn(ctx)
		if err == nil || ctx.Err() != nil || !fault.IsRecoverable(err) {
			return err
		}
		switch took := time.Since(began); {
		case took > time.Minute:
			attempt, dead = 0, 0
		// Detect an fn that keeps reusing a session that has ended permanently.
		// A new session does not expire within a second, so that is the likely
		// cause if fn reports a lost session or znode less than a second after
		// it was called. Give up after the third such failure.
		case took < time.Second && (fault.SessionOver(err) || errors.Is(err, fault.ErrBroken)):
			dead++
		}
		if dead > 2 {
			return err
		}
		if err := RetryBackoff.Wait(ctx, attempt); err != nil {
			return err
		}
	}
}

// RetryBackoff sets the delays between retries after a rejection that may be
// temporary, such as an exhausted quota.
var RetryBackoff = Backoff{Base: 100 * time.Millisecond, Max: 5 * time.Second}

// Backoff implements recipes.Backoff.
type Backoff struct {
	Base time.Duration
	Max  time.Duration
}

// Wait implements recipes.Backoff.Wait.
func (b Backoff) Wait(ctx context.Context, attempt int) error {
	if err := fault.CheckContext(ctx, "backoff", ""); err != nil {
		return err
	}
	if !wait.Sleep(ctx, Jitter(b.Bound(attempt))) {
		return wait.Cause(ctx)
	}
	return nil
}

func (b Backoff) Bound(attempt int) time.Duration {
	if b.Base <= 0 {
		b.Base = 10 * time.Millisecond
	}
	if b.Max <= 0 {
		b.Max = time.Second
	}
	b.Max = max(b.Max, b.Base)
	for ; attempt > 0 && b.Base < b.Max; attempt-- {
		b.Base += min(b.Base, b.Max-b.Base)
	}
	return b.Base
}

// Jitter returns a random duration below d.
func Jitter(d time.Duration) time.Duration { return rand.N(d) }
