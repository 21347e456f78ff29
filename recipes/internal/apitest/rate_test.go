// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// All members together stay within the rate, and waiters are admitted in time.
func TestRateLimitsAcrossInstances(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const events, per = 20, 2 * time.Second
		var mu sync.Mutex
		var at []time.Time
		during, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		var all sync.WaitGroup
		for i := range 12 {
			r := recipes.NewRate(source(ctx, c.Member(i%3)), "/app/rate", events, per)
			all.Go(func() {
				for {
					n := 1 + rand.IntN(2)
					err := r.Wait(during, n)
					if errors.Is(err, context.DeadlineExceeded) {
						return
					}
					must(t, err)
					mu.Lock()
					for range n {
						at = append(at, time.Now())
					}
					mu.Unlock()
				}
			})
		}
		all.Wait()
		slices.SortFunc(at, time.Time.Compare)
		for i := range at {
			for j := i; j < len(at); j++ {
				if took := at[j].Sub(at[i]); j-i+1 > events+int(float64(events)*(took+100*time.Millisecond).Seconds()/per.Seconds())+1 {
					t.Fatalf("%d events within %v, want no more than a burst of %d and as many for each %v", j-i+1, took, events, per)
				}
			}
		}
		if len(at) < 200 || len(at) > 221 {
			t.Errorf("%d events in 20 s, want 200 to 221", len(at))
		}
		time.Sleep(2 * per)
		r := recipes.NewRate(source(ctx, c.Member(0)), "/app/rate", events, per)
		r.Burst = 3
		for i := range 4 {
			if ok, err := r.Take(ctx, 1); ok != (i < 3) || err != nil {
				t.Errorf("the one after %d: %v, %v, want %v", i, ok, err, i < 3)
			}
		}
		for _, bad := range []*recipes.Rate{{Session: source(ctx, c.Member(0)), Path: "/r", Events: 1}, {Session: source(ctx, c.Member(0)), Path: "/r", Per: 1}} {
			wants(t, bad.Wait(ctx, 1), zk.ErrBadArguments)
		}
		wants(t, r.Wait(ctx, 0), zk.ErrBadArguments)
		must(t, recipes.NewValue[string](source(ctx, c.Member(0)), "/app/rate").Set(ctx, "soon"))
		_, err := r.Take(ctx, 1)
		if _, ok := errors.AsType[*recipes.DecodeError](err); !ok {
			t.Errorf("got %v, want a DecodeError", err)
		}
	})
}

// The znode outlasts every reservation, even one far beyond its time to live.
func TestRateGoesOnlyAfterItsLastReservation(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r := recipes.NewRate(source(ctx, c.Member(0)), "/rates/user", 1, time.Second)
		waited := started(1, func(int) error { return r.Wait(ctx, 100) })
		time.Sleep(90 * time.Second)
		if ok, err := r.Take(ctx, 1); ok || err != nil {
			t.Errorf("got %t, %v during a reservation, want false", ok, err)
		}
		must(t, <-waited)
		residue(t, ctx, c, "/")
	})
}

// The time to live is that of the instance that has created the znode.
func TestRateOutlastsTheTTLOfAFasterInstance(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		take := func(path string, per time.Duration, n int, want bool) {
			t.Helper()
			if ok, err := recipes.NewRate(s, path, 10, per).Take(ctx, n); ok != want || err != nil {
				t.Errorf("%d of 10 in %v: got %t, %v, want %t", n, per, ok, err, want)
			}
		}
		take("/mixed", time.Second, 1, true)
		time.Sleep(time.Second)
		for range 10 {
			take("/mixed", 2*time.Minute, 1, true)
			take("/same", 2*time.Minute, 1, true)
		}
		must(t, s.Delete(ctx, "/same", -1)) // instances that agree need no child
		if _, st, err := s.Get(ctx, "/mixed"); err != nil || st.NumChildren > 4 {
			t.Errorf("got %d children, %v, want at most 4", st.NumChildren, err)
		}
		time.Sleep(110 * time.Second)
		take("/mixed", 2*time.Minute, 10, false)
		residue(t, ctx, c, "/")
	})
}

// Callers of one Rate share their writes, and the limit still holds exactly.
func TestRateCombinesItsCallers(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates many rounds")
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(400*time.Microsecond, 600*time.Microsecond)
		const events, period = 15_000, 300 * time.Millisecond // one takes no whole number of microseconds
		var rates [3]*recipes.Rate
		for i := range rates {
			rates[i] = &recipes.Rate{Session: source(ctx, c.Member(i)), Path: "/rate", Events: events, Per: time.Second, Burst: 1}
		}
		// A member knows the ensemble's time only to a few milliseconds, so events
		// are late by that much, and a window may have some of the one before. But
		// none is early: so the limit is exact when counted from the start.
		began, total := time.Now(), new(atomic.Int64)
		for i := range rates {
			s, err := rates[i].Session.Session(ctx)
			must(t, err)
			if now := s.Now(); now.Before(began) {
				began = now
			}
		}
		n := callsIn(t, ctx, period, 600, func(ctx context.Context, i int) error {
			err := rates[i%3].Wait(ctx, 1)
			if err == nil && total.Add(1) > 1+int64(events*time.Since(began).Seconds()) {
				return fmt.Errorf("%d events after %v, want at most %d a second", total.Load(), time.Since(began), events)
			}
			return err
		})
		if least := int64(events*period.Seconds()) * 8 / 10; n < least {
			t.Errorf("%d events in %v, want at least %d", n, period, least)
		}
	})
}

