// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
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

func cached(t *testing.T, ctx context.Context, s zk.SessionSource, root string, depth int) *recipes.Cache {
	t.Helper()
	c := recipes.NewCache(s, root)
	c.Depth = depth
	must(t, c.Start(ctx))
	return c
}

// content is what a cache shows.
func content(c *recipes.Cache) map[string]zk.Znode { return maps.Collect(c.All()) }

// truth returns what a cache should hold now.
func truth(t *testing.T, ctx context.Context, m *zk.Member, root string, depth int) (map[string]zk.Znode, zk.Zxid) {
	t.Helper()
	list, zxid := map[string]zk.Znode{}, zk.Zxid(0)
	must(t, m.View(ctx, func(v *zk.View) error {
		zxid = v.Zxid()
		for z, err := range v.Walk(root) {
			if errors.Is(err, zk.ErrNoNode) {
				break
			}
			if err != nil {
				return err
			}
			if below := strings.Count(strings.TrimPrefix(z.Path, strings.TrimSuffix(root, "/")), "/"); z.Path == root || depth == 0 || below < depth {
				list[z.Path] = z
			}
		}
		return nil
	}))
	return list, zxid
}

// settled waits until a cache equals the tree (CACHE-L1).
func settled(t *testing.T, ctx context.Context, m *zk.Member, c *recipes.Cache) {
	t.Helper()
	synctest.Wait()
	want, _ := truth(t, ctx, m, c.Root, c.Depth)
	if got := content(c); !maps.Equal(got, want) {
		t.Fatalf("the cache of %s differs from the tree: %s", c.Root, unlike(got, want))
	}
}

func unlike(got, want map[string]zk.Znode) string {
	for p, z := range want {
		if got[p] != z {
			return fmt.Sprintf("%s is %+v, want %+v", p, got[p], z)
		}
	}
	for p := range got {
		if _, ok := want[p]; !ok {
			return p + " is too many"
		}
	}
	return "alike"
}

