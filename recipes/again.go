// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/zk/zk"
)

// Again calls fn, and calls it again whenever it has lost something that it can get back: its session has expired, its right was
// lost, or somebody has deleted its znode. So whatever waits or holds something goes on after this instance was cut off from the
// others:
//
//	err := recipes.Again(ctx, func(ctx context.Context) error { return lock.Do(ctx, work) })
//
// It returns nil as soon as fn does. It also returns any other error of fn, and fn's error once ctx has ended, which Ended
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
		case took < time.Second && (sessionOver(err) || errors.Is(err, ErrBroken)): // no session expires that soon, and what is gone for good stays so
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

// isRecoverable tells whether what an error says was lost can be had again.
func isRecoverable(err error) bool {
	if errors.Is(err, zk.ErrClosed) {
		return false
	}
	return sessionOver(err) || errors.Is(err, ErrLost) || errors.Is(err, ErrBroken) || errors.Is(err, zk.ErrSuspended)
}
