// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
)

// Again calls fn, and calls it again after a recoverable loss: the session has
// expired, a lock or leadership was lost, or another client has deleted the
// recipe's znode. So code that waits for or holds something resumes after a
// network partition:
//
//	err := recipes.Again(ctx, func(ctx context.Context) error { return lock.Do(ctx, work) })
//
// It returns nil as soon as fn does. It also returns any other error of fn, and fn's error once ctx is done, which Ended
// recognises. fn may have been in the middle of something when it is called again, and whatever it has done stays done. Make the
// recipes in fn with a *zk.Member or a Tree. A *zk.Session that has expired does not come back, and Again soon returns that
// error. Cost: only fn's, and a pause of up to 5 s between calls.
func Again(ctx context.Context, fn func(ctx context.Context) error) error {
	if err := checkContext(ctx, "again", ""); err != nil {
		return err
	}
	if fn == nil {
		return badArgument("again", "", "nil function")
	}
	for attempt, dead := 0, 0; ; attempt++ {
		began := time.Now()
		err := fn(ctx)
		if err == nil || ctx.Err() != nil || !isRecoverable(err) {
			return err
		}
		switch took := time.Since(began); {
		case took > time.Minute:
			attempt, dead = 0, 0
		// No session expires that soon, so this one was already over.
		case took < time.Second && (sessionOver(err) || errors.Is(err, ErrBroken)):
			dead++
		}
		if dead > 2 {
			return err
		}
		if err := retryBackoff.Wait(ctx, attempt); err != nil {
			return err
		}
	}
}

// isRecoverable reports whether another attempt can regain what err says was
// lost.
func isRecoverable(err error) bool {
	if errors.Is(err, zk.ErrClosed) {
		return false
	}
	return sessionOver(err) || errors.Is(err, ErrLost) || errors.Is(err, ErrBroken) || errors.Is(err, zk.ErrSuspended)
}