func TestCacheShowsItsSubtree(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		_, err := s.Txn(ctx, zk.OpCreate("/a", []byte("1"), zk.Persistent), zk.OpCreate("/a/b", nil, zk.Persistent), zk.OpCreate("/a/b/c", nil, zk.Persistent),
			zk.OpCreate("/a/b-c", nil, zk.Persistent), zk.OpCreate("/a-b", nil, zk.Persistent))
		must(t, err)
		lists := func(what string, seq []string, want ...string) {
			t.Helper()
			if !slices.Equal(seq, want) {
				t.Errorf("%s: %q, want %q", what, seq, want)
			}
		}
		tree, dir, node, root := cached(t, ctx, s, "/a", 0), cached(t, ctx, s, "/a", 2), cached(t, ctx, s, "/a", 1), cached(t, ctx, s, "/", 2)
		for _, c := range []*recipes.Cache{tree, dir, node, root} {
			settled(t, ctx, m, c)
			if c.Zxid() != m.Applied() && !movesClients(t) || c.Err() != nil { // a move takes a zxid
				t.Errorf("as of %v, %v, want %v and no error", c.Zxid(), c.Err(), m.Applied())
			}
		}
		lists("all", slices.Collect(maps.Keys(content(node))), "/a")
		var all []string
		for p := range tree.All() {
			all = append(all, p)
		}
		lists("all", all, "/a", "/a/b", "/a/b/c", "/a/b-c")
		lists("children", slices.Collect(tree.Children("/a")), "b", "b-c")
		lists("children", slices.Collect(tree.Children("/a/b")), "c")
		lists("children", slices.Collect(tree.Children("/a/b/c")))
		lists("children", slices.Collect(tree.Children("/none")))
		lists("children", slices.Collect(dir.Children("/a/b")))
		lists("children", slices.Collect(node.Children("/a")))
		lists("children", slices.Collect(root.Children("/")), "a", "a-b", "zookeeper")
		for range tree.Children("/a") {
			break
		}
		for range tree.All() {
			break
		}
		if z, ok := tree.Get("/a"); !ok || z.Data != "1" {
			t.Errorf("got %+v, %v, want the data 1", z, ok)
		}
		if z, ok := tree.Get("/a-b"); ok {
			t.Errorf("got %+v, want no znode", z)
		}
		tree.Filter = func(path string) bool { return !strings.HasSuffix(path, "c") }
		if _, ok := tree.Get("/a/b-c"); ok {
			t.Error("/a/b-c is not filtered out")
		}
		lists("filtered", slices.Sorted(maps.Keys(content(tree))), "/a", "/a/b")
		lists("filtered", slices.Collect(tree.Children("/a")), "b")
		tree.Filter = nil
		for _, write := range []func() error{
			func() error { _, err := s.Set(ctx, "/a", []byte("2"), zk.AnyVersion); return err },
			func() error { _, err := s.Set(ctx, "/a/b/c", []byte("2"), zk.AnyVersion); return err },
			func() error { _, err := s.Create(ctx, "/a/b/d", nil, zk.Persistent); return err },
			func() error { return s.Delete(ctx, "/a/b/c", zk.AnyVersion) },
			func() error {
				_, err := s.Txn(ctx, zk.OpDelete("/a/b/d", zk.AnyVersion), zk.OpCreate("/a/b/d", nil, zk.Persistent))
				return err
			},
			func() error { return s.DeleteTree(ctx, "/a") },
			func() error { _, err := s.Create(ctx, "/a/x/y", nil, zk.Parents); return err },
		} {
			must(t, write())
			for _, c := range []*recipes.Cache{tree, dir, node, root} {
				settled(t, ctx, m, c)
			}
		}
		before := tree.Zxid()
		must(t, tree.Start(ctx)) // again
		for _, c := range []*recipes.Cache{tree, dir, node, root} {
			c.Close()
			c.Close()
			wants(t, c.Err(), zk.ErrClosed)
			wants(t, c.Start(ctx), zk.ErrClosed)
		}
		if _, ok := tree.Get("/a/x/y"); !ok || tree.Zxid() != before { // what it had can still be read
			t.Error("the znode is missing or the zxid has changed, want the cache as it was")
		}
		recipes.NewCache(s, "/a").Close()
		wants(t, recipes.NewCache(s, "a").Start(ctx), zk.ErrBadArguments)
		wants(t, recipes.NewCache(nil, "/a").Start(ctx), zk.ErrBadArguments)
		wants(t, (&recipes.Cache{Session: s, Root: "/", Depth: -1}).Start(ctx), zk.ErrBadArguments)
		idle := recipes.NewCache(s, "/a")
		wants(t, idle.Start(nil), zk.ErrBadArguments)
		if _, ok := idle.Get("/a"); ok || idle.Zxid() != 0 || len(content(idle)) != 0 || idle.Err() != nil {
			t.Error("a cache that was not started has something")
		}
		for _, err := range idle.Changes(ctx) {
			wants(t, err, zk.ErrBadArguments)
		}
		closed := recipes.NewCache(s, "/a")
		closed.Close()
		wants(t, closed.Start(ctx), zk.ErrClosed)
		residue(t, ctx, c, "/none")
	})
}

// mirrorOf applies changes to a view, and fails where they do not fit it.
type mirrorOf struct {
	mu     sync.Mutex
	view   map[string]zk.Znode
	resets int
	err    error
}

func (m *mirrorOf) follow(t *testing.T, ctx context.Context, c *recipes.Cache, slow time.Duration) {
	for change, err := range c.Changes(ctx) {
		if err != nil {
			m.mu.Lock()
			m.err = err
			m.mu.Unlock()
			return
		}
		m.mu.Lock()
		old, had := m.view[change.Path]
		switch change.Kind {
		case recipes.Added:
			if had || change.New.Path != change.Path || change.New.Stat.Czxid == 0 && change.Path != "/" && !strings.HasPrefix(change.Path, "/zookeeper") {
				t.Errorf("%s is added, was there: %v, want a new znode with that path and a Stat", change.Path, had)
			}
			m.view[change.Path] = change.New
		case recipes.Updated:
			if !had || old.Stat.Czxid != change.New.Stat.Czxid || old.Stat.Mzxid >= change.New.Stat.Mzxid || old.Data != change.Old.Data { // CACHE-S3
				t.Errorf("%s is updated to %+v, was %+v, want a later version of the same znode, and its old data in the change", change.Path, change.New, old)
			}
			m.view[change.Path] = change.New
		case recipes.Removed:
			if !had || old.Stat.Czxid != change.Old.Stat.Czxid {
				t.Errorf("%s is removed, was there: %v, want the znode that was there", change.Path, had)
			}
			for p := range m.view {
				if strings.HasPrefix(p, change.Path+"/") {
					t.Errorf("%s is removed before %s", change.Path, p)
				}
			}
			delete(m.view, change.Path)
		case recipes.Reset:
			m.resets++
		default:
			t.Errorf("kind %v, want Added, Updated, Removed or Reset", change.Kind)
		}
		m.mu.Unlock()
		if slow > 0 {
			time.Sleep(slow)
		}
	}
}

