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
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// interval is what one Add has counted.
type interval struct{ before, after int64 }

// sequential checks that intervals of positive deltas lie end to end, from
// first on (CNT-S1).
func sequential(t *testing.T, first int64, list []interval) (last int64) {
	t.Helper()
	slices.SortFunc(list, func(a, b interval) int { return int(a.before - b.before) })
	for _, i := range list {
		if i.before != first {
			t.Fatalf("an Add from %d to %d, want it to begin at %d", i.before, i.after, first)
		}
		first = i.after
	}
	return first
}

func count(t *testing.T, ctx context.Context, n *recipes.Counter) int64 {
	t.Helper()
	v, err := n.Get(ctx)
	must(t, err)
	return v
}

func TestCounterStoresEachEncoding(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for e, stored := range map[recipes.Encoding]string{
			recipes.Int64BE: "\xff\xff\xff\xff\xff\xff\xff\xfe", recipes.Int32BE: "\xff\xff\xff\xfe", recipes.ASCII: "-2",
		} {
			n := recipes.NewCounter(s, "/counters/"+e.String())
			n.Encoding, n.Initial = e, 7
			if v := count(t, ctx, n); v != 7 {
				t.Errorf("initially %d, want 7", v)
			}
			if _, ok, _ := s.Exists(ctx, n.Path); ok {
				t.Error("the znode exists after a read, want it absent")
			}
			before, after, err := n.Add(ctx, 3)
			if before != 7 || after != 10 || err != nil {
				t.Errorf("got %d, %d, %v, want 7, 10", before, after, err)
			}
			before, after, err = n.Add(ctx, -12)
			if before != 10 || after != -2 || err != nil {
				t.Errorf("got %d, %d, %v, want 10, -2", before, after, err)
			}
			if data, _, err := s.Get(ctx, n.Path); string(data) != stored || err != nil {
				t.Errorf("%v is stored as %q, %v, want %q", e, data, err, stored)
			}
			if v := count(t, ctx, n); v != -2 {
				t.Errorf("got %d, want -2", v)
			}
			if before, after, err = n.Add(ctx, 0); before != -2 || after != -2 || err != nil {
				t.Errorf("got %d, %d, %v, want -2, -2", before, after, err)
			}
			if ok, err := n.CompareAndSwap(ctx, 5, 6); ok || err != nil {
				t.Errorf("got %v, %v, want no swap", ok, err)
			}
			if ok, err := n.CompareAndSwap(ctx, -2, 6); !ok || err != nil {
				t.Errorf("got %v, %v, want a swap", ok, err)
			}
			must(t, n.Set(ctx, 1))
			if v := count(t, ctx, n); v != 1 {
				t.Errorf("got %d, want 1", v)
			}
			must(t, s.Delete(ctx, n.Path, zk.AnyVersion))
			must(t, n.Set(ctx, 2))
			if _, err = s.Set(ctx, n.Path, nil, zk.AnyVersion); err != nil {
				t.Fatal(err)
			}
			if before, after, err = n.Add(ctx, 1); before != 7 || after != 8 || err != nil { // of empty data
				t.Errorf("got %d, %d, %v, want 7, 8", before, after, err)
			}
			if e.String() == "unknown" {
				t.Error("an encoding prints as unknown, want its name")
			}
		}
		for _, bad := range []*recipes.Counter{{Path: "/c"}, {Session: s, Path: "c"}, {Session: s, Path: "/c", Encoding: 9}, {Session: s, Path: "/"}} {
			_, err := bad.Get(ctx)
			wants(t, err, zk.ErrBadArguments)
			_, _, err = bad.Add(ctx, 1)
			wants(t, err, zk.ErrBadArguments)
			wants(t, bad.Set(ctx, 1), zk.ErrBadArguments)
			_, err = bad.CompareAndSwap(ctx, 1, 2)
			wants(t, err, zk.ErrBadArguments)
			_, err = bad.Block(ctx, 2)
			wants(t, err, zk.ErrBadArguments)
		}
		_, err := recipes.NewCounter(s, "/c").Block(ctx, 0)
		wants(t, err, zk.ErrBadArguments)
		_, _, err = recipes.NewCounter(s, "/c").Add(nil, 1)
		wants(t, err, zk.ErrBadArguments)
	})
}

