// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// refusedRemoval is the warning about a znode that stays in the others' way for now.
const refusedRemoval = "an ACL refuses the removal of a znode; retrying"

// refusedToFollow is the warning of a copy that is locked out.
const refusedToFollow = "an ACL keeps this session from following changes"

// noAuth reports whether an ACL has refused a call.
func noAuth(err error) bool { return errors.Is(err, zk.ErrNoAuth) }

// outlastRefusal calls fn, which uses s, and calls it again for as long as an ACL
// refuses it. It is for work in the background, whose error no caller would get.
// It polls, because no event says that a write is allowed again.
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
