// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// shardFleet is a group that works on shards, and records who does.
type shardFleet struct {
	*scene
	t     *testing.T
	items []string

	mu     sync.Mutex
	owner  map[string]string // of each shard, by the function that runs
	last   map[string]zk.Token
	begun  map[string]int // how often
	linger time.Duration  // how long a function continues after its context is canceled
}

func newShardFleet(t *testing.T, sc *scene, items int) *shardFleet {
	f := &shardFleet{scene: sc, t: t, owner: map[string]string{}, last: map[string]zk.Token{}, begun: map[string]int{}}
	for i := range items {
		f.items = append(f.items, fmt.Sprintf("item-%02d", i))
	}
	return f
}

// worker is a member of the group.
type worker struct {
	f    *shardFleet
	p    *recipes.Partitioner
	quit context.CancelFunc
	done chan error
}

func (f *shardFleet) hire(ctx context.Context, src zk.SessionSource, id string) *worker {
	ctx, quit := context.WithCancel(ctx)
	w := &worker{f: f, p: recipes.NewPartitioner(src, "/app/shards", id, f.items), quit: quit, done: make(chan error, 1)}
	go func() { w.done <- w.p.Run(ctx, w.own) }()
	return w
}

// own records who works on which shard. While its lock is valid no other member
// does, and tokens increase (PART-S1).
func (w *worker) own(ctx context.Context, item string, h *recipes.Held) error {
	f := w.f
	f.mu.Lock()
	if other := f.owner[item]; other != "" {
		f.t.Errorf("%s is begun by %s beside %s", item, w.p.ID, other)
	}
	if h.Token() <= f.last[item] {
		f.t.Errorf("%s: token %v after %v, want a greater one", item, h.Token(), f.last[item])
	}
	f.owner[item], f.last[item] = w.p.ID, h.Token()
	f.begun[item]++
	linger := f.linger
	f.mu.Unlock()
	context.AfterFunc(h.Session().Context(), func() { f.release(item, w.p.ID) }) // its lease is over: others may begin
	<-ctx.Done()
	time.Sleep(linger)
	f.release(item, w.p.ID)
	if item < "item-04" { // both say that the context is canceled
		return context.Cause(ctx)
	}
	return ctx.Err()
}

func (f *shardFleet) release(item, id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.owner[item] == id {
		f.owner[item] = ""
	}
}

// owners returns who owns what, once each shard has an owner among the workers.
func (f *shardFleet) shared(workers ...*worker) map[string]string {
	f.t.Helper()
	var all map[string]string
	eventually(f.t, "some item has no owner", func() bool {
		all = map[string]string{}
		for _, w := range workers {
			for _, item := range w.p.Owned() {
				all[item] = w.p.ID
			}
		}
		return len(all) == len(f.items)
	})
	return all
}

// retire ends a worker.
func (w *worker) retire() {
	w.f.t.Helper()
	w.quit()
	wants(w.f.t, soon(w.f.t, "Run does not return", w.done), context.Canceled)
	if left := w.p.Owned(); len(left) > 0 {
		w.f.t.Errorf("%s has returned and owns %q, want none", w.p.ID, left)
	}
}

// count is how often each shard was begun.
func (f *shardFleet) count() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.begun)
}

// want returns the expected owner of each shard.
func (f *shardFleet) want(ids ...string) map[string]string { return recipes.Rendezvous(ids, f.items) }

func moved(a, b map[string]string) (n int) {
	for item := range a {
		if a[item] != b[item] {
			n++
		}
	}
	return n
}

func onShardFleet(t *testing.T, items int, fn func(t *testing.T, ctx context.Context, f *shardFleet)) {
	t.Helper()
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		fn(t, ctx, newShardFleet(t, sc, items))
		healCluster(sc.c)
		residue(t, ctx, sc.c, "/app")
	})
}

