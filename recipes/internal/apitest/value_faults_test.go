// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// valueWrites are the ways to write a value, each with one write. Those that
// need an existing znode find "0".
var valueWrites = []struct {
	name string
	on   bool // what exists
	call func(ctx context.Context, v *recipes.Value[string]) error
}{
	{"Set, new", false, func(ctx context.Context, v *recipes.Value[string]) error { return v.Set(ctx, "01") }},
	{"Set", true, func(ctx context.Context, v *recipes.Value[string]) error { return v.Set(ctx, "01") }},
	{"SetIf, new", false, func(ctx context.Context, v *recipes.Value[string]) error { return v.SetIf(ctx, "01", zk.Stat{}) }},
	{"SetIf", true, func(ctx context.Context, v *recipes.Value[string]) error {
		_, st, err := v.Get(ctx)
		if err != nil {
			return err
		}
		return v.SetIf(ctx, "01", st)
	}},
	{"Update, new", false, appendOne},
	{"Update", true, appendOne},
}

func appendOne(ctx context.Context, v *recipes.Value[string]) error {
	x, err := v.Update(ctx, func(x string) (string, error) { return x + "1", nil })
	if err == nil && x != "01" {
		err = fmt.Errorf("it has become %q", x)
	}
	return err
}

// The reply to a write is lost. The value is written once, and the call reports
// success or an unknown outcome, never a failure.
func TestValueIsWrittenOnceWhenReplyIsLost(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	type lost struct {
		c               *zktest.Cluster
		s               *zk.Session // of the call
		at, lead, third int         // its member, and the others
		cancel          func()      // the call's context
	}
	for _, fault := range []struct {
		name   string
		drop   int   // replies that are lost; 0: everything that the leader sends to the call's member
		target error // of a call whose outcome is unknown; nil if it succeeds
		do     func(t *testing.T, ctx context.Context, x lost)
	}{
		{"one reply", 1, nil, func(*testing.T, context.Context, lost) {}},
		{"three replies", 3, nil, func(*testing.T, context.Context, lost) {}},
		{"the leader dies", 0, nil, func(t *testing.T, ctx context.Context, x lost) { must(t, crashMember(x.c, x.lead)) }},
		{"the leader hands over", 0, nil, func(t *testing.T, ctx context.Context, x lost) {
			must(t, x.c.Member(x.lead).TransferLeadership(ctx, zktest.Name(x.third)))
		}},
		{"the network heals late", 0, nil, func(t *testing.T, ctx context.Context, x lost) { time.Sleep(20 * time.Second) }},
		{"the session expires", 0, nil, func(t *testing.T, ctx context.Context, x lost) {
			must(t, x.c.Member(x.third).KillSession(ctx, x.s.ID()))
			time.Sleep(2 * x.s.Timeout())
		}},
		{"the session expires and a snapshot tells", 0, nil, func(t *testing.T, ctx context.Context, x lost) {
			must(t, x.c.Member(x.third).KillSession(ctx, x.s.ID()))
			time.Sleep(2 * x.s.Timeout())
			forceSnapshot(t, ctx, x.c, x.at, session(t, ctx, x.c.Member(x.lead)))
			healCluster(x.c)
		}},
		{"a snapshot tells", 0, nil, func(t *testing.T, ctx context.Context, x lost) {
			forceSnapshot(t, ctx, x.c, x.at, session(t, ctx, x.c.Member(x.lead)))
		}},
		{"ctx is canceled", 0, context.Canceled, func(_ *testing.T, _ context.Context, x lost) { x.cancel() }},
		{"the session is closed", 0, nil, func(t *testing.T, _ context.Context, x lost) {
			wants(t, x.s.Close(), zk.ErrUnavailable)
		}},
		{"the member dies", 0, zk.ErrClosed, func(t *testing.T, _ context.Context, x lost) { must(t, crashMember(x.c, x.at)) }},
	} {
		for _, w := range valueWrites {
			t.Run(fault.name+"/"+w.name, func(t *testing.T) {
				testsize.LongUnless(t, fault.name == "one reply" || w.name == "Update")
				bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					x := lost{c: c, lead: leader(t, ctx, c), at: follower(t, ctx, c)}
					x.third = 3 - x.lead - x.at
					var err error
					x.s, err = newSession(ctx, c.Member(x.at), zk.SessionConfig{Timeout: 30 * time.Second})
					must(t, err)
					v := recipes.NewValue[string](x.s, "/v")
					v.Default = "0"
					if w.on {
						must(t, v.Set(ctx, "0"))
					}
					_, err = x.s.Txn(ctx) // by the stream that is to be cut
					must(t, err)
					must(t, c.Quiesce(ctx))
					synctest.Wait() // until that has its reply
					c.DropForwards(x.at, fault.drop)
					if fault.drop == 0 {
						holdClients(c)
						c.Network().Cut(zktest.Name(x.lead), zktest.Name(x.at))
						c.Network().Cut(zktest.Name(x.third), zktest.Name(x.at)) // or it would take over
						first(t, ctx, session(t, ctx, c.Member(x.lead)))
					}
					some, cancel := context.WithCancel(ctx)
					defer cancel()
					x.cancel = cancel
					done := make(chan error, 1)
					go func() { done <- w.call(some, v) }()
					eventually(t, "not committed", func() bool { return dataOf(t, ctx, c.Member(x.third), v.Path).Data == "01" })
					fault.do(t, ctx, x)
					if fault.target == nil {
						healCluster(c)
						must(t, soon(t, "no reply", done))
					} else {
						err := soon(t, "no reply", done)
						wants(t, err, fault.target)
						if !zk.MaybeApplied(err) {
							t.Errorf("it failed with %v, want an error that is MaybeApplied", err)
						}
						healCluster(c)
					}
					for i := range 3 {
						if !c.Up(i) {
							must(t, c.Restart(ctx, i))
							must(t, c.Member(i).Ready(ctx))
						}
					}
					must(t, c.Quiesce(ctx))
					z := dataOf(t, ctx, c.Member(x.third), v.Path)
					if z.Data != "01" || w.on && z.Stat.Version != 1 || !w.on && z.Stat.Version != 0 { // once
						t.Errorf("%q in version %d, want \"01\", written once", z.Data, z.Stat.Version)
					}
				})
			})
		}
	}
}

