// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Again resumes after a loss, and returns an error that would only recur.
func TestAgainResumesAfterLoss(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		some, stop := context.WithCancel(ctx)
		lock := recipes.NewLock(source(ctx, c.Member(0)), "/app/job")
		begun, done := make(chan bool, 10), make(chan error, 1)
		go func() {
			done <- recipes.Again(some, func(ctx context.Context) error {
				return lock.Do(ctx, func(ctx context.Context, _ *recipes.Held) error {
					begun <- true
					<-ctx.Done()
					return ctx.Err()
				})
			})
		}()
		for range 3 {
			soon(t, "the job runs nowhere", begun)
			expire(t, ctx, c, 0)
		}
		soon(t, "the job runs nowhere", begun)
		line := listContenders(t, ctx, lock)
		must(t, lock.Break(ctx, line[0]))
		soon(t, "the job runs nowhere", begun)
		stop()
		if err := soon(t, "it does not stop", done); !recipes.Ended(some, err) {
			t.Errorf("got %v, want the context's error", err)
		}
		eventually(t, "the lock is not free", func() bool { return len(listContenders(t, ctx, lock)) == 0 })
		real, calls := errors.New("real"), 0
		wants(t, recipes.Again(ctx, func(context.Context) error { calls++; return real }), real)
		must(t, recipes.Again(ctx, func(context.Context) error { calls++; return nil }))
		s := session(t, ctx, c.Member(1))
		must(t, c.Expire(ctx, s))
		wants(t, recipes.Again(ctx, func(ctx context.Context) error { return recipes.NewBarrier(s, "/gate").Wait(ctx) }), zk.ErrSessionExpired)
		wants(t, recipes.Again(ctx, nil), zk.ErrBadArguments)
		wants(t, recipes.Again(ctx, func(context.Context) error { return recipes.ErrBroken }), recipes.ErrBroken) // it is gone permanently
		if calls != 2 {
			t.Errorf("%d calls, want 2", calls)
		}
	})
}

// Backoff waits between nothing and its bound, which doubles up to Max, and
// ends with ctx.
func TestBackoffDoublesUpToMax(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		for _, tc := range []struct {
			b       recipes.Backoff
			attempt int
			bound   time.Duration
		}{
			{recipes.Backoff{}, 0, 10 * time.Millisecond},
			{recipes.Backoff{}, -1, 10 * time.Millisecond},
			{recipes.Backoff{}, 1, 20 * time.Millisecond},
			{recipes.Backoff{}, 6, 640 * time.Millisecond},
			{recipes.Backoff{}, 7, time.Second},
			{recipes.Backoff{}, math.MaxInt, time.Second},
			{recipes.Backoff{Base: time.Minute}, 0, time.Minute},
			{recipes.Backoff{Base: time.Minute}, 9, time.Minute},
			{recipes.Backoff{Base: time.Second, Max: time.Hour}, 3, 8 * time.Second},
			{recipes.Backoff{Base: -1, Max: -1}, 3, 80 * time.Millisecond},
		} {
			most := time.Duration(0)
			for range 50 {
				some, cancel := context.WithTimeout(ctx, tc.bound)
				began := time.Now()
				err := tc.b.Wait(some, tc.attempt)
				cancel()
				if err != nil && time.Since(began) < tc.bound {
					t.Fatalf("got %v before the bound of %v, want no error", err, tc.bound)
				}
				most = max(most, time.Since(began))
			}
			if most > tc.bound || most < tc.bound/2 { // that no wait of 50 reaches half of the bound has a chance of 2^-50
				t.Errorf("%+v, attempt %d: the longest wait was %v of %v, want at least half of that and no more than all", tc.b, tc.attempt, most, tc.bound)
			}
		}
		for attempt := range 80 { // no bound is too high
			some, cancel := context.WithTimeout(ctx, time.Second)
			if err := (recipes.Backoff{Base: 1, Max: math.MaxInt64}).Wait(some, attempt); attempt > 50 {
				wants(t, err, context.DeadlineExceeded)
			}
			cancel()
		}
		gone, cancel := context.WithCancelCause(ctx)
		cancel(zk.ErrNotMember)
		wants(t, recipes.Backoff{Base: time.Hour}.Wait(gone, 0), context.Canceled, zk.ErrNotMember)
	})
}

// ALL-3. ErrClosed from a canceled function need not be about the member.
func TestAgainOutlastsErrClosedAfterALoss(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		lock, calls := recipes.NewLock(source(ctx, c.Member(0)), "/lock"), 0
		err := recipes.Again(ctx, func(ctx context.Context) error {
			return lock.Do(ctx, func(under context.Context, h *recipes.Held) error {
				calls++
				if calls == 1 {
					must(t, h.Session().Delete(ctx, h.Path(), zk.AnyVersion))
					<-under.Done()
				}
				return zk.ErrClosed
			})
		})
		if calls != 2 || !errors.Is(err, zk.ErrClosed) {
			t.Errorf("got %v after %d calls, want ErrClosed after 2", err, calls)
		}
	})
}