// The time for these requests and bursts does not fit into a Duration.
func TestRateDoesNotOverflow(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		take := func(r *recipes.Rate, n int, want bool) {
			t.Helper()
			if ok, err := r.Take(ctx, n); ok != want || err != nil {
				t.Errorf("%d from %s: got %t, %v, want %t", n, r.Path, ok, err, want)
			}
		}
		for _, r := range []*recipes.Rate{recipes.NewRate(s, "/daily", 100, 24*time.Hour), recipes.NewRate(s, "/ever", 100, math.MaxInt64)} {
			take(r, 101, false)
			take(r, 100, true)
			for _, n := range []int{11_000_000, math.MaxInt, 1} {
				take(r, n, false)
				brief, cancel := context.WithTimeout(ctx, time.Minute)
				wants(t, r.Wait(brief, n), context.DeadlineExceeded)
				cancel()
			}
		}
		r := &recipes.Rate{Session: s, Path: "/burst", Events: 100, Per: 24 * time.Hour, Burst: 20_000_000}
		take(r, r.Burst+1, false)
		take(r, 11_000_000, true)
		take(r, 11_000_000, false)
	})
}

// What Allow says is left can be taken, and a refused request passes after the time that it names.
func TestRateSaysWhenToComeBack(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		r := &recipes.Rate{Session: s, Path: "/rate", Events: 7, Per: time.Minute, Burst: 5}
		allow := func(n int, ok bool, remaining int) time.Duration {
			t.Helper()
			got, err := r.Allow(ctx, n)
			if got.OK != ok || got.Remaining != remaining || (got.RetryAfter == 0) != ok || err != nil {
				t.Fatalf("%d events: got %+v, %v, want %t and %d remaining", n, got, err, ok, remaining)
			}
			return got.RetryAfter
		}
		allow(1, true, 4)
		allow(2, true, 2)
		const margin = 100 * time.Millisecond
		time.Sleep(allow(4, false, 2) - margin)
		allow(4, false, 3)
		time.Sleep(2 * margin)
		allow(4, true, 0)
		if st, _, err := s.Exists(ctx, "/rate"); st.Version != 2 || err != nil {
			t.Errorf("got version %d, %v, want 2: one write for each call that is let through", st.Version, err)
		}
		for _, n := range []int{0, 6} {
			_, err := r.Allow(ctx, n)
			wants(t, err, zk.ErrBadArguments)
		}
	})
}

// After a quiet time, a period has the burst and its own events.
func TestRateAdmitsABurstMore(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r := recipes.NewRate(session(t, ctx, c.Member(0)), "/rate", 4, time.Minute)
		period, cancel := context.WithTimeout(ctx, time.Minute+5*time.Second)
		defer cancel()
		events := 0
		for r.Wait(period, 1) == nil {
			events++
		}
		same(t, "events", []int{events}, 8)
	})
}

// Canceled waits keep their reservations, and a deadline bounds those.
func TestRateKeepsCanceledReservations(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for deadline, want := range map[time.Duration]time.Duration{time.Hour: 10 * time.Minute, 150 * time.Second: 3 * time.Minute} {
			r := recipes.NewRate(s, "/"+deadline.String(), 1, time.Minute)
			waiting, cancel := context.WithTimeout(ctx, deadline)
			time.AfterFunc(5*time.Second, cancel)
			done := started(10, func(int) error { return r.Wait(waiting, 1) })
			for range 10 {
				<-done
			}
			if got, err := r.Allow(ctx, 1); got.RetryAfter.Round(time.Minute) != want || err != nil {
				t.Errorf("with a deadline of %v: got %+v, %v, want a wait of %v", deadline, got, err, want)
			}
		}
	})
}

// A higher rate inherits the reserved time of a lower one, unless it has its own path.
func TestRateOfANewPlanNeedsItsOwnPath(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		must(t, recipes.NewRate(s, "/free/ann", 100, 24*time.Hour).Wait(ctx, 100))
		for path, want := range map[string]time.Duration{"/free/ann": 24 * time.Hour, "/paid/ann": 0} {
			if got, err := recipes.NewRate(s, path, 100, time.Minute).Allow(ctx, 1); got.RetryAfter.Round(time.Hour) != want || err != nil {
				t.Errorf("%s: got %+v, %v, want a wait of %v", path, got, err, want)
			}
		}
	})
}

// A long reservation takes a second write. If a limit rejects that write, the
// events are reserved all the same.
func TestRateDoesNotHideAReservationBehindARejection(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{EnforceQuota: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		r := recipes.NewRate(s, "/rate", 1, time.Second)
		must(t, r.Wait(ctx, 1))
		hardQuota(t, ctx, s, "/rate", "countHardLimit=1")
		if err := r.Wait(ctx, 600); !errors.Is(err, zk.ErrQuotaExceeded) || !zk.MaybeApplied(err) {
			t.Errorf("got %v, want ErrQuotaExceeded with MaybeApplied", err)
		}
	})
}