// One value is used by many goroutines in every way at once; the race detector
// watches.
func TestValueIsSafeForConcurrentUse(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(0, time.Millisecond)
		m := c.Member(0)
		n, v, k := recipes.NewCounter(source(ctx, m), "/n"), recipes.NewValue[[]int](source(ctx, m), "/v"), recipes.NewCache(source(ctx, m), "/")
		e, l := recipes.NewElection(source(ctx, m), "/e"), recipes.NewLatch(source(ctx, m), "/l", 1000)
		must(t, k.Start(ctx))
		some, stop := context.WithCancel(ctx)
		var watchers, all sync.WaitGroup
		for range 8 {
			watchers.Go(func() {
				for range n.Watch(some) {
				}
			})
			watchers.Go(func() {
				for range v.Watch(some) {
				}
			})
			watchers.Go(func() {
				for range k.Changes(some) {
				}
			})
			watchers.Go(func() {
				for range e.Observe(some) {
				}
			})
		}
		for i := range 64 {
			all.Go(func() {
				for range 5 {
					if _, _, err := n.Add(ctx, 1); err != nil {
						t.Error(err)
					}
					if _, err := v.Update(ctx, func(x []int) ([]int, error) { return append(x, i), nil }); err != nil {
						t.Error(err)
					}
					if _, err := l.CountDown(ctx); err != nil {
						t.Error(err)
					}
					k.Get("/n")
					for range k.All() {
					}
				}
			})
		}
		all.Wait()
		list, _, err := v.Get(ctx)
		must(t, err)
		if got := count(t, ctx, n); got != 320 || len(list) != 320 {
			t.Errorf("got %d, %d, want 320 for both", got, len(list))
		}
		stop()
		watchers.Wait()
		k.Close()
	})
}

// A value that is changed while its watcher is suspended is not kept stale;
// version 0 is a change like any other.
//
// Bug to avoid: a shared value stays stale (CURATOR-311, CURATOR-329).
func TestWatchSeesChangeDuringSuspension(t *testing.T) {
	bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		own, err := source(ctx, c.Member(at)).Session(ctx)
		must(t, err)
		some, stop := context.WithCancel(ctx)
		got := stream(some, recipes.NewValue[int](source(ctx, c.Member(at)), "/v"))
		soon(t, "nothing", got)
		s, err := newSession(ctx, c.Member((at+1)%3), zk.SessionConfig{Timeout: 2 * time.Minute})
		must(t, err)
		v := recipes.NewValue[int](s, "/v")
		must(t, v.Set(ctx, 1))
		soon(t, "nothing", got)
		isolateMember(c, at)
		eventually(t, "not suspended", func() bool { return own.State() == zk.StateSuspended })
		must(t, s.Delete(ctx, "/v", zk.AnyVersion))
		must(t, v.Set(ctx, 2)) // in version 0, as before
		healCluster(c)
		for y := soon(t, "nothing", got); y.v != 2; y = soon(t, "nothing", got) {
			if y.err != nil || y.v == 1 {
				t.Fatalf("got %+v, want another value than 1", y)
			}
		}
		stop()
		for range got {
		}
	})
}

// Update writes on a goroutine of its own, which the read must not overtake.
func TestSyncWaitsForAnUpdateThatHasTimedOut(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		v := recipes.NewValue[int](s, "/n")
		for want := 1; want <= 10; want++ {
			c.StallDisk(0, 500*time.Millisecond)
			brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			_, err := v.Update(brief, func(int) (int, error) { return want, nil })
			cancel()
			if !zk.MaybeApplied(err) {
				t.Fatalf("got %v, want an unknown outcome", err)
			}
			must(t, s.Sync(ctx))
			if got, _, err := v.Get(ctx); got != want {
				t.Fatalf("got %d, %v, want %d", got, err, want)
			}
			time.Sleep(time.Second)
		}
	})
}