// A value that does not fit is refused, and changes nothing; in a batch it is
// refused alone.
func TestCounterOverflow(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for e, most := range map[recipes.Encoding]int64{recipes.Int64BE: math.MaxInt64, recipes.Int32BE: math.MaxInt32, recipes.ASCII: math.MaxInt64} {
			n := recipes.NewCounter(s, "/"+e.String())
			n.Encoding = e
			must(t, n.Set(ctx, most-1))
			_, _, err := n.Add(ctx, 2) // CNT-S4
			wants(t, err, recipes.ErrOverflow)
			if v := count(t, ctx, n); v != most-1 {
				t.Errorf("got %d, want %d", v, most-1)
			}
			var all sync.WaitGroup
			var failed, fine int
			var mu sync.Mutex
			for range 5 {
				all.Go(func() {
					_, after, err := n.Add(ctx, 1)
					mu.Lock()
					defer mu.Unlock()
					if errors.Is(err, recipes.ErrOverflow) {
						failed++
					} else if err == nil && after == most {
						fine++
					}
				})
			}
			all.Wait()
			if failed != 4 || fine != 1 {
				t.Errorf("%d failed, %d did not, want 4 and 1", failed, fine)
			}
			must(t, n.Set(ctx, -most))
			_, _, err = n.Add(ctx, -2)
			wants(t, err, recipes.ErrOverflow)
			_, _, err = n.Add(ctx, -1)
			must(t, err)
			_, err = n.Block(ctx, math.MaxInt64)
			if e == recipes.Int32BE {
				wants(t, err, recipes.ErrOverflow)
			}
		}
		n := recipes.NewCounter(s, "/n")
		n.Encoding = recipes.Int32BE
		wants(t, n.Set(ctx, math.MaxInt32+1), recipes.ErrOverflow)
		_, err := n.CompareAndSwap(ctx, 0, math.MinInt32-1)
		wants(t, err, recipes.ErrOverflow)
		n.Initial = math.MaxInt64
		_, err = n.Get(ctx)
		wants(t, err, recipes.ErrOverflow)
	})
}

// Data that is not a number gives an error with its path, and stays until the
// counter is set.
func TestCounterBadBytes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for e, bad := range map[recipes.Encoding][]string{
			recipes.Int64BE: {"1234567", "123456789", "\x00", "10000000", "1000000\n", "-10000\r\n", "\ufeff10000"}, recipes.Int32BE: {"12345678", "123"}, recipes.ASCII: {"x", "1.5", " 1", "9223372036854775808", "0x1"},
		} {
			n := recipes.NewCounter(s, "/"+e.String())
			n.Encoding = e
			must(t, n.Set(ctx, 1))
			for _, data := range bad {
				st, err := s.Set(ctx, n.Path, []byte(data), zk.AnyVersion)
				must(t, err)
				_, get := n.Get(ctx)
				_, _, add := n.Add(ctx, 1)
				_, swap := n.CompareAndSwap(ctx, 1, 2)
				for _, err := range []error{get, add, swap} {
					decode, ok := errors.AsType[*recipes.DecodeError](err)
					if !ok || decode.Path != n.Path || decode.Zxid != st.Mzxid {
						t.Errorf("%v of %q: %v, want a DecodeError of %s at %v", e, data, err, n.Path, st.Mzxid)
					}
				}
				if got, now, _ := s.Get(ctx, n.Path); string(got) != data || now.Version != st.Version {
					t.Errorf("%q was replaced by %q, want it unchanged", data, got)
				}
			}
			must(t, n.Set(ctx, 5))
			if v := count(t, ctx, n); v != 5 {
				t.Errorf("got %d, want 5", v)
			}
		}
	})
}

