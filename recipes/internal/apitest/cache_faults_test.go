// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// A cache handles a large directory, and a change costs the same as in a small
// one.
//
// Bug to avoid: more than 64 k children are never cached (CURATOR-690).
func TestCacheHandlesLargeDirectory(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		n := size(100_000, 10_000)
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/big", nil, zk.Persistent)
		must(t, err)
		var ops []zk.Op
		for i := range n {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/big/%06d", i), nil, zk.Persistent))
			if len(ops) == 1000 {
				_, err := s.Txn(ctx, ops...)
				must(t, err)
				ops = ops[:0]
			}
		}
		k := cached(t, ctx, s, "/big", 2)
		children := func() (n int) {
			for range k.Children("/big") {
				n++
			}
			return n
		}
		if got := children(); got != n { // CACHE-L3
			t.Errorf("%d children, want %d", got, n)
		}
		holdClients(c)
		reads := c.Member(0).Stats().Reads
		for i := range 100 {
			must(t, s.Delete(ctx, fmt.Sprintf("/big/%06d", i), zk.AnyVersion))
			synctest.Wait()
		}
		if r := c.Member(0).Stats().Reads - reads; r > 300 {
			t.Errorf("%d reads for 100 changes, want at most 300", r)
		}
		if got := children(); got != n-100 {
			t.Errorf("%d children, want %d", got, n-100)
		}
		k.Close()
	})
}

// Closed caches leave nothing, whether or not their roots exist. A cache of a
// missing root is idle.
//
// Bug to avoid: watchers and threads leak, and a closed cache loops forever
// (CURATOR-240, CURATOR-312, CURATOR-105, curator GH-1292, CURATOR-729,
// kazoo #524, kazoo #543, kazoo PR #354).
func TestClosedCachesLeakNothing(t *testing.T) {
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/there", nil, zk.Persistent)
		must(t, err)
		synctest.Wait()
		goroutines := runtime.NumGoroutine()
		for i := range size(10_000, 1000) {
			k := recipes.NewCache(s, []string{"/there", "/absent"}[i%2])
			some, cancel := context.WithCancel(ctx)
			if i%3 == 0 {
				cancel() // at once
			}
			k.Start(some)
			var consumer sync.WaitGroup
			consumer.Go(func() {
				for range k.Changes(ctx) {
				}
			})
			k.Close()
			consumer.Wait()
			cancel()
		}
		synctest.Wait()
		if n := c.Member(0).Stats().Watches; n != 0 { // CACHE-L4
			t.Errorf("%d watches, want none", n)
		}
		// The runtime's own, which come and go with its cleanups, are counted as well.
		eventually(t, "goroutines are left", func() bool { return runtime.NumGoroutine() <= goroutines })
		k := cached(t, ctx, s, "/absent", 0)
		holdClients(c)
		reads := c.Member(0).Stats().Reads
		time.Sleep(10 * time.Minute)
		if n := c.Member(0).Stats().Reads - reads; n > 0 { // CACHE-L2
			t.Errorf("%d reads while nothing happened, want none", n)
		}
		_, err = s.Create(ctx, "/absent", nil, zk.Persistent)
		must(t, err)
		settled(t, ctx, c.Member(0), k)
		k.Close()
	})
}

// Watching what is deleted, again and again, piles up nothing.
//
// Bug to avoid: a watch on what is absent leaks (kazoo PR #648).
func TestWatchOfDeletedZnodeLeaksNothing(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		n, v, e := recipes.NewCounter(s, "/n"), recipes.NewValue[int](s, "/v"), recipes.NewElection(s, "/e")
		k := cached(t, ctx, s, "/v", 1)
		for i := range 200 {
			some, stop := context.WithCancel(ctx)
			var all sync.WaitGroup
			all.Go(func() {
				for range n.Watch(some) {
				}
			})
			all.Go(func() {
				for range v.Watch(some) {
				}
			})
			all.Go(func() {
				for range e.Observe(some) {
				}
			})
			must(t, n.Set(ctx, 1))
			must(t, v.Set(ctx, i))
			l := lead(t, ctx, e, "x")
			must(t, s.Delete(ctx, "/n", zk.AnyVersion))
			must(t, s.Delete(ctx, "/v", zk.AnyVersion))
			must(t, l.Resign(ctx))
			must(t, s.DeleteTree(ctx, "/e"))
			synctest.Wait()
			if w := c.Member(0).Stats().Watches; w > 7 {
				t.Fatalf("%d watches, want at most 7", w)
			}
			stop()
			all.Wait()
			synctest.Wait()
			if w := c.Member(0).Stats().Watches; w != 2 { // VAL-L2: those of the cache
				t.Fatalf("%d watches in round %d, want 2", w, i)
			}
		}
		k.Close()
	})
}

