// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"

	"github.com/zk/zk/recipes/internal/call"
)

// Again calls fn, and calls it again whenever fn fails because of a loss that a
// new attempt can recover from. Wrap it around code that waits for or holds
// something, so that the code resumes after a network partition:
//
//	err := recipes.Again(ctx, func(ctx context.Context) error { return lock.Do(ctx, work) })
//
// Again retries fn if its error says that the session has expired, that a lock
// or leadership was lost, or that another client has deleted the recipe's
// znode. These errors are called recoverable losses. Again pauses for up to 5 s
// between calls, and has no other cost.
//
// Again returns nil as soon as fn returns nil. It returns fn's error if the
// error is not a recoverable loss, or if ctx is done. Use [Ended] to recognize
// the latter case.
//
// fn may be interrupted at any point, and Again does not undo what fn has done
// so far, so fn must be able to start over after partial work.
//
// If fn uses recipes, pass a [*zk.Member] or a [Tree] to their constructors, so
// that they can open a new session after theirs has expired. A recipe that was
// created with a [*zk.Session] cannot do so. Once that session has expired,
// every attempt fails, so Again soon gives up and returns the session's error.
func Again(ctx context.Context, fn func(ctx context.Context) error) error { return call.Again(ctx, fn) }

// Backoff computes the delays between attempts in your own retry loops, using
// exponential backoff with full jitter. You do not need it to wait for a
// recipe, because recipes are woken when there is something to do.
//
//	var backoff recipes.Backoff
//	for attempt := 0; try(ctx) != nil; attempt++ {
//		if err := backoff.Wait(ctx, attempt); err != nil {
//			return err
//		}
//	}
//
// With the zero value, the upper bound of the delay starts at 10 ms and grows
// to 1 s. A Backoff holds no state, and is safe for concurrent use.
//
// Backoff does not decide whether a retry is safe. If you retry a write that
// may have been applied (see [zk.MaybeApplied]), it could take effect twice.
type Backoff struct {
	Base time.Duration // the upper bound of the first delay; 10 ms if zero or negative
	Max  time.Duration // the upper bound of any delay; 1 s if zero or negative; raised to Base if lower
}

// Wait sleeps for a random time between 0 and an upper bound. The bound is Base
// for attempt 0, and doubles with each further attempt until it reaches Max. A
// negative attempt is treated as 0.
//
// If ctx is done first, Wait returns early with the context's error or its
// cause.
func (b Backoff) Wait(ctx context.Context, attempt int) error {
	return call.Backoff(b).Wait(ctx, attempt)
}