// A counter never writes what it would refuse as typed text. Curator's four bytes
// pass through digits as they count.
func TestCounterReadsAllThatItWrites(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		const digits = 0x3130303030303030 // "10000000"
		n := recipes.NewCounter(s, "/long")
		wants(t, n.Set(ctx, digits), recipes.ErrOverflow)
		must(t, n.Set(ctx, digits-1))
		for _, step := range [][2]int64{{1, digits + 10}, {-1, digits - 1}} {
			if _, after, err := n.Add(ctx, step[0]); err != nil || after != step[1] {
				t.Errorf("got %d, %v, want %d", after, err, step[1])
			}
		}

		_, err := s.Create(ctx, "/int", []byte("1000"), zk.Persistent)
		must(t, err)
		n = &recipes.Counter{Session: s, Path: "/int", Encoding: recipes.Int32BE}
		if _, after, err := n.Add(ctx, 1); err != nil || after != 0x31303031 {
			t.Errorf("got %d, %v, want %d", after, err, 0x31303031)
		}
	})
}

// Calls on one Counter are combined; those of several processes interfere, and
// still each counts once.
func TestCounterCombines(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, 3*time.Millisecond)
		const goroutines, rounds = 64, 5
		entries := func() zk.Zxid {
			must(t, c.Quiesce(ctx))
			return c.Member(0).Applied()
		}
		for members := 1; members <= 3; members++ { // CNT-L1
			var mu sync.Mutex
			var list []interval
			var all sync.WaitGroup
			path := fmt.Sprint("/c", members)
			var counters []*recipes.Counter
			for m := range members {
				counters = append(counters, recipes.NewCounter(session(t, ctx, c.Member(m)), path))
			}
			z := entries()
			for _, n := range counters {
				for range goroutines {
					all.Go(func() {
						for range rounds {
							before, after, err := n.Add(ctx, 2)
							if err != nil {
								t.Error(err)
							}
							mu.Lock()
							list = append(list, interval{before, after})
							mu.Unlock()
						}
					})
				}
			}
			all.Wait()
			spent := entries() - z
			if last := sequential(t, 0, list); last != int64(2*goroutines*rounds*members) { // CNT-S1
				t.Errorf("the last is %d, want %d", last, 2*goroutines*rounds*members)
			}
			t.Logf("%d processes with %d goroutines each: %d entries for %d additions", members, goroutines, spent, len(list))
			if members == 1 && spent > 2*rounds {
				t.Errorf("%d entries for %d additions of one process, want at most %d", spent, len(list), 2*rounds)
			}
			if spent > zk.Zxid(20*rounds*members) {
				t.Errorf("%d entries for %d additions, want at most %d", spent, len(list), 20*rounds*members)
			}
		}
		s := session(t, ctx, c.Member(0))
		eventually(t, "somebody is left in the wait queue", func() bool { st, _, _ := s.Exists(ctx, "/c3-lock"); return st.NumChildren == 0 })
	})
}