// Each change is reported once, whatever else happens.
//
// Bug to avoid: a change is reported twice (kazoo #561).
func TestCacheReportsEachChangeOnce(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/d", nil, zk.Persistent)
		must(t, err)
		k, k1 := cached(t, ctx, s, "/d", 0), cached(t, ctx, s, "/d", 1)
		var log [2][]string
		var all sync.WaitGroup
		for i, k := range []*recipes.Cache{k, k1} {
			all.Go(func() {
				for change, err := range k.Changes(ctx) {
					if err != nil {
						wants(t, err, zk.ErrClosed)
						return
					}
					if change.Kind != recipes.Reset || !movesClients(t) {
						log[i] = append(log[i], change.Kind.String()+" "+change.Path)
					}
				}
			})
		}
		synctest.Wait()
		for _, write := range []func() error{
			func() error { _, err := s.Set(ctx, "/d", []byte("1"), zk.AnyVersion); return err },
			func() error { _, err := s.Create(ctx, "/d/c", nil, zk.Persistent); return err },
			func() error { _, err := s.Set(ctx, "/d/c", nil, zk.AnyVersion); return err },
			func() error {
				_, err := s.Txn(ctx, zk.OpSet("/d", nil, zk.AnyVersion), zk.OpDelete("/d/c", zk.AnyVersion), zk.OpCreate("/d/c", nil, zk.Persistent))
				return err
			},
			func() error { return s.DeleteTree(ctx, "/d") },
		} {
			must(t, write())
			synctest.Wait()
		}
		k.Close()
		k1.Close()
		all.Wait()
		want := "added /d, updated /d, added /d/c, updated /d/c, removed /d/c, updated /d, added /d/c, removed /d/c, removed /d"
		if got := strings.Join(log[0], ", "); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if got := strings.Join(log[1], ", "); got != "added /d, updated /d, updated /d, removed /d" {
			t.Errorf("got %s, want /d added, updated twice and removed", got)
		}
	})
}

