// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// expire ends the shared session of a member, as a partition does that lasts too long.
func expire(t *testing.T, ctx context.Context, c *zktest.Cluster, i int) {
	t.Helper()
	s, err := c.Member(i).Session(ctx)
	must(t, err)
	must(t, c.Expire(ctx, s))
}

// A queue's workers go on after an expiry, and acknowledge what they have done after they were told to stop.
func TestWork(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[int](c.Member(0), "/app/jobs")
		some, stop := context.WithCancel(ctx)
		var mu sync.Mutex
		times := map[int]int{}
		begun, done := make(chan int, 100), make(chan error, 1)
		finish := make(chan struct{})
		go func() {
			done <- jobs.Work(some, 2, recipes.Retry[int]{}, func(ctx context.Context, m *recipes.Message[int]) error {
				mu.Lock()
				times[m.Value]++
				mu.Unlock()
				begun <- m.Value
				switch m.Value {
				case 1: // is in the middle of it when its session expires, and when it is told to stop
					<-ctx.Done()
					return fmt.Errorf("job 1: %w", ctx.Err())
				case 8: // is told to stop, and comes to an end all the same
					<-finish
				}
				return nil
			})
		}()
		must(t, jobs.Put(ctx, 0))
		must(t, jobs.Put(ctx, 1))
		soon(t, "nobody works", begun)
		soon(t, "nobody works", begun)
		expire(t, ctx, c, 0)
		if again := soon(t, "it does not go on", begun); again != 1 {
			t.Errorf("%d is worked on", again)
		}
		other := recipes.NewQueue[int](c.Member(1), "/app/jobs")
		must(t, other.Put(ctx, 8))
		soon(t, "nobody works", begun)
		time.Sleep(time.Minute)
		stop()
		close(finish)
		err := soon(t, "it does not stop", done)
		if !recipes.Ended(some, err) {
			t.Errorf("%v", err)
		}
		must(t, c.Quiesce(ctx))
		left, err := other.Len(ctx)
		must(t, err)
		if left != 1 { // 1 was given back; 8 is done, although ctx had ended
			t.Errorf("%d items are left", left)
		}
		m, err := other.Receive(ctx) // at once: no claim is left
		must(t, err)
		if m.Value != 1 || !m.Redelivered() {
			t.Errorf("%d is left, redelivered: %v", m.Value, m.Redelivered())
		}
		must(t, m.Ack(ctx))
	})
}

// What fails is received again, later each time, and goes where it is looked after when it has failed too often.
func TestWorkRetries(t *testing.T) {
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator, recipes.CuratorDelay} {
		t.Run(layout.String(), func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				jobs, failed := recipes.NewQueue[string](c.Member(0), "/app/jobs"), recipes.NewQueue[string](c.Member(0), "/app/failed")
				jobs.Layout = layout
				some, stop := context.WithCancel(ctx)
				done := make(chan error, 1)
				var at []time.Duration
				var counts []int
				began := time.Now()
				go func() {
					done <- jobs.Work(some, 1, recipes.Retry[string]{After: time.Second, Times: 4, Failed: failed}, func(_ context.Context, m *recipes.Message[string]) error {
						at, counts = append(at, time.Since(began).Round(time.Second)), append(counts, m.Deliveries())
						return errors.New("no")
					})
				}()
				must(t, jobs.Put(ctx, "bad"))
				m, err := failed.Receive(ctx)
				must(t, err)
				if m.Value != "bad" || !slices.Equal(at, []time.Duration{0, time.Second, 3 * time.Second, 7 * time.Second}) || !slices.Equal(counts, []int{1, 2, 3, 4}) {
					t.Errorf("%q after %v, %v", m.Value, at, counts)
				}
				if n, err := jobs.Len(ctx); n != 0 || err != nil {
					t.Errorf("%d are left, %v", n, err)
				}
				must(t, m.Close())
				stop()
				wants(t, soon(t, "it does not stop", done), context.Canceled)
			})
		})
	}
}

