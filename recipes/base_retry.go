// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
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
		// Detect an fn that keeps reusing a session that has ended permanently.
		// A new session does not expire within a second, so that is the likely
		// cause if fn reports a lost session or znode less than a second after
		// it was called. Give up after the third such failure.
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

// retryBackoff sets the delays between retries after a rejection that may be
// temporary, such as an exhausted quota.
var retryBackoff = Backoff{Base: 100 * time.Millisecond, Max: 5 * time.Second}

// isRecoverable reports whether err describes the loss of something that a new
// attempt can regain, such as a session or a lock.
func isRecoverable(err error) bool {
	if errors.Is(err, zk.ErrClosed) {
		// zk.ErrClosed normally means that the member was closed, which is
		// permanent. But the error can also come from a user's function that
		// was canceled because it lost its lock, and that then closed a
		// resource of its own. Retry in that case. If the member really is
		// closed, the next attempt reports it.
		own, ok := errors.AsType[*interrupted](err)
		return ok && errors.Is(own, zk.ErrClosed) && errors.Is(err, ErrLost)
	}
	return sessionOver(err) || errors.Is(err, ErrLost) || errors.Is(err, ErrBroken) || errors.Is(err, zk.ErrSuspended)
}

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
	if err := checkContext(ctx, "backoff", ""); err != nil {
		return err
	}
	if !wait.Sleep(ctx, jitter(b.bound(attempt))) {
		return wait.Cause(ctx)
	}
	return nil
}

func (b Backoff) bound(attempt int) time.Duration {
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

// jitter returns a random duration below d.
func jitter(d time.Duration) time.Duration { return rand.N(d) }