// Consumers that stop reading block nobody, and retain at most one old version.
//
// Bug to avoid: a slow watcher uses unbounded memory, or holds others up
// (etcd #16839, etcd #8387, etcd #11906).
func TestSlowConsumersBlockNobody(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates many rounds")
	quietBubble(t, 1, zktest.Config{Base: zk.Config{FeedBytes: 64 << 10}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		v := recipes.NewValue[[]byte](s, "/d/v")
		must(t, v.Set(ctx, nil))
		k := cached(t, ctx, s, "/d", 0)
		some, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		stuck, last := make(chan struct{}), make(chan recipes.Change, 10)
		for range 20 {
			all.Go(func() {
				for range v.Watch(some) {
					<-stuck
				}
			})
			all.Go(func() {
				for change, err := range k.Changes(some) {
					if errors.Is(err, zk.ErrClosed) || err != nil {
						return
					}
					<-stuck
					select {
					case last <- change:
					default:
					}
				}
			})
		}
		synctest.Wait()
		// The cost for others: one writer of the same znode, and two users of
		// another.
		far := session(t, ctx, c.Member(0))
		same, other := recipes.NewValue[[]byte](far, "/d/v"), recipes.NewValue[int](far, "/other")
		heard := make(chan int)
		all.Go(func() {
			for x, err := range other.Watch(some) {
				if err != nil {
					return
				}
				heard <- x
			}
		})
		soon(t, "nothing heard", heard)
		turn := 0
		others := func() (took time.Duration, allocs uint64) {
			const rounds = 200
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			began := time.Now()
			for range rounds {
				turn++
				must(t, same.Set(ctx, nil))
				must(t, other.Set(ctx, turn))
				if x := soon(t, "nothing heard", heard); x != turn {
					t.Fatalf("heard %d, want %d", x, turn)
				}
			}
			took = time.Since(began)
			runtime.ReadMemStats(&after)
			return took, (after.Mallocs - before.Mallocs) / rounds
		}
		heap := func() uint64 {
			must(t, c.Member(0).Compact(ctx)) // what is in the log does not count
			runtime.GC()
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			return m.HeapAlloc
		}
		data := make([]byte, 10_000)
		for range 300 {
			must(t, v.Set(ctx, data))
		}
		took, allocs := others()
		before := heap()
		for range size(20_000, 3000) {
			must(t, v.Set(ctx, data))
		}
		if now := heap(); now > before+16<<20 { // 30 MB were written
			t.Errorf("%d MiB more, want at most 16", (now-before)>>20)
		}
		if now, n := others(); now > took || n > allocs*5/4+10 { // nobody waits for the slow ones, or pays for their backlog
			t.Errorf("others take %v and %d allocations, took %v and %d, want no more time and at most %d allocations", now, n, took, allocs, allocs*5/4+10)
		}
		settled(t, ctx, c.Member(0), k)
		close(stuck)
		for change := range last {
			if change.Kind == recipes.Updated && change.Path == "/d/v" { // none is lost: they collapsed
				break
			}
		}
		stop()
		all.Wait()
		k.Close()
	})
}

// Others keep writing while a session ends, and none of its caches shows part
// of those writes (CACHE-S1). The race is rare, so there are many caches.
func TestCacheStaysConsistentWhenSessionEnds(t *testing.T) {
	bubble(t, 2, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		var paths []string
		for i := range 8 {
			paths = append(paths, fmt.Sprint("/d/", i))
			_, err := s.Create(ctx, paths[i], nil, zk.Persistent|zk.Parents)
			must(t, err)
		}
		for range size(200, 20) {
			ending := session(t, ctx, c.Member(0))
			var caches []*recipes.Cache
			for range 20 {
				cache := recipes.NewCache(ending, "/d")
				must(t, cache.Start(ctx))
				caches = append(caches, cache)
			}
			var all sync.WaitGroup
			written := make([][]zk.Zxid, len(paths))
			for i, path := range paths {
				st, _, err := s.Exists(ctx, path)
				must(t, err)
				written[i] = []zk.Zxid{st.Mzxid}
				all.Go(func() {
					for n := range 40 {
						st, err := s.Set(ctx, path, fmt.Append(nil, n), zk.AnyVersion)
						if err != nil {
							t.Error(err)
							return
						}
						written[i] = append(written[i], st.Mzxid)
						if i == 0 && n == 20 {
							all.Go(func() {
								moved, err := c.Member(1).Attach(ctx, ending.ID(), ending.Listener().Password(), zk.SessionConfig{})
								if err == nil {
									err = moved.Close()
								}
								if err != nil {
									t.Error(err)
								}
							})
						}
					}
				})
			}
			all.Wait()
			for _, cache := range caches {
				for _, err := range cache.Changes(ctx) {
					if err != nil {
						wants(t, err, zk.ErrSessionMoved)
					}
				}
				for i, path := range paths {
					var want zk.Zxid
					for _, z := range written[i] {
						if z <= cache.Zxid() {
							want = z
						}
					}
					if z, _ := cache.Get(path); z.Stat.Mzxid != want {
						t.Fatalf("as of %v %s is of %v, it was written at %v, want the same", cache.Zxid(), path, z.Stat.Mzxid, want)
					}
				}
				cache.Close()
			}
		}
	})
}
