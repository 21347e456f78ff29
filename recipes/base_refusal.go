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

// refusedRemoval is the warning about a znode that stays in the others' way for now.
const refusedRemoval = "an ACL refuses the removal of a znode; retrying"

// refusedToFollow is the warning of a copy or a wait that is locked out.
const refusedToFollow = "an ACL keeps this session from following changes"

// noAuth reports whether an ACL has refused a call.
func noAuth(err error) bool { return errors.Is(err, zk.ErrNoAuth) }

// outlastLockout is outlastRefusal with a warning, for a wait that only the change of an ACL
// has woken. If that ended the wait, a wrong ACL would stop all idle instances at once.
func outlastLockout(ctx context.Context, s *zk.Session, path string, refusal error, read func() error) error {
	s.Logger().Warn(refusedToFollow, "path", path, "err", refusal)
	return outlastRefusal(ctx, s, read)
}

// logLockouts turns the refusals that follow the first result of a watch on path into
// warnings. The watch goes on after those.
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

// outlastRefusal calls fn, which uses s, and calls it again for as long as an ACL
// refuses it. It polls, because no event says that a write is allowed again, or a read
// of several znodes.
func outlastRefusal(ctx context.Context, s *zk.Session, fn func() error) error {
	for attempt := 0; ; attempt++ {
		if err := fn(); !noAuth(err) {
			return err
		}
		select {
		case <-time.After(jitter(retryBackoff.bound(attempt))):
		case <-s.Done(): // fn returns the session's error
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
	}
}