func TestWorkRejectsBadArguments(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](c.Member(0), "/app/jobs")
		none := func(context.Context, *recipes.Message[string]) error { return nil }
		for _, err := range []error{
			jobs.Work(ctx, 0, recipes.Retry[string]{}, none), jobs.Work(ctx, 1, recipes.Retry[string]{}, nil),
			jobs.Work(ctx, 1, recipes.Retry[string]{Times: 1}, none), jobs.Work(ctx, 1, recipes.Retry[string]{After: -1}, none),
		} {
			wants(t, err, zk.ErrBadArguments)
		}
		s := session(t, ctx, c.Member(0))
		must(t, s.Close())
		wants(t, recipes.NewQueue[string](s, "/app/jobs").Work(ctx, 1, recipes.Retry[string]{}, none), zk.ErrClosed)
	})
}

// What waits or holds something goes on after it was lost; what can only come again ends it.
func TestAgain(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		some, stop := context.WithCancel(ctx)
		lock := recipes.NewLock(c.Member(0), "/app/job")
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
		line := inLine(t, ctx, lock)
		must(t, lock.Break(ctx, line[0]))
		soon(t, "the job runs nowhere", begun)
		stop()
		if err := soon(t, "it does not stop", done); !recipes.Ended(some, err) {
			t.Errorf("%v", err)
		}
		eventually(t, "the lock is not free", func() bool { return len(inLine(t, ctx, lock)) == 0 })
		real, calls := errors.New("real"), 0
		wants(t, recipes.Again(ctx, func(context.Context) error { calls++; return real }), real)
		must(t, recipes.Again(ctx, func(context.Context) error { calls++; return nil }))
		s := session(t, ctx, c.Member(1))
		must(t, c.Expire(ctx, s))
		wants(t, recipes.Again(ctx, func(ctx context.Context) error { return recipes.NewBarrier(s, "/gate").Wait(ctx) }), zk.ErrSessionExpired)
		wants(t, recipes.Again(ctx, nil), zk.ErrBadArguments)
		wants(t, recipes.Again(ctx, func(context.Context) error { return recipes.ErrBroken }), recipes.ErrBroken) // it is gone for good
		if calls != 2 {
			t.Errorf("%d calls", calls)
		}
	})
}

// The loss of a right is not taken for the end of the caller's context, which lives.
func TestLossIsNoCancellation(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		real := errors.New("real")
		lock := recipes.NewLock(c.Member(0), "/app/job")
		err := lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
			must(t, lock.Break(ctx, inLine(t, ctx, lock)[0]))
			<-ctx.Done()
			return fmt.Errorf("%w: %w", real, ctx.Err())
		})
		wants(t, err, recipes.ErrLost, real)
		if errors.Is(err, context.Canceled) {
			t.Errorf("%v passes for an ended context", err)
		}
	})
}