// Members come and go; each shard has one owner, and only what has to move
// does.
func TestPartitionerGivesEachShardOneOwner(t *testing.T) {
	onShardFleet(t, 24, func(t *testing.T, ctx context.Context, f *shardFleet) {
		began := time.Now()
		a := f.hire(ctx, f.s[1], "a")
		one := f.shared(a)
		if took := time.Since(began); took > 1500*time.Millisecond { // PART-L1: Quiet, and one lock
			t.Errorf("it took %v, want at most 1.5s", took)
		}
		b := f.hire(ctx, f.s[2], "b")
		eventually(t, "b gets nothing", func() bool { return maps.Equal(f.shared(a, b), f.want("a", "b")) })
		two := f.shared(a, b)
		if n := moved(one, two); n == 0 || n > len(f.items) {
			t.Errorf("%d moved, want 1 to %d", n, len(f.items))
		}
		c := f.hire(ctx, source(ctx, f.c.Member(f.at[0])), "c")
		eventually(t, "c gets nothing", func() bool { return maps.Equal(f.shared(a, b, c), f.want("a", "b", "c")) })
		three := f.shared(a, b, c)
		begun := f.count()
		for _, item := range f.items { // remaining members are not disturbed
			if times := map[bool]int{true: 1, false: 2}[one[item] == two[item]] + moved(map[string]string{"": two[item]}, map[string]string{"": three[item]}); begun[item] != times {
				t.Errorf("%s was begun %d times, want %d: %s, %s, %s", item, begun[item], times, one[item], two[item], three[item])
			}
		}
		began = time.Now()
		b.retire()
		eventually(t, "b's go nowhere", func() bool { return maps.Equal(f.shared(a, c), f.want("a", "c")) })
		if took := time.Since(began); took > 1500*time.Millisecond {
			t.Errorf("it took %v, want at most 1.5s", took)
		}
		a.retire()
		c.retire()
	})
}

// A new member takes about its share from the others, and nothing else moves
// (PART-S3).
func TestRendezvousMovesFewShards(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range size(2000, 200) {
		var members, items []string
		for i := range 1 + random.IntN(12) {
			members = append(members, fmt.Sprintf("host-%d:%d", random.IntN(1000), 8000+i))
		}
		for i := range 200 {
			items = append(items, fmt.Sprint("queue-", i))
		}
		before := recipes.Rendezvous(members, items)
		with := append(slices.Clone(members), "joiner")
		after := recipes.Rendezvous(with, items)
		share := float64(len(items)) / float64(len(with))
		n := moved(before, after)
		if bound := int(math.Ceil(share) + 5*math.Sqrt(share)); n > bound { // slack: five deviations
			t.Errorf("%d of %d items moved to the last of %d, want at most %d", n, len(items), len(with), bound)
		}
		for _, item := range items {
			if before[item] != after[item] && after[item] != "joiner" {
				t.Fatalf("%s moved from %s to %s, want moves only to the joiner", item, before[item], after[item])
			}
		}
	}
	// The assignment is a format: all releases must agree on it.
	got := recipes.Rendezvous([]string{"a", "b", "c"}, []string{"0", "1", "2", "3", "4", "5", "6", "7"})
	want := "map[0:a 1:c 2:a 3:b 4:c 5:b 6:c 7:a]"
	if fmt.Sprint(got) != want {
		t.Errorf("%v, want %s", got, want)
	}
	if len(recipes.Rendezvous(nil, []string{"a"})) != 0 || len(recipes.Deal(nil, []string{"a"})) != 0 {
		t.Error("got assignments without any member, want none")
	}
	if got := fmt.Sprint(recipes.Deal([]string{"a", "b"}, []string{"0", "1", "2", "3", "4"})); got != "map[0:a 1:b 2:a 3:b 4:a]" {
		t.Errorf("got %v, want a and b by turns", got)
	}
}