// agrees compares a mirror with its source, apart from the counts of children
// (CACHE-S2).
func (m *mirrorOf) agrees(t *testing.T, want map[string]zk.Znode) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, z := range want {
		if got := m.view[p]; got.Stat.Czxid != z.Stat.Czxid || got.Stat.Mzxid != z.Stat.Mzxid || got.Data != z.Data {
			t.Fatalf("%s is %+v, want %+v", p, got, z)
		}
	}
	if len(m.view) != len(want) {
		t.Fatalf("%d znodes, want %d", len(m.view), len(want))
	}
}

// scribble does something at random somewhere below /r.
func scribble(ctx context.Context, s *zk.Session, r *rand.Rand) error {
	path := "/r"
	for range r.IntN(4) {
		path += "/" + string("abc"[r.IntN(3)])
	}
	var err error
	switch r.IntN(7) {
	case 0, 1:
		_, err = s.Create(ctx, path, nil, zk.Parents)
	case 2:
		err = s.Delete(ctx, path, zk.AnyVersion)
	case 3:
		_, err = s.Txn(ctx, zk.OpDelete(path, zk.AnyVersion), zk.OpCreate(path, []byte("again"), zk.Persistent))
	case 4:
		if r.IntN(4) == 0 {
			err = s.DeleteTree(ctx, path)
		}
	default:
		_, err = s.Set(ctx, path, fmt.Append(nil, r.Int()), zk.AnyVersion)
	}
	if errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrNodeExists) || errors.Is(err, zk.ErrNotEmpty) {
		return nil
	}
	return err
}

// A cache always equals the tree at its zxid. Consumers that apply its changes
// reach the same state, however slow they are.
func TestCacheMatchesTreeAtItsZxid(t *testing.T) {
	for _, buffer := range []int{1, 128} { // with a small buffer each burst overflows the watch
		t.Run(fmt.Sprint("buffer=", buffer), func(t *testing.T) {
			testsize.LongUnless(t, buffer == 1)
			bubble(t, 3, zktest.Config{Base: zk.Config{WatchBuffer: buffer}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.Network().Latency(0, time.Millisecond)
				at := follower(t, ctx, c)
				m := c.Member(at)
				s := session(t, ctx, c.Member((at+1)%3))
				var caches []*recipes.Cache
				var mirrors []*mirrorOf
				var all, writers sync.WaitGroup
				for _, root := range []string{"/r", "/r/a", "/"} {
					for depth := range 4 {
						k := cached(t, ctx, source(ctx, m), root, depth)
						caches = append(caches, k)
						mir := &mirrorOf{view: map[string]zk.Znode{}}
						mirrors = append(mirrors, mir)
						all.Go(func() { mir.follow(t, ctx, k, time.Duration(depth)*time.Millisecond) })
					}
				}
				// history has the tree at each zxid, as far as it was seen.
				history := map[zk.Zxid]map[string]zk.Znode{}
				done := make(chan struct{})
				all.Go(func() { // CACHE-S1
					for n := 0; ; n++ {
						select {
						case <-done:
							return
						case <-time.After(time.Millisecond):
						}
						tree, z := truth(t, ctx, m, "/", 0)
						history[z] = tree
						for i, k := range caches {
							before := k.Zxid()
							got := content(k)
							if k.Zxid() != before || history[before] == nil {
								continue
							}
							for p, z := range got {
								if history[before][p] != z {
									t.Errorf("cache %d at %v: %s is %+v, was %+v, want the same", i, before, p, z, history[before][p])
								}
							}
							for p := range history[before] {
								if _, ok := got[p]; !ok && (p == k.Root || strings.HasPrefix(p, strings.TrimSuffix(k.Root, "/")+"/")) && k.Depth == 0 {
									t.Errorf("cache %d at %v lacks %s", i, before, p)
								}
							}
						}
					}
				})
				for w := range 3 {
					r := rand.New(rand.NewPCG(uint64(w), 13))
					writers.Go(func() {
						for range size(3000, 250) {
							if err := scribble(ctx, s, r); err != nil {
								t.Error(err)
							}
						}
					})
				}
				var flicker []zk.Op
				for range 100 {
					flicker = append(flicker, zk.OpCreate("/r/a/burst", nil, zk.Parents), zk.OpDelete("/r/a/burst", zk.AnyVersion))
				}
				for range 10 {
					time.Sleep(20 * time.Millisecond)
					_, err := s.Txn(ctx, flicker...)
					must(t, err)
				}
				writers.Wait()
				must(t, c.Quiesce(ctx))
				time.Sleep(100 * time.Millisecond) // the last state is compared too
				close(done)
				time.Sleep(10 * time.Second) // for the slowest consumer
				synctest.Wait()
				resets := 0
				for i, k := range caches {
					settled(t, ctx, m, k)
					want, _ := truth(t, ctx, m, k.Root, k.Depth)
					mirrors[i].agrees(t, want)
					resets += mirrors[i].resets
					k.Close()
				}
				all.Wait()
				for _, mir := range mirrors {
					wants(t, mir.err, zk.ErrClosed)
				}
				if buffer == 1 && resets == 0 {
					t.Error("no cache was reset, want overflows")
				}
				t.Logf("%d resets, %d zxids compared", resets, len(history))
				synctest.Wait()
				for i := range 3 {
					if n := c.Member(i).Stats().Watches; n != 0 { // CACHE-L4
						t.Errorf("%d watches, want none", n)
					}
				}
			})
		})
	}
}