// Every right is given back when its function has returned, panicked, or was told to stop.
func TestDoEveryRight(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		jobs := recipes.NewQueue[string](m, "/app/jobs")
		must(t, jobs.Put(ctx, "job"))
		held := func(acquire func(context.Context) (*recipes.Held, error)) func(ctx context.Context, fn func(context.Context) error) error {
			return func(ctx context.Context, fn func(context.Context) error) error {
				return recipes.Do(ctx, acquire, func(ctx context.Context, h *recipes.Held) error {
					if !h.Valid() {
						t.Error("it is not held")
					}
					return fn(ctx)
				})
			}
		}
		rw := recipes.NewRWLock(m, "/app/rw")
		gate := recipes.NewBarrier(m, "/app/gate")
		for name, do := range map[string]func(ctx context.Context, fn func(context.Context) error) error{
			"Lock":      held(recipes.NewLock(m, "/app/lock").Acquire),
			"write":     held(rw.Lock),
			"read":      held(rw.TryRLock),
			"Semaphore": held(recipes.NewSemaphore(m, "/app/sem", 1).Acquire),
			"LockAll": held(func(ctx context.Context) (*recipes.Held, error) {
				return recipes.LockAll(ctx, m, "/app/a", "/app/b")
			}),
			"TimedLease": held(recipes.NewTimedLease(m, "/app/lease", "me", time.Hour).Try),
			"Election": func(ctx context.Context, fn func(context.Context) error) error {
				campaign := func(ctx context.Context) (*recipes.Leadership, error) {
					return recipes.NewElection(m, "/app/election").Campaign(ctx, []byte("me"))
				}
				return recipes.Do(ctx, campaign, func(ctx context.Context, l *recipes.Leadership) error {
					return errors.Join(l.Proclaim(ctx, nil), fn(ctx))
				})
			},
			"Queue": func(ctx context.Context, fn func(context.Context) error) error {
				return recipes.Do(ctx, jobs.Receive, func(ctx context.Context, _ *recipes.Message[string]) error { return fn(ctx) })
			},
			"Barrier": gate.Do,
		} {
			real := errors.New("real")
			wants(t, do(ctx, func(context.Context) error { return real }), real)
			func() {
				defer func() { recover() }()
				do(ctx, func(context.Context) error { panic("a bug") })
			}()
			some, stop := context.WithCancel(ctx)
			err := do(some, func(ctx context.Context) error { stop(); <-ctx.Done(); return ctx.Err() })
			if !recipes.Ended(some, err) {
				t.Errorf("%s: %v", name, err)
			}
			quick, cancel := context.WithTimeout(ctx, time.Second)
			if err := do(quick, func(context.Context) error { return nil }); err != nil {
				t.Errorf("%s was not given back: %v", name, err)
			}
			cancel()
		}
		if _, up, err := session(t, ctx, m).Exists(ctx, "/app/gate"); up || err != nil {
			t.Error("the gate is shut for everybody")
		}
		wants(t, recipes.Do(ctx, rw.Lock, nil), zk.ErrBadArguments)
		wants(t, gate.Do(ctx, nil), zk.ErrBadArguments)
	})
}

// What is acknowledged, or lifted, when the program was told to stop is so: nobody has to think of another context.
func TestGivenUpAtShutdown(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		jobs, gate := recipes.NewQueue[string](c.Member(at), "/app/jobs"), recipes.NewBarrier(c.Member(at), "/app/gate")
		must(t, jobs.PutAll(ctx, "a", "b"))
		must(t, gate.Set(ctx))
		a, err := jobs.Receive(ctx)
		must(t, err)
		b, err := jobs.Receive(ctx)
		must(t, err)
		stopped, stop := context.WithCancel(ctx)
		stop()
		must(t, a.Ack(stopped))
		must(t, gate.Lift(stopped))
		must(t, gate.Wait(ctx))
		c.Isolate(at)
		began := time.Now()
		err = b.Ack(stopped)
		if took := time.Since(began); !recipes.Ended(stopped, err) || !zk.MaybeApplied(err) || took > 2*time.Second {
			t.Errorf("%v, after %v", err, took)
		}
		c.Heal()
		must(t, b.Ack(ctx)) // tells
		if n, err := jobs.Len(ctx); n != 0 || err != nil {
			t.Errorf("%d are left, %v", n, err)
		}
	})
}

// What is given up without a context is gone when Close has returned, at a shutdown too.
func TestCloseNeedsNoContext(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		h, err := recipes.NewLock(m, "/app/lock").Acquire(ctx)
		must(t, err)
		here, kept := recipes.NewPresence(m, "/app/here", nil), recipes.NewTTLPresence(m, "/app/kept", time.Minute)
		must(t, here.Start(ctx))
		must(t, kept.Start(ctx))
		web, err := recipes.NewRegistry[string](m, "/app/services").Offer(ctx, "web", "[::1]:80", "")
		must(t, err)
		for range 2 {
			for _, end := range []func() error{h.Close, here.Close, kept.Close, web.Close} {
				must(t, end())
			}
		}
		for _, path := range below(t, ctx, m, "/app") {
			if path != "/app/lock" && path != "/app/kept" && path != "/app/services" && path != "/app/services/web" {
				t.Errorf("%s is left", path)
			}
		}
	})
}