// Churn costs one assignment for each Quiet (PART-L2), and a shard moves only
// after its function has returned (PART-S2).
func TestPartitionerDebouncesChurn(t *testing.T) {
	onShardFleet(t, 8, func(t *testing.T, ctx context.Context, f *shardFleet) {
		f.linger = 20 * time.Second
		g := &recipes.Group{Session: f.s[2], Path: "/app/shards/party", Layout: recipes.Shallow}
		var assignments atomic.Int32
		hire := func(s *zk.Session, id string) *worker {
			p := recipes.NewPartitioner(s, "/app/shards", id, f.items)
			p.Quiet = 2 * time.Second
			p.Assign = func(members, items []string) map[string]string {
				assignments.Add(1)
				if !slices.IsSorted(members) || !slices.IsSorted(items) {
					t.Errorf("got %q, %q, want both sorted", members, items)
				}
				return recipes.Rendezvous(members, items)
			}
			some, cancel := context.WithCancel(ctx)
			w := &worker{f: f, p: p, quit: cancel, done: make(chan error, 1)}
			go func() { w.done <- p.Run(some, w.own) }()
			return w
		}
		a := hire(f.s[1], "a")
		f.shared(a)
		assignments.Store(0)
		w := hire(f.s[2], "b")
		began := time.Now()
		for i := range 40 {
			p := join(t, ctx, g, fmt.Sprint("z", i), "")
			time.Sleep(200 * time.Millisecond)
			must(t, p.Stop(ctx))
			time.Sleep(200 * time.Millisecond)
		}
		synctest.Wait()
		if n := assignments.Load(); n > 1 {
			t.Errorf("%d assignments, want at most 1", n)
		}
		eventually(t, "b gets nothing", func() bool { return maps.Equal(f.shared(a, w), f.want("a", "b")) })
		if took := time.Since(began); took < f.linger || assignments.Load() != 1 {
			t.Errorf("handed over after %v, by %d assignments, want at least %v and 1", took, assignments.Load(), f.linger)
		}
		a.retire()
		w.retire()
	})
}