// The cost of a cache matches its comment.
func TestCacheCost(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		m := c.Member(at)
		s := session(t, ctx, m)
		for i := range 100 {
			_, err := s.Create(ctx, fmt.Sprint("/d/", i), nil, zk.Parents)
			must(t, err)
		}
		z, before := m.Applied(), m.Stats()
		k := cached(t, ctx, s, "/d", 0)
		synctest.Wait()
		after := m.Stats()
		if m.Applied() != z || after.LinearReads != before.LinearReads || after.Watches-before.Watches != 1 || after.Reads-before.Reads > 3 {
			t.Errorf("filling took %d log entries, %d rounds, %d watches, %d reads, want 0, 0, 1 and at most 3", m.Applied()-z, after.LinearReads-before.LinearReads, after.Watches-before.Watches, after.Reads-before.Reads)
		}
		_, err := s.Set(ctx, "/d/5", []byte("x"), zk.AnyVersion)
		must(t, err)
		synctest.Wait()
		if n := m.Stats().Reads - after.Reads; n > 2 {
			t.Errorf("one change took %d reads, want at most 2", n)
		}
		settled(t, ctx, m, k)
		reads := m.Stats().Reads
		for range 100 {
			k.Get("/d/5")
		}
		for range k.All() {
		}
		if n := m.Stats().Reads - reads; n != 0 {
			t.Errorf("reading the cache took %d reads, want none", n)
		}
		k.Close()
	})
}