// A configuration is at hand, through expiries, and bytes that make no sense do not take the last good one away.
func TestLive(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		v, far := recipes.NewValue[settings](c.Member(0), "/app/conf"), recipes.NewValue[settings](c.Member(1), "/app/conf")
		v.Default = settings{Workers: 4, Hosts: []string{"a"}}
		some, stop := context.WithCancel(ctx)
		live, err := v.Live(some)
		must(t, err)
		live.Get().Hosts[0] = "changed"
		is := func(workers int, bad bool) {
			t.Helper()
			eventually(t, fmt.Sprint("it is not ", workers), func() bool { return live.Get().Workers == workers && (live.Err() != nil) == bad })
		}
		is(4, false)
		if live.Get().Hosts[0] != "a" {
			t.Error("Get returned what is not the caller's own")
		}
		changed := live.Changed()
		must(t, far.Set(ctx, settings{Workers: 5}))
		soon(t, "nobody is told", changed)
		is(5, false)
		_, err = session(t, ctx, c.Member(1)).Set(ctx, "/app/conf", []byte("nonsense"), zk.AnyVersion)
		must(t, err)
		is(5, true)
		late, err := v.Live(some) // a start with nonsense: it is told, and may go on with the default
		if _, bad := errors.AsType[*recipes.DecodeError](err); !bad || late.Get().Workers != 4 || late.Err() == nil {
			t.Errorf("%+v, %v", late, err)
		}
		must(t, far.Set(ctx, settings{Workers: 6}))
		is(6, false)
		eventually(t, "the late one does not follow", func() bool { return late.Get().Workers == 6 && late.Err() == nil })
		expire(t, ctx, c, 0)
		must(t, far.Set(ctx, settings{Workers: 7}))
		is(7, false)
		stop()
		synctest.Wait()
		is(7, true) // the value stays, and Err says that it is no longer followed
	})
}

// An instance is found where it said it is, in either family of addresses, and one that fails is passed over without further ado.
func TestOffer(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		services := recipes.NewRegistry[string](c.Member(0), "/app/services")
		want := []string{"10.0.0.7:80", "[2001:db8::1]:443", "web.example:8080"}
		for _, addr := range want {
			in, err := services.Offer(ctx, "web", addr, "")
			must(t, err)
			defer in.Close()
		}
		for _, bad := range []string{"", "10.0.0.7", ":80", "2001:db8::1:80", "a:b", "a:0", "a:70000"} {
			_, err := services.Offer(ctx, "web", bad, "")
			wants(t, err, zk.ErrBadArguments)
		}
		web := services.Provider("web", nil)
		var got []string
		down := errors.New("down")
		for range 12 {
			err := web.Do(ctx, func(_ context.Context, in recipes.Instance[string]) error {
				if host, _, err := net.SplitHostPort(in.HostPort()); err != nil || host != in.Address {
					t.Errorf("%q, %v", in.HostPort(), err)
				}
				if in.HostPort() == want[0] {
					return down
				}
				got = append(got, in.HostPort())
				return nil
			})
			if err != nil {
				wants(t, err, down)
			}
		}
		if len(got) != 10 {
			t.Errorf("the one that fails was asked %d times", 12-len(got))
		}
		slices.Sort(got)
		if got = slices.Compact(got); !slices.Equal(got, []string{want[1], want[2]}) {
			t.Errorf("%q", got)
		}
	})
}