// The cost of a counter matches its comment.
func TestCounterCost(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		s, m := session(t, ctx, c.Member(at)), c.Member(at)
		n := recipes.NewCounter(s, "/c")
		costs := func(what string, entries, linear, watches int64, fn func()) {
			t.Helper()
			if p := spendOn(m, fn); p.Entries != entries || p.Rounds != linear || p.Watches != watches {
				t.Errorf("%s: %+v, want %d entries, %d rounds, %d watches", what, p, entries, linear, watches)
			}
		}
		costs("the first add", 1, 0, 0, func() { n.Add(ctx, 1) })
		costs("add", 1, 0, 0, func() { n.Add(ctx, 1) })
		costs("get", 0, 0, 0, func() { n.Get(ctx) })
		costs("set", 1, 0, 0, func() { n.Set(ctx, 10) })
		costs("swap", 1, 0, 0, func() { n.CompareAndSwap(ctx, 10, 11) })
		costs("no swap", 0, 1, 0, func() { n.CompareAndSwap(ctx, 10, 11) })
		costs("block", 1, 0, 0, func() {
			b, err := n.Block(ctx, 1000)
			must(t, err)
			for range 1000 {
				b.Next()
			}
		})
		some, stop := context.WithCancel(ctx)
		costs("watch", 0, 0, 2, func() { // one, for data and for children
			go func() {
				for range n.Watch(some) {
				}
			}()
			synctest.Wait()
		})
		stop()
		synctest.Wait()
		if w := m.Stats().Watches; w != 0 {
			t.Errorf("%d watches are left, want none", w)
		}
	})
}

// Blocks overlap neither each other nor the results of Add.
func TestCounterBlocksDoNotOverlap(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var mu sync.Mutex
		seen := map[int64]bool{}
		note := func(v int64) {
			mu.Lock()
			defer mu.Unlock()
			if seen[v] {
				t.Errorf("%d was returned twice", v)
			}
			seen[v] = true
		}
		var all sync.WaitGroup
		for m := range 3 {
			n := recipes.NewCounter(source(ctx, c.Member(m)), "/ids")
			for range 4 {
				all.Go(func() {
					b, err := n.Block(ctx, 50)
					if err != nil {
						t.Error(err)
						return
					}
					var users sync.WaitGroup
					for range 3 {
						users.Go(func() {
							for {
								v, ok := b.Next()
								if !ok {
									return
								}
								note(v)
							}
						})
					}
					users.Wait()
					if _, ok := b.Next(); ok {
						t.Error("got an id from a block that is used up, want none")
					}
					_, v, err := n.Add(ctx, 1)
					if err != nil {
						t.Error(err)
					}
					note(v)
				})
			}
		}
		all.Wait()
		for v := range int64(3 * 4 * 51) {
			if !seen[v+1] {
				t.Errorf("%d is missing", v+1)
			}
		}
	})
}

// Canceling one caller does not affect the others. Its error says whether it
// may have counted.
func TestCounterCancelAffectsOneCaller(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		s, err := newSession(ctx, c.Member(at), zk.SessionConfig{Timeout: time.Minute})
		must(t, err)
		n := recipes.NewCounter(s, "/c")
		must(t, n.Set(ctx, 0))
		why := errors.New("why")
		some, cancel := context.WithCancelCause(ctx)
		others, cancelOthers := context.WithCancelCause(ctx)
		isolateMember(c, at)
		type result struct {
			interval
			err error
		}
		adds := func(ctx context.Context, count int) <-chan result {
			ch := make(chan result, count)
			for range count {
				go func() {
					before, after, err := n.Add(ctx, 1)
					ch <- result{interval{before, after}, err}
				}()
				synctest.Wait()
			}
			return ch
		}
		leaving, staying := adds(some, 1), adds(ctx, 1) // the first is written alone, and the second waits with the later ones
		also := adds(others, 3)
		time.Sleep(time.Second)
		began := time.Now()
		cancelOthers(why)
		for range 3 {
			r := soon(t, "it waits", also)
			wants(t, r.err, context.Canceled, why)
			if zk.MaybeApplied(r.err) { // CNT-S2
				t.Errorf("got %v, want an error that is not MaybeApplied: it was not even sent", r.err)
			}
		}
		cancel(why) // once no caller waits for the first, the second is written
		r := soon(t, "it waits", leaving)
		wants(t, r.err, context.Canceled, why)
		if !zk.MaybeApplied(r.err) {
			t.Errorf("got %v, want an error that says the outcome is unknown", r.err)
		}
		if time.Now() != began {
			t.Errorf("ended after %v, want at once", time.Since(began))
		}
		healCluster(c)
		r = soon(t, "it waits", staying)
		must(t, r.err)
		must(t, c.Quiesce(ctx))
		if v := count(t, ctx, n); v != r.after || v < 1 || v > 2 {
			t.Errorf("%d after %+v, want what it returned, 1 or 2", v, r)
		}
		_, _, err = n.Add(some, 1)
		wants(t, err, context.Canceled, why)
		if zk.MaybeApplied(err) {
			t.Errorf("got %v, want a known outcome", err)
		}
	})
}