// The rows of the table of reactions.
//
// Bug to avoid: a cache misses what was deleted and created while it was away
// (CURATOR-391).
func TestCacheEvents(t *testing.T) {
	t.Run("the session expires", func(t *testing.T) {
		bubble(t, 3, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			shared, err := source(ctx, c.Member(at)).Session(ctx)
			must(t, err)
			s := session(t, ctx, c.Member((at+1)%3))
			_, err = s.Create(ctx, "/d/x", nil, zk.Parents)
			must(t, err)
			must(t, c.Quiesce(ctx))
			bound, free := cached(t, ctx, shared, "/d", 0), cached(t, ctx, source(ctx, c.Member(at)), "/d", 0)
			var all sync.WaitGroup
			mirrors := []*mirrorOf{{view: map[string]zk.Znode{}}, {view: map[string]zk.Znode{}}}
			for i, k := range []*recipes.Cache{bound, free} {
				all.Go(func() { mirrors[i].follow(t, ctx, k, 0) })
			}
			must(t, c.Expire(ctx, shared))
			eventually(t, "it continues", func() bool { return bound.Err() != nil })
			wants(t, bound.Err(), zk.ErrSessionExpired)
			_, err = s.Create(ctx, "/d/y", nil, zk.Parents)
			must(t, err)
			eventually(t, "it does not continue", func() bool { _, ok := free.Get("/d/y"); return ok })
			settled(t, ctx, c.Member(at), free)
			free.Close()
			bound.Close()
			all.Wait()
			wants(t, mirrors[0].err, zk.ErrSessionExpired)
			wants(t, mirrors[1].err, zk.ErrClosed)
			mirrors[1].agrees(t, content(free))
			if mirrors[1].resets == 0 {
				t.Error("the second cache was never reset")
			}
		})
	})
	t.Run("a partition, leaders, a snapshot", func(t *testing.T) {
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			own, err := newSession(ctx, c.Member(at), zk.SessionConfig{Timeout: 2 * time.Minute})
			must(t, err)
			s, err := newSession(ctx, c.Member((at+1)%3), zk.SessionConfig{Timeout: 2 * time.Minute})
			must(t, err)
			k := cached(t, ctx, own, "/r", 0)
			mir := &mirrorOf{view: map[string]zk.Znode{}}
			var all sync.WaitGroup
			all.Go(func() { mir.follow(t, ctx, k, 0) })
			r := rand.New(rand.NewPCG(3, 14))
			for round := range 4 {
				change := func() {
					for range 300 {
						must(t, scribble(ctx, s, r))
					}
					// Deleted and created while it is away: the same version,
					// another znode.
					_, err := s.Create(ctx, "/r/same", []byte("same"), zk.Parents)
					if err != nil {
						_, err = s.Txn(ctx, zk.OpDelete("/r/same", zk.AnyVersion), zk.OpCreate("/r/same", []byte("same"), zk.Persistent))
					}
					must(t, err)
				}
				if round%2 == 0 {
					leaveBehind(t, ctx, c, at, s, change)
				} else {
					isolateMember(c, at)
					change()
				}
				healCluster(c)
				must(t, c.Quiesce(ctx))
				settled(t, ctx, c.Member(at), k)
				mir.agrees(t, content(k))
				must(t, c.Member(leader(t, ctx, c)).TransferLeadership(ctx, ""))
			}
			k.Close()
			all.Wait()
		})
	})
	t.Run("ctx is canceled", func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			why := errors.New("why")
			some, cancel := context.WithCancelCause(ctx)
			k := cached(t, some, source(ctx, c.Member(0)), "/d", 0)
			mir := &mirrorOf{view: map[string]zk.Znode{}}
			var all sync.WaitGroup
			all.Go(func() { mir.follow(t, some, k, 0) })
			synctest.Wait()
			cancel(why)
			all.Wait()
			wants(t, mir.err, context.Canceled, why)
			wants(t, k.Start(some), context.Canceled)
			if k.Err() != nil { // it bounds the call, not the cache
				t.Errorf("got %v, want a running cache", k.Err())
			}
			k.Close()
		})
	})
	t.Run("Start's ctx is canceled first", func(t *testing.T) {
		bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			at := follower(t, ctx, c)
			isolateMember(c, at)
			some, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			k := recipes.NewCache(source(ctx, c.Member(at)), "/") // there is no session yet, and none can be had
			wants(t, k.Start(some), context.DeadlineExceeded)
			late := recipes.NewCache(source(ctx, c.Member(at)), "/")
			must(t, func() error { healCluster(c); return nil }())
			must(t, late.Start(ctx))
			late.Close()
			k.Close()
		})
	})
	t.Run("the member closes", func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			k := cached(t, ctx, source(ctx, c.Member(0)), "/", 0)
			must(t, crashMember(c, 0))
			eventually(t, "it continues", func() bool { return k.Err() != nil })
			wants(t, k.Err(), zk.ErrClosed)
			wants(t, k.Start(ctx), zk.ErrClosed)
			k.Close()
		})
	})
	t.Run("the consumer uses the cache, and closes it", func(t *testing.T) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			k := cached(t, ctx, source(ctx, c.Member(0)), "/", 0)
			k.Filter = func(string) bool { k.Zxid(); return true }
			for change, err := range k.Changes(ctx) {
				if err != nil {
					wants(t, err, zk.ErrClosed)
					return
				}
				k.Get(change.Path)
				for range k.Changes(ctx) {
					break
				}
				k.Close()
			}
		})
	})
}

