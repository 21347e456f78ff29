// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// refusedRemoval is the warning that is logged when an ACL prevents a recipe
// from deleting a znode, which may block other clients until a retry succeeds.
const refusedRemoval = "an ACL refuses the removal of a znode; retrying"

// refusedToFollow is the warning that is logged when an ACL denies access to
// znodes that a cache or a waiting call is watching.
const refusedToFollow = "an ACL keeps this session from following changes"

// noAuth reports whether err means that an ACL denied the call.
func noAuth(err error) bool { return errors.Is(err, zk.ErrNoAuth) }

// warnAndRetryWhileDenied handles a waiting call that has lost its read access
// because an ACL was changed. It logs a warning, and retries read until access
// is restored (see retryWhileDenied). If such calls returned the error instead,
// one wrong ACL would stop all idle instances at the same time.
func warnAndRetryWhileDenied(ctx context.Context, s *zk.Session, path string, refusal error, read func() error) error {
	s.Logger().Warn(refusedToFollow, "path", path, "err", refusal)
	return retryWhileDenied(ctx, s, read)
}

// logLockouts wraps an iterator that watches path. After the iterator's first
// result, it logs zk.ErrNoAuth errors as warnings instead of yielding them, and
// the iteration continues.
func logLockouts[T any](s *zk.Session, path string, watch iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		began := false
		for v, err := range watch {
			if began && noAuth(err) {
				s.Logger().Warn(refusedToFollow, "path", path, "err", err)
			} else if !yield(v, err) {
				return
			}
			began = true
		}
	}
}

// retryWhileDenied calls fn, and retries it with backoff for as long as it fails
// with zk.ErrNoAuth. s is the session that fn uses.
//
// It has to poll, because no watch event signals that a write, or a read of
// several znodes, is allowed again.
func retryWhileDenied(ctx context.Context, s *zk.Session, fn func() error) error {
	for attempt := 0; ; attempt++ {
		if err := fn(); !noAuth(err) {
			return err
		}
		select {
		case <-time.After(jitter(retryBackoff.bound(attempt))):
		case <-s.Done(): // the next call to fn returns the session's error
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
	}
}