// The rows of the table of reactions.
func TestCounterEvents(t *testing.T) {
	t.Run("the session expires", func(t *testing.T) {
		bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			s, err := source(ctx, c.Member(at)).Session(ctx)
			must(t, err)
			bound, free := recipes.NewCounter(s, "/c"), recipes.NewCounter(source(ctx, c.Member(at)), "/c")
			must(t, free.Set(ctx, 3))
			must(t, c.Expire(ctx, s))
			_, _, err = bound.Add(ctx, 1)
			wants(t, err, zk.ErrSessionExpired)
			if zk.MaybeApplied(err) {
				t.Errorf("got %v, want a known outcome", err)
			}
			if before, _, err := free.Add(ctx, 1); before != 3 || err != nil { // the value stays
				t.Errorf("got %d, %v, want 3", before, err)
			}
		})
	})
	t.Run("the leader dies after it has committed", func(t *testing.T) {
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			n := 0
			for range 4 {
				l := leader(t, ctx, c)
				at, third := (l+1)%3, (l+2)%3
				must(t, c.Quiesce(ctx))
				counter := recipes.NewCounter(source(ctx, c.Member(at)), "/c")
				if _, err := source(ctx, c.Member(at)).Session(ctx); err != nil {
					t.Fatal(err)
				}
				must(t, c.Quiesce(ctx))
				holdClients(c)
				z := c.Member(third).Applied()
				c.DropForwards(at, 3)
				done := make(chan error, 1)
				go func() {
					before, after, err := counter.Add(ctx, 1)
					if err == nil && (before != int64(n) || after != int64(n+1)) {
						err = fmt.Errorf("from %d to %d, want %d", before, after, n)
					}
					done <- err
				}()
				eventually(t, "not committed", func() bool { return c.Member(third).Applied() > z })
				must(t, crashMember(c, l))
				c.DropForwards(at, 0)
				must(t, soon(t, "no reply", done))
				n++
				must(t, c.Restart(ctx, l))
				must(t, c.Member(l).Ready(ctx))
			}
		})
	})
	t.Run("an operator deletes the znode", func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := session(t, ctx, c.Member(0))
			n := recipes.NewCounter(s, "/c")
			n.Initial = 100
			some, stop := context.WithCancel(ctx)
			values := make(chan int64, 10)
			var all sync.WaitGroup
			all.Go(func() {
				for v, err := range n.Watch(some) {
					if err == nil {
						values <- v
					}
				}
			})
			is := func(want int64) {
				t.Helper()
				if v := soon(t, "nothing", values); v != want {
					t.Errorf("%d, want %d", v, want)
				}
			}
			is(100)
			must(t, n.Set(ctx, 1))
			is(1)
			must(t, s.Delete(ctx, "/c", zk.AnyVersion))
			is(100)
			if v := count(t, ctx, n); v != 100 {
				t.Errorf("got %d, want 100", v)
			}
			if before, after, err := n.Add(ctx, 1); before != 100 || after != 101 || err != nil {
				t.Errorf("got %d, %d, %v, want 100, 101", before, after, err)
			}
			is(101)
			stop()
			all.Wait()
			must(t, s.Delete(ctx, "/c", zk.AnyVersion))
			residue(t, ctx, c, "/c")
		})
	})
	t.Run("a partition", func(t *testing.T) {
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			s, err := newSession(ctx, c.Member(at), zk.SessionConfig{Timeout: 2 * time.Minute})
			must(t, err)
			n, other := recipes.NewCounter(s, "/c"), recipes.NewCounter(source(ctx, c.Member((at+1)%3)), "/c")
			must(t, n.Set(ctx, 1))
			must(t, c.Quiesce(ctx))
			isolateMember(c, at)
			done := make(chan error, 1)
			go func() {
				ok, err := n.CompareAndSwap(ctx, 1, 50)
				if ok || err != nil { // it was 1 here, but not any more
					err = fmt.Errorf("swapped: %v, %v", ok, err)
				}
				done <- err
			}()
			if _, _, err := other.Add(ctx, 1); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
			if v := count(t, ctx, n); v != 1 {
				t.Errorf("got %d, want 1", v)
			}
			healCluster(c)
			must(t, soon(t, "no reply", done))
			if v := count(t, ctx, n); v != 2 {
				t.Errorf("got %d, want 2", v)
			}
		})
	})
}