// Znodes that the session may not read are left out, with their subtrees.
func TestCacheOmitsUnreadableZnodes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		own, err := newSession(ctx, c.Member(0), zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("a:b")}}})
		must(t, err)
		_, err = s.Create(ctx, "/d", nil, zk.Persistent)
		must(t, err)
		var caches []*recipes.Cache
		for depth := range 5 {
			caches = append(caches, cached(t, ctx, s, "/d", depth))
		}
		_, err = own.Do(ctx, zk.OpCreate("/d/secret", nil, zk.Persistent).WithACL(zk.CreatorACL()...))
		must(t, err)
		_, err = own.Create(ctx, "/d/secret/open", nil, zk.Persistent)
		must(t, err)
		_, err = s.Create(ctx, "/d/x/y", nil, zk.Parents)
		must(t, err)
		synctest.Wait()
		for depth := range 5 {
			caches = append(caches, cached(t, ctx, s, "/d", depth))
		}
		for i, k := range caches {
			want := []string{"/d", "/d/x", "/d/x/y"}
			if k.Depth > 0 && k.Depth < 3 {
				want = want[:k.Depth]
			}
			if got := slices.Sorted(maps.Keys(content(k))); !slices.Equal(got, want) {
				t.Errorf("%d: %q, want %q", i, got, want)
			}
			k.Close()
		}
		sub := cached(t, ctx, s.Sub("/d"), "/x", 0)
		if got := slices.Sorted(maps.Keys(content(sub))); !slices.Equal(got, []string{"/x", "/x/y"}) {
			t.Errorf("got %q, want /x and /x/y", got)
		}
		must(t, s.Delete(ctx, "/d/x/y", zk.AnyVersion))
		synctest.Wait()
		if got := slices.Sorted(maps.Keys(content(sub))); !slices.Equal(got, []string{"/x"}) {
			t.Errorf("got %q, want only /x", got)
		}
		sub.Close()
		secret := cached(t, ctx, s, "/d/secret", 0)
		if n := len(content(secret)); n != 0 {
			t.Errorf("%d znodes, want none", n)
		}
		secret.Close()
	})
}

// Every version of a cache is a snapshot of the tree, and the last one is
// current. This test runs in real time, because it needs parallel goroutines.
// On a busy machine it has fewer rounds.
func TestCacheIsConsistentUnderConcurrentWrites(t *testing.T) {
	testsize.SkipByDefault(t, "it writes for seconds")
	ctx := t.Context()
	m, err := zk.Open(ctx, zk.Config{})
	must(t, err)
	defer m.Close()
	s := session(t, ctx, m)
	const paths = 60
	ops := []zk.Op{zk.OpCreate("/s", nil, zk.Persistent)}
	for i := range paths {
		ops = append(ops, zk.OpCreate(fmt.Sprint("/s/", i), []byte("0"), zk.Persistent))
	}
	_, err = s.Txn(ctx, ops...)
	must(t, err)
	k := cached(t, ctx, s, "/s", 0)
	defer k.Close()
	for began, round := time.Now(), 0; round < size(5000, 300) && (*full || round < 10 || time.Since(began) < 2*time.Second); round++ {
		const burst = 4
		hung := time.Now().Add(time.Minute)
		var writers sync.WaitGroup
		for range 2 {
			writers.Go(func() {
				for range burst {
					var ops []zk.Op
					for i := range paths { // all of them get the same
						ops = append(ops, zk.OpSet(fmt.Sprint("/s/", i), fmt.Append(nil, round), zk.AnyVersion))
					}
					if _, err := s.Txn(ctx, ops...); err != nil {
						t.Error(err)
					}
				}
			})
		}
		last := ""
		for done := false; !done && time.Now().Before(hung); {
			seen := map[zk.Zxid]bool{}
			for p, z := range k.All() {
				if p != "/s" {
					seen[z.Stat.Mzxid], last = true, z.Data
				}
			}
			if len(seen) > 1 { // CACHE-S1
				t.Fatalf("round %d: a version of several moments: %v, want one moment", round, seen)
			}
			done = last == fmt.Sprint(round)
			runtime.Gosched() // on a busy machine the writers may have no other core
		}
		writers.Wait()
		st, _, err := s.Exists(ctx, "/s/0")
		must(t, err)
		for { // CACHE-L1
			if z, _ := k.Get("/s/0"); z.Stat == st {
				break
			}
			if time.Now().After(hung) {
				z, _ := k.Get("/s/0")
				t.Fatalf("round %d: it stays at %v, the tree is at %v, want it to catch up", round, z.Stat.Mzxid, st.Mzxid)
			}
			runtime.Gosched()
		}
	}
}

// Children change while a member is partitioned. After its snapshot, a cache
// there has the parent's current Stat.
func TestCacheCatchesUpFromSnapshot(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		i := follower(t, ctx, c)
		near, far := session(t, ctx, c.Member(i)), session(t, ctx, c.Member((i+1)%3))
		for _, path := range []string{"/dir", "/dir/stays"} {
			_, err := far.Create(ctx, path, nil, zk.Persistent)
			must(t, err)
		}
		must(t, c.Quiesce(ctx))
		cache := recipes.NewCache(source(ctx, c.Member(i)), "/")
		must(t, cache.Start(ctx))
		defer cache.Close()
		leaveBehind(t, ctx, c, i, far, func() {
			_, err := far.Create(ctx, "/dir/comes", nil, zk.Persistent)
			must(t, err)
			must(t, far.Delete(ctx, "/dir/comes", zk.AnyVersion))
		})
		healCluster(c)
		must(t, c.Quiesce(ctx))
		st, _, err := near.Exists(ctx, "/dir")
		must(t, err)
		eventually(t, "the cache has what the tree has", func() bool {
			z, _ := cache.Get("/dir")
			return z.Stat == st
		})
	})
}

