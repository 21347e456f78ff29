// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func Example() {
	main()
	// Unordered output:
	// live: [a b c]
	// took item 0
	// took item 1
	// took item 2
	// a has passed the barrier
	// b has passed the barrier
	// c has passed the barrier
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// onThree runs test in simulated time, with the sessions of three members.
func onThree(t *testing.T, test func(*testing.T, context.Context, *zktest.Cluster, []*zk.Session)) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var sessions []*zk.Session
		for i := range 3 {
			s, err := c.Member(i).Session(ctx)
			must(t, err)
			sessions = append(sessions, s)
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		test(t, ctx, c, sessions)
	})
}

func untilCanceled(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestJoinFailsWhenItsSessionExpires(t *testing.T) {
	onThree(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s []*zk.Session) {
		began := time.Now()
		err := join(ctx, s[0], "/a", func(ctx context.Context) error {
			c.Isolate(0)
			return untilCanceled(ctx)
		})
		if err == nil || time.Since(began) > s[0].Timeout()+time.Second {
			t.Errorf("got %v after %v, want an error within the session's timeout", err, time.Since(began))
		}
	})
}

func TestJoinThatEndsInAnOutageLeavesNothing(t *testing.T) {
	onThree(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s []*zk.Session) {
		err := join(ctx, s[0], "/a", func(context.Context) error {
			for i := range 3 {
				c.Isolate(i)
			}
			return nil
		})
		if err == nil || ctx.Err() != nil {
			t.Fatalf("got %v, want an error at the end of the lease", err)
		}
		time.Sleep(time.Minute)
		c.Heal()
		time.Sleep(time.Minute)
		if _, exists, err := s[0].Exists(ctx, "/a"); exists || err != nil {
			t.Errorf("got %t, %v; want a session without the znode", exists, err)
		}
	})
}

func TestListDropsWhoStopsOrCrashes(t *testing.T) {
	onThree(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s []*zk.Session) {
		lists := make(chan []string, 100)
		go func() {
			defer close(lists)
			follow(ctx, s[0], "/live", func(names []string) { lists <- names })
		}()
		shows := func(want ...string) {
			t.Helper()
			for got := range lists {
				if slices.Equal(got, want) {
					return
				}
			}
			t.Fatalf("the list is never %q", want)
		}
		shows()
		running, stop := context.WithCancel(ctx)
		defer stop()
		go join(running, s[1], "/live/b", untilCanceled)
		go join(ctx, s[2], "/live/c", untilCanceled)
		shows("b", "c")
		stop()
		shows("c")
		must(t, c.Crash(2))
		shows()
	})
}

func TestJoinThatIsCanceledInFlightLeavesNothing(t *testing.T) {
	onThree(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s []*zk.Session) {
		for i := range 3 {
			c.SlowDisk(i, 50*time.Millisecond)
		}
		brief, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		if err := join(brief, s[1], "/b", nil); !zk.MaybeApplied(err) {
			t.Fatalf("got %v, want an unknown outcome", err)
		}
		time.Sleep(time.Second)
		if _, exists, err := s[1].Exists(ctx, "/b"); exists || err != nil {
			t.Errorf("got %t, %v; want no znode", exists, err)
		}
	})
}

func TestBarrierWaitsForAllAndLeavesNoWatch(t *testing.T) {
	onThree(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s []*zk.Session) {
		var all sync.WaitGroup
		began := time.Now()
		for i, name := range workers {
			all.Go(func() {
				if err := meet(ctx, s[i], "/round", name, 3); err != nil || time.Since(began) < 2*time.Second {
					t.Errorf("%s: got %v after %v, want to pass after 2s", name, err, time.Since(began))
				}
			})
			time.Sleep(time.Second)
		}
		all.Wait()
		if watches, err := c.Member(0).Watches(ctx); len(watches) > 0 || err != nil {
			t.Errorf("got %v, %v; want no watch", watches, err)
		}
	})
}

func TestQueueGivesEachItemOnceAndSurvivesBeingEmpty(t *testing.T) {
	onThree(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s []*zk.Session) {
		taken := make(chan string, 100)
		for _, consumer := range s[1:] {
			q, err := openQueue(ctx, consumer, "/app/items")
			must(t, err)
			go func() {
				for item, err := q.take(ctx); err == nil; item, err = q.take(ctx) {
					taken <- string(item)
				}
			}()
		}
		time.Sleep(time.Second)
		q, err := openQueue(ctx, s[0], "/app/items")
		must(t, err)
		for _, idle := range []time.Duration{2 * time.Minute, time.Second} {
			var got, want []string
			for i := range 10 {
				want = append(want, fmt.Sprint(i))
				must(t, q.put(ctx, []byte(want[i])))
			}
			time.Sleep(idle)
			for len(taken) > 0 {
				got = append(got, <-taken)
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}

func TestWaitsEndWithTheirContextOrSession(t *testing.T) {
	for _, want := range []error{context.Canceled, zk.ErrSessionExpired} {
		onThree(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s []*zk.Session) {
			q, err := openQueue(ctx, s[1], "/items")
			must(t, err)
			waiting, cancel := context.WithCancel(ctx)
			defer cancel()
			errs := make(chan error, 3)
			go func() { errs <- follow(waiting, s[1], "/live", func([]string) {}) }()
			go func() { errs <- await(waiting, s[1], "/open") }()
			go func() { _, err := q.take(waiting); errs <- err }()
			time.Sleep(time.Second)
			if errors.Is(want, context.Canceled) {
				cancel()
			} else {
				must(t, c.Expire(ctx, s[1]))
			}
			for range 3 {
				if err := <-errs; !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			}
		})
	}
}