// Nobody, on whatever member, gets more through than the rate allows; those who wait are let through in time.
func TestRate(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const events, per = 20, 2 * time.Second
		var mu sync.Mutex
		var at []time.Time
		during, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		var all sync.WaitGroup
		for i := range 12 {
			r := recipes.NewRate(c.Member(i%3), "/app/rate", events, per)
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
					t.Fatalf("%d events within %v", j-i+1, took)
				}
			}
		}
		if len(at) < 200 || len(at) > 221 {
			t.Errorf("%d events in 20 s", len(at))
		}
		time.Sleep(2 * per)
		r := recipes.NewRate(c.Member(0), "/app/rate", events, per)
		r.Burst = 3
		for i := range 4 {
			if ok, err := r.Take(ctx, 1); ok != (i < 3) || err != nil {
				t.Errorf("the one after %d: %v, %v", i, ok, err)
			}
		}
		for _, bad := range []*recipes.Rate{{Session: c.Member(0), Path: "/r", Events: 1}, {Session: c.Member(0), Path: "/r", Per: 1}} {
			wants(t, bad.Wait(ctx, 1), zk.ErrBadArguments)
		}
		wants(t, r.Wait(ctx, 0), zk.ErrBadArguments)
		must(t, recipes.NewValue[string](c.Member(0), "/app/rate").Set(ctx, "soon"))
		_, err := r.Take(ctx, 1)
		if _, ok := errors.AsType[*recipes.DecodeError](err); !ok {
			t.Errorf("%v", err)
		}
	})
}

// A tree has no session to look after, and recipes take it for one that never ends.
func TestTree(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		app := recipes.NewTree(c.Member(0), "/app")
		some, stop := context.WithCancel(ctx)
		seen := make(chan string, 100)
		go func() {
			defer close(seen)
			for z, err := range app.Watch(some, "/a/b") {
				if err != nil {
					return
				}
				seen <- z.Data
			}
		}()
		soon(t, "nothing is shown", seen)
		for i := range 3 {
			want := fmt.Sprint(i)
			must(t, app.Put(ctx, "/a/b", []byte(want)))
			data, st, err := app.Get(ctx, "/a/b")
			if string(data) != want || err != nil {
				t.Errorf("%q, %v", data, err)
			}
			if got := soon(t, "the change is not shown", seen); got != want {
				t.Errorf("%q is shown", got)
			}
			_, err = app.Set(ctx, "/a/b", []byte("x"), st.Version)
			must(t, err)
			soon(t, "the change is not shown", seen)
			_, err = app.Txn(ctx, zk.OpCheck("/a/b", st.Version))
			wants(t, err, zk.ErrBadVersion)
			must(t, recipes.NewLock(app, "/lock").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
				if h.Path()[:6] != "/lock/" {
					t.Errorf("%s is locked", h.Path())
				}
				return nil
			}))
			expire(t, ctx, c, 0)
		}
		_, err := app.Create(ctx, "/c", nil, zk.Ephemeral)
		must(t, err)
		if names, err := app.Children(ctx, "/"); !slices.Contains(names, "c") || err != nil {
			t.Errorf("%q, %v", names, err)
		}
		must(t, app.Delete(ctx, "/c", zk.AnyVersion))
		if _, ok, err := app.Exists(ctx, "/c"); ok || err != nil {
			t.Errorf("%v, %v", ok, err)
		}
		stop()
		for range seen {
		}
	})
}

// Raw stores bytes as they are.
func TestRaw(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := &recipes.Queue[[]byte]{Session: c.Member(0), Path: "/app/raw", Codec: recipes.Raw{}}
		must(t, q.Put(ctx, []byte("\x00\xff")))
		z := dataOf(t, ctx, c.Member(0), below(t, ctx, c.Member(0), "/app/raw/entries")[0])
		got, err := q.Take(ctx)
		if z.Data != "\x00\xff" || string(got) != z.Data || err != nil {
			t.Errorf("%q, stored as %q, %v", got, z.Data, err)
		}
	})
}