func TestCacheRefreshesFollowEveryVersion(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		tree := recipes.NewTree(c.Member(0), "/")
		cache := cached(t, ctx, tree, "/config", 0)
		defer cache.Close()
		next, stop := iter.Pull2(cache.Refreshes(ctx))
		defer stop()
		step := func(want error) {
			t.Helper()
			synctest.Wait()
			if zxid, err, _ := next(); !errors.Is(err, want) || err == nil && zxid != cache.Zxid() {
				t.Fatalf("zxid %v, %v; want %v, %v", zxid, err, cache.Zxid(), want)
			}
		}
		step(nil) // even of an empty cache
		must(t, tree.Put(ctx, "/config", nil))
		synctest.Wait()
		must(t, tree.Delete(ctx, "/config", zk.AnyVersion))
		step(nil) // Changes has nothing to say
		cache.Close()
		step(nil)
		step(zk.ErrClosed)
	})
}

// createAll creates n znodes, whose paths format makes of their numbers.
func createAll(t *testing.T, ctx context.Context, s *zk.Session, format string, n int) {
	t.Helper()
	var ops []zk.Op
	for i := range n {
		ops = append(ops, zk.OpCreate(fmt.Sprintf(format, i), nil, zk.Parents))
		if len(ops) == 200 || i == n-1 {
			_, err := s.Txn(ctx, ops...)
			must(t, err)
			ops = nil
		}
	}
}

// At a round trip of 20 ms, reading one znode after another would manage 50
// changes a second.
func TestCacheAndLiveKeepUpOnDistantClient(t *testing.T) {
	for _, depth := range []int{0, 2, 3} {
		t.Run(fmt.Sprint("depth=", depth), func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				const hosts = 600
				s, err := c.Member(0).Session(ctx)
				must(t, err)
				createAll(t, ctx, s, "/hosts/%d/port", hosts)
				client, err := c.Client(ctx, "far")
				must(t, err)
				c.ClientNetwork().Latency(10*time.Millisecond, 0)
				began := time.Now()
				k := cached(t, ctx, client, "/hosts", depth)
				defer k.Close()
				if took := time.Since(began); took > time.Second {
					t.Errorf("filling took %v, want at most 1s", took)
				}
				following, stop := context.WithCancel(ctx)
				defer stop()
				live, err := recipes.NewValue[int](client, "/n").Live(following)
				must(t, err)
				var written []zk.Zxid
				for i := range testsize.Pick(300, 800) { // a thousand a second
					must(t, recipes.NewValue[int](s, "/n").Set(ctx, i))
					st, err := s.Set(ctx, fmt.Sprint("/hosts/", i%hosts), []byte("up"), zk.AnyVersion)
					must(t, err)
					written = append(written, st.Mzxid)
					time.Sleep(time.Millisecond)
					if old := i - 200; old >= 0 && (k.Zxid() < written[old] || live.Get() < old || k.Stale() || live.Stale()) {
						t.Fatalf("after %d changes: the cache is at %v of %v, the value is %d, want both fresh and at most 200 changes behind", i, k.Zxid(), st.Mzxid, live.Get())
					}
				}
				time.Sleep(time.Second)
				if want, _ := truth(t, ctx, c.Member(0), "/hosts", depth); !maps.Equal(content(k), want) {
					t.Errorf("the cache differs from the tree: %s", unlike(content(k), want))
				}
			})
		})
	}
}

// A shallow cache of a deep tree does not fetch what lies below it.
func TestCacheOnClientSkipsWhatIsTooDeep(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		createAll(t, ctx, s, "/d/a/b/%d", 2000)
		createAll(t, ctx, s, "/d/z/%d", 300)
		client, err := c.Client(ctx, "far")
		must(t, err)
		var k *recipes.Cache
		if p := spendOn(c.Member(0), func() { k = cached(t, ctx, client, "/d", 3) }); p.Scanned > 1200 {
			t.Errorf("%d znodes were read, want at most 1200", p.Scanned)
		}
		settled(t, ctx, c.Member(0), k)
		k.Close()
	})
}