// What happens to a member's shards after each event.
func TestPartitionerReactions(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for event, fn := range map[string]func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker){
		"session expired": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			s, err := source(ctx, m).Session(ctx)
			must(t, err)
			must(t, f.c.Expire(ctx, s))
		},
		"session suspended": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			s, err := source(ctx, m).Session(ctx)
			must(t, err)
			muteMember(f.c, f.at[0])
			eventually(t, "not suspended", func() bool { return s.State() == zk.StateSuspended })
			synctest.Wait()
			if left := a.p.Owned(); len(left) > 0 { // exclusion is pessimistic
				t.Errorf("suspended and works on %q, want none", left)
			}
			healCluster(f.c)
		},
		"partitioned": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			isolateMember(f.c, f.at[0])
			f.shared(b) // it has all, because a has none
			if left := a.p.Owned(); len(left) > 0 {
				t.Errorf("partitioned and works on %q, want none", left)
			}
			healCluster(f.c)
		},
		"no quorum": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			partitionMembers(f.c, []int{0}, []int{1}, []int{2})
			eventually(t, "a continues", func() bool { return len(a.p.Owned()) == 0 })
			healCluster(f.c)
		},
		"leader changes": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			before := f.count()
			for range 3 {
				must(t, m.TransferLeadership(ctx, ""))
				time.Sleep(3 * time.Second)
			}
			if now := f.count(); !maps.Equal(now, before) { // nothing is lost
				t.Errorf("begun %v, before %v, want the same", now, before)
			}
		},
		"operator deletes an item's lock": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			for _, item := range f.items {
				before := f.count()[item]
				list, err := (&recipes.Lock{Session: f.s[1], Path: "/app/shards/locks/" + item}).Contenders(ctx)
				must(t, err)
				must(t, f.s[1].Delete(ctx, list[0].Path, zk.AnyVersion))
				eventually(t, "not begun again", func() bool { return f.count()[item] > before })
			}
		},
		"operator deletes the seats": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			before := f.count()
			for range 3 {
				names, _, err := f.s[1].Children(ctx, "/app/shards/party")
				must(t, err)
				for _, name := range names {
					must(t, f.s[1].Delete(ctx, "/app/shards/party/"+name, zk.AnyVersion))
				}
				time.Sleep(5 * time.Second)
			}
			if now := f.count(); !maps.Equal(now, before) { // a short absence moves nothing
				t.Errorf("begun %v, before %v, want the same", now, before)
			}
		},
		"operator deletes the tree": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			must(t, f.s[1].DeleteTree(ctx, "/app"))
		},
		"foreign children": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			for _, path := range []string{"/app/shards/party/x", "/app/shards/locks/x", "/app/shards/locks/item-00/x"} {
				_, err := f.s[2].Create(ctx, path, nil, zk.Ephemeral)
				must(t, err)
			}
			time.Sleep(5 * time.Second)
			if own := recipes.NewPartitioner(f.s[2], "/app/shards", "x", nil); len(own.Owned()) != 0 {
				t.Error("it owns something")
			}
			must(t, f.s[2].Close())
		},
		"snapshot installed": func(t *testing.T, ctx context.Context, f *shardFleet, m *zk.Member, a, b *worker) {
			g := &recipes.Group{Session: f.s[2], Path: "/app/shards/party", Layout: recipes.Shallow}
			var p *recipes.Presence
			leaveBehind(t, ctx, f.c, f.at[0], f.s[1], func() { p = join(t, ctx, g, "z", "") })
			healCluster(f.c)
			must(t, f.s[0].Sync(ctx))
			must(t, p.Stop(ctx))
		},
	} {
		t.Run(event, func(t *testing.T) {
			onShardFleet(t, 8, func(t *testing.T, ctx context.Context, f *shardFleet) {
				m := f.c.Member(f.at[0])
				a := f.hire(ctx, source(ctx, m), "a")
				b := f.hire(ctx, f.s[1], "b")
				settled := func() {
					t.Helper()
					eventually(t, "not settled", func() bool { return maps.Equal(f.shared(a, b), f.want("a", "b")) })
				}
				settled()
				fn(t, ctx, f, m, a, b)
				settled()
				a.retire()
				b.retire()
			})
		})
	}
	t.Run("process dies", func(t *testing.T) {
		onShardFleet(t, 8, func(t *testing.T, ctx context.Context, f *shardFleet) {
			a, b := f.hire(ctx, source(ctx, f.c.Member(f.at[0])), "a"), f.hire(ctx, f.s[1], "b")
			eventually(t, "not settled", func() bool { return maps.Equal(f.shared(a, b), f.want("a", "b")) })
			must(t, crashMember(f.c, f.at[0]))
			wants(t, soon(t, "Run does not return", a.done), zk.ErrClosed)
			f.shared(b)
			b.retire()
		})
	})
	t.Run("session of its own expires", func(t *testing.T) {
		onShardFleet(t, 8, func(t *testing.T, ctx context.Context, f *shardFleet) {
			a, b := f.hire(ctx, f.s[0], "a"), f.hire(ctx, f.s[1], "b")
			eventually(t, "not settled", func() bool { return maps.Equal(f.shared(a, b), f.want("a", "b")) })
			must(t, f.c.Expire(ctx, f.s[0]))
			wants(t, soon(t, "Run does not return", a.done), zk.ErrSessionExpired)
			f.shared(b)
			b.retire()
		})
	})
	t.Run("backup restored", func(t *testing.T) {
		onShardFleet(t, 8, func(t *testing.T, ctx context.Context, f *shardFleet) {
			m0, m1 := f.c.Member(f.at[0]), f.c.Member(f.at[1])
			a, b := f.hire(ctx, source(ctx, m0), "a"), f.hire(ctx, source(ctx, m1), "b")
			settled := func() {
				t.Helper()
				eventually(t, "not settled", func() bool { return maps.Equal(f.shared(a, b), f.want("a", "b")) })
			}
			settled()
			var backup bytes.Buffer
			_, err := m1.Backup(ctx, &backup)
			must(t, err)
			must(t, m1.Restore(ctx, &backup))
			settled() // tokens have increased
			a.retire()
			b.retire()
		})
	})
	t.Run("ctx is canceled at each step", func(t *testing.T) {
		onShardFleet(t, 4, func(t *testing.T, ctx context.Context, f *shardFleet) {
			f.c.Network().Latency(2*time.Millisecond, 2*time.Millisecond)
			for d := time.Duration(0); d < 60*time.Millisecond; d += 3 * time.Millisecond {
				some, cancel := context.WithTimeout(ctx, d)
				p := recipes.NewPartitioner(f.s[0], "/app/shards", "a", f.items)
				p.Quiet = time.Millisecond
				wants(t, p.Run(some, (&worker{f: f, p: p}).own), context.DeadlineExceeded)
				cancel()
				eventually(t, "something is left", func() bool { return f.c.Member(f.at[0]).Stats().Ephemerals == 0 })
			}
		})
	})
}