// Under lost replies and partitions, the counter is the sum of the additions,
// and none counts twice.
//
// Bug to avoid: an addition counts twice after a lost answer (kazoo's Counter).
func TestCounterAddsOnceUnderFaults(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates many rounds")
	seeds := size(20, testsize.Pick(1, 2))
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 4 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.Network().Latency(0, 2*time.Millisecond)
				var mu sync.Mutex
				type done struct {
					interval
					at   int // the member
					when time.Time
				}
				var sure []done
				unknown := 0
				some, stop := context.WithTimeout(ctx, testsize.Pick(30*time.Second, time.Minute))
				defer stop()
				var all sync.WaitGroup
				for i := range 6 {
					r := rand.New(rand.NewPCG(uint64(seed), uint64(100+i)))
					n := recipes.NewCounter(source(ctx, c.Member(i%3)), "/n")
					all.Go(func() {
						for some.Err() == nil {
							ctx, cancel := context.WithTimeout(ctx, time.Duration(1+r.IntN(2000))*time.Millisecond)
							before, after, err := n.Add(ctx, 1)
							cancel()
							mu.Lock()
							switch {
							case err == nil:
								sure = append(sure, done{interval{before, after}, i % 3, time.Now()})
							case zk.MaybeApplied(err):
								unknown++
							}
							mu.Unlock()
							time.Sleep(time.Duration(r.IntN(200)) * time.Millisecond)
						}
					})
				}
				r := rand.New(rand.NewPCG(uint64(seed), 54))
				for some.Err() == nil {
					i := r.IntN(3)
					switch r.IntN(4) {
					case 0, 1:
						c.DropForwards(i, 1+r.IntN(4))
					case 2:
						isolateMember(c, i)
						time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
					case 3:
						c.Member(leader(t, ctx, c)).TransferLeadership(some, "")
					}
					healCluster(c)
					time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
				}
				all.Wait()
				healCluster(c)
				must(t, c.Quiesce(ctx))
				for i := range 3 {
					if !c.Up(i) {
						t.Errorf("member %d has stopped: %v", i, c.Member(i).Err())
					}
				}
				total := count(t, ctx, recipes.NewCounter(source(ctx, c.Member(0)), "/n"))
				seen := map[int64]done{}
				for _, d := range sure {
					if o, twice := seen[d.before]; twice || d.after != d.before+1 || d.after > total { // CNT-S1, CNT-S2
						t.Errorf("an Add from %d to %d on member %d at %v, the total is %d; another one on member %d at %v, want a step of 1 within the total that no other Add made", d.before, d.after, d.at, d.when, total, o.at, o.when)
					}
					seen[d.before] = d
				}
				if total < int64(len(sure)) || total > int64(len(sure)+unknown) {
					t.Errorf("the total is %d, %d have counted and %d may have, want a total within those bounds", total, len(sure), unknown)
				}
				t.Logf("%d have counted, %d may have, the total is %d", len(sure), unknown, total)
			})
		})
	}
}