func TestCacheAndLiveSayWhenStale(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{SessionTimeout: time.Minute}}
	bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		v := recipes.NewValue[int](c.Member((at+1)%3), "/v")
		client, err := c.Client(ctx, "far", at)
		must(t, err)
		far, err := client.NewSession(ctx, zk.SessionConfig{Timeout: time.Minute})
		must(t, err)
		following, stop := context.WithCancel(ctx)
		defer stop()
		if !recipes.NewCache(far, "/v").Stale() {
			t.Error("a cache that is not filled is not stale")
		}
		var caches [2]*recipes.Cache
		var lives [2]*recipes.Live[int]
		for i, src := range []zk.SessionSource{c.Member(at), far} {
			caches[i] = cached(t, ctx, src, "/v", 1)
			lives[i], err = recipes.NewValue[int](src, "/v").Live(following)
			must(t, err)
		}
		after := func(d time.Duration, when string, stale ...bool) {
			t.Helper()
			time.Sleep(d)
			for i, want := range stale {
				if k, l := caches[i].Stale(), lives[i].Stale(); k != want || l != want {
					t.Fatalf("%s, copies %d: the cache is stale: %v, the value: %v, want %v for both", when, i, k, l, want)
				}
			}
		}
		after(0, "at the start", false, false)
		isolateMember(c, at)
		after(15*time.Second, "the member is partitioned", true, true)
		healCluster(c)
		after(25*time.Second, "it is back", false, false)

		c.ClientNetwork().Latency(2*time.Second, 0)
		must(t, v.Set(ctx, 1))
		after(5500*time.Millisecond, "a change is slow to arrive", false, true)
		c.ClientNetwork().Latency(0, 0)
		after(10*time.Second, "it has arrived", false, false)

		own, err := c.Member(at).Session(ctx)
		must(t, err)
		must(t, c.Expire(ctx, own))
		must(t, far.Close())
		after(5*time.Second, "only the member has another session", false, true)
		stop()
		caches[0].Close()
		caches[1].Close()
		after(time.Second, "stopped", true, true)
	})
}

// allowReads makes the znodes readable or unreadable, one by one.
func allowReads(t *testing.T, ctx context.Context, s *zk.Session, allow bool, paths ...string) {
	t.Helper()
	acl := zk.OpenACL()
	if !allow {
		acl[0].Perm &^= zk.PermRead
	}
	for _, path := range paths {
		must(t, failureOf(s.SetACL(ctx, path, acl, zk.AnyVersion)))
		time.Sleep(time.Second)
	}
}

func TestCacheDropsAHiddenZnodeOrIsStale(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c) // a reconnect would drop all hidden znodes
		s := session(t, ctx, c.Member(0))
		all := []string{"/d", "/d/a", "/d/a/x", "/d/b"}
		for _, path := range all {
			must(t, failureOf(s.Create(ctx, path, nil, zk.Persistent)))
		}
		cache := cached(t, ctx, s, "/d", 0)
		defer cache.Close()
		for _, step := range []struct {
			allow       bool
			paths, want []string
			stale       bool
		}{
			{false, []string{"/d/a"}, []string{"/d", "/d/b"}, false},
			{true, []string{"/d/a"}, all, false},
			{false, all, all, true},
			{true, []string{"/d"}, all, true},
			{true, []string{"/d/a", "/d/b"}, all, true},
			{true, []string{"/d/a/x"}, all, false},
			{false, []string{"/d/b"}, all[:3], false},
		} {
			allowReads(t, ctx, s, step.allow, step.paths...)
			got := slices.Sorted(maps.Keys(content(cache)))
			if !slices.Equal(got, step.want) || cache.Stale() != step.stale {
				t.Errorf("%+v: the cache has %q, and Stale is %v", step, got, cache.Stale())
			}
		}
	})
}

func TestCacheDropsAZnodeThatASnapshotHides(t *testing.T) {
	onThreeSessions(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s [3]*zk.Session) {
		must(t, failureOf(s[0].Create(ctx, "/d/a", nil, zk.Parents)))
		cache := cached(t, ctx, s[0], "/d", 0)
		defer cache.Close()
		bySnapshot(t, ctx, c, at, s[1], func() { allowReads(t, ctx, s[1], false, "/d/a") })
		eventually(t, "the cache still has the znode", func() bool { return len(content(cache)) == 1 })
	})
}