// Run passes on own's error or panic, after it has released everything.
func TestPartitionerRunPassesOnErrorsAndPanics(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		items := []string{"a", "b", "c"}
		failure := errors.New("failure")
		running := make(chan int, 10)
		run := func(ctx context.Context, fn func(ctx context.Context) error) error {
			p := recipes.NewPartitioner(s, "/w", "me", items)
			return p.Run(ctx, func(ctx context.Context, item string, h *recipes.Held) error {
				running <- 1
				defer func() { <-running }()
				if item == "b" {
					time.Sleep(time.Second)
					return fn(ctx)
				}
				<-ctx.Done()
				time.Sleep(5 * time.Second)
				return nil
			})
		}
		done := func() {
			t.Helper()
			if len(running) > 0 {
				t.Error("a function continues")
			}
			synctest.Wait()
			if n := c.Member(0).Stats().Ephemerals; n != 0 {
				t.Errorf("%d ephemerals are left, want none", n)
			}
		}
		wants(t, run(ctx, func(context.Context) error { return failure }), failure)
		done()
		func() {
			defer func() {
				if v := recover(); v != "oh" { // not lost in another goroutine
					t.Errorf("panicked with %v, want oh", v)
				}
			}()
			run(ctx, func(context.Context) error { panic("oh") })
			t.Error("it has not panicked")
		}()
		done()
		if err := run(ctx, func(context.Context) error { runtime.Goexit(); return nil }); err == nil || ctx.Err() != nil {
			t.Errorf("it returned %v, want an error before the context ends", err)
		}
		done()
		some, cancel := context.WithTimeout(ctx, time.Minute)
		calls := 0
		wants(t, run(some, func(context.Context) error { calls++; return nil }), context.DeadlineExceeded) // the shard stays
		cancel()
		if calls != 1 {
			t.Errorf("called %d times, want once", calls)
		}
		done()
		some, cancel = context.WithTimeout(ctx, time.Minute)
		wants(t, run(some, func(ctx context.Context) error { <-ctx.Done(); return failure }), context.DeadlineExceeded, failure)
		cancel()
		done()

		p := recipes.NewPartitioner(s, "/w", "me", []string{"a", "a"})
		some, cancel = context.WithTimeout(ctx, time.Minute)
		err := p.Run(some, func(inner context.Context, item string, h *recipes.Held) error {
			if got := p.Owned(); !slices.Equal(got, []string{"a"}) {
				t.Errorf("owned %q, want only a", got)
			}
			wants(t, p.Run(ctx, func(context.Context, string, *recipes.Held) error { return nil }), zk.ErrBadArguments) // it is running
			return nil
		})
		cancel()
		wants(t, err, context.DeadlineExceeded)
		done()
		residue(t, ctx, c, "/")
	})
}

// The costs match the comments.
func TestPartitionerCost(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		p := recipes.NewPartitioner(s, "/w", "me", []string{"a", "b", "c"})
		some, cancel := context.WithCancel(ctx)
		done := make(chan error, 1)
		z, before := m.Applied(), m.Stats()
		go func() {
			done <- p.Run(some, func(ctx context.Context, _ string, _ *recipes.Held) error { <-ctx.Done(); return nil })
		}()
		time.Sleep(time.Minute)
		st := m.Stats()
		if n := m.Applied() - z; n != 10 || st.LinearReads != before.LinearReads { // 3 to join, 4 for the plan, 3 locks
			t.Errorf("%d writes, %d rounds, want 10 and 0", n, st.LinearReads-before.LinearReads)
		}
		if st.Watches != 3+2*3 {
			t.Errorf("%d watches, want 9", st.Watches)
		}
		z = m.Applied()
		time.Sleep(10 * time.Minute)
		if n := m.Applied() - z; n != 0 {
			t.Errorf("%d writes by doing nothing, want none", n)
		}
		cancel()
		wants(t, <-done, context.Canceled)
		synctest.Wait()
		if n := m.Applied() - z; n != 3+3 {
			t.Errorf("%d writes to go, want 6", n)
		}
		residue(t, ctx, c, "/")
	})
}

// ALL-3. A shard that moves away cancels its function, as a loss does.
func TestPartitionerOutlastsTheErrorOfAMovedShard(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, stop := context.WithCancel(ctx)
		p, owned := recipes.NewPartitioner(source(ctx, c.Member(0)), "/p", "a", []string{"x"}), make(chan string, 2)
		done := started(1, func(int) error {
			return p.Run(ctx, func(ctx context.Context, item string, _ *recipes.Held) error {
				owned <- item
				<-ctx.Done()
				return errKilled
			})
		})
		soon(t, "it has no shard", owned)
		must(t, p.SetItems([]string{"y"}))
		still(t, "Run has ended", done)
		if !log.Has(errKilled.Error()) {
			t.Error("the log lacks the error, want it there")
		}
		stop()
		wants(t, soon(t, "Run does not end", done), errKilled)
	})
}
