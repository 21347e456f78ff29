// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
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

// outlastLimits calls fn, and calls it again for as long as a limit refuses it. It is
// for the calls that run until their context ends. A program exits when one of those
// returns, and all its instances meet a full tree together.
func outlastLimits(ctx context.Context, src zk.SessionSource, warning, path string, fn func() error) error {
	var warned time.Time
	for attempt := 0; ; attempt++ {
		began := time.Now()
		err := fn()
		if !atLimit(err) {
			return err
		}
		if time.Since(began) > retryBackoff.Max { // fn has worked for a while, so this is a new refusal
			attempt = 0
		}
		if ctx.Err() == nil && time.Since(warned) >= limitWarningInterval {
			if s, gone := src.Session(ctx); gone == nil { // otherwise fn's next call finds out
				s.Logger().Warn(warning, "path", path, "err", err)
				warned = time.Now()
			}
		}
		if retryBackoff.Wait(ctx, attempt) != nil {
			return wait.Cause(ctx)
		}
	}
}

// noRoomToFollow is the warning of the calls that follow znodes.
const noRoomToFollow = "no room to follow changes"

// keepFollowing is eachSession for a function that follows znodes until ctx is done.
// fn is also called again after a limit has refused it.
func keepFollowing(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	return outlastLimits(ctx, src, noRoomToFollow, path, func() error { return eachSession(ctx, src, op, path, fn) })
}
