// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// countedLines is lines that counts its decodes.
type countedLines struct {
	lines
	decodes atomic.Int64
}

func (c *countedLines) Decode(b []byte) (recipes.Instance[string], error) {
	c.decodes.Add(1)
	return c.lines.Decode(b)
}

// instanceOp creates an instance of the service web in the codec lines.
func instanceOp(id string) zk.Op {
	return zk.OpCreate("/r/web/"+id, []byte("web\n"+id+"\n"), zk.Parents)
}

// webRegistry returns a registry with n instances of web.
func webRegistry(t *testing.T, ctx context.Context, s *zk.Session, n int) (*recipes.Registry[string], *countedLines) {
	t.Helper()
	var ops []zk.Op
	for i := range n {
		ops = append(ops, instanceOp(fmt.Sprintf("%04d", i)))
	}
	for some := range slices.Chunk(ops, 200) {
		_, err := s.Txn(ctx, some...)
		must(t, err)
	}
	r, codec := recipes.NewRegistry[string](s, "/r"), &countedLines{}
	r.Codec = codec
	return r, codec
}

func allocatedBy(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// REG-L3.
func TestRegistryCostsDoNotGrowWithInstances(t *testing.T) {
	measure := func(n int) (picks, changes uint64) {
		quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := session(t, ctx, c.Member(0))
			r, codec := webRegistry(t, ctx, s, n)
			p := r.Provider("web", recipes.Sticky(recipes.Random[string]()))
			defer p.Close()
			pick := func() { _, err := p.Pick(ctx); must(t, err) }
			pick()
			following, stop := context.WithCancel(ctx)
			defer stop()
			f := follow(t, r.Changes(following, "web"))
			for range n {
				f.next()
			}
			idle := spendOn(c.Member(0), func() {
				picks = allocatedBy(func() {
					for range 100 {
						pick()
					}
				})
			})
			if idle.reads != 0 {
				t.Errorf("picks among %d cost %+v, want no reads", n, idle)
			}
			change := func(i int) {
				_, err := s.Txn(ctx, zk.OpDelete(fmt.Sprintf("/r/web/%04d", i), zk.AnyVersion), instanceOp(fmt.Sprint("new", i)))
				must(t, err)
				pick()
				f.next()
				f.next()
			}
			changes = allocatedBy(func() {
				for i := range 50 {
					change(i)
				}
			})
			lists := follow(t, r.Watch(following, "web"))
			lists.next()
			codec.decodes.Store(0)
			if cost := spendOn(c.Member(0), func() { change(50); lists.next() }); cost.scanned > 10 || codec.decodes.Load() != 4 {
				t.Errorf("a change among %d costs %+v and %d decodes, want at most 10 scanned and 4 decodes", n, cost, codec.decodes.Load())
			}
		})
		return picks, changes
	}
	fewPicks, fewChanges := measure(100)
	manyPicks, manyChanges := measure(2000)
	t.Logf("bytes among 100 and 2,000: %d and %d a pick, %d and %d a change", fewPicks/100, manyPicks/100, fewChanges/50, manyChanges/50)
	if manyPicks > 2*fewPicks+100_000 || manyChanges > 3*fewChanges {
		t.Error("the cost of picks or changes grows with the instances, want it bounded")
	}
}

// GRP-L2.
func TestGroupCostsDoNotGrowWithMembers(t *testing.T) {
	measure := func(n int) (bytes uint64) {
		quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := session(t, ctx, c.Member(0))
			var joins []zk.Op
			for i := range n + 50 {
				joins = append(joins, zk.OpCreate(fmt.Sprint("/g/", i), nil, zk.Ephemeral|zk.Parents))
			}
			for some := range slices.Chunk(joins[:n], 200) {
				_, err := s.Txn(ctx, some...)
				must(t, err)
			}
			following, stop := context.WithCancel(ctx)
			defer stop()
			g := recipes.NewGroup(s, "/g")
			go g.Settled(following, time.Minute)
			f := follow(t, g.Changes(following))
			for range n {
				f.next()
			}
			synctest.Wait()
			bytes = allocatedBy(func() {
				for _, join := range joins[n:] {
					_, err := s.Do(ctx, join)
					must(t, err)
					f.next()
					synctest.Wait()
				}
			})
		})
		return bytes / 50
	}
	if few, many := measure(100), measure(2000); many > 3*few {
		t.Errorf("a change takes %d bytes among 100 members, and %d among 2,000, want at most three times as many", few, many)
	}
}

// Through changes, errors and time, a provider picks from exactly the instances
// that are enabled and have too few recent errors, with a strategy and without.
func TestProviderModel(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		r, _ := webRegistry(t, ctx, s, 1)
		providers := []*recipes.Provider[string]{r.Provider("web", nil), r.Provider("web", recipes.RoundRobin[string]())}
		ids, errs := map[string]string{"0000": "0000"}, map[string][]time.Time{} // by znode; by id
		random := rand.New(rand.NewPCG(1, 2))
		for step := range 300 {
			name, id := fmt.Sprint(random.IntN(6)), fmt.Sprint("id", random.IntN(4)) // some share an id
			op := zk.OpCreate("/r/web/"+name, []byte("web\n"+id+"\n"), 0)
			switch _, there := ids[name]; {
			case random.IntN(2) == 0:
				time.Sleep(time.Duration(random.IntN(7)) * time.Second)
				errs[id] = append(errs[id], time.Now())
				for _, p := range providers {
					p.NoteError(recipes.Instance[string]{ID: id})
				}
				op = zk.OpSet("/r/web", nil, zk.AnyVersion)
			case !there:
				ids[name] = id
			case random.IntN(2) == 0:
				op, ids[name] = zk.OpSet("/r/web/"+name, []byte("web\n"+id+"\n"), zk.AnyVersion), id
			default:
				op = zk.OpDelete("/r/web/"+name, zk.AnyVersion)
				delete(ids, name)
			}
			_, err := s.Do(ctx, op)
			must(t, err)
			want := slices.DeleteFunc(slices.Compact(slices.Sorted(maps.Values(ids))), func(id string) bool {
				n := len(errs[id])
				return n >= 2 && time.Since(errs[id][n-2]) < 30*time.Second
			})
			for i, p := range providers {
				if got := pickable(t, ctx, p); got != strings.Join(want, " ") {
					t.Fatalf("step %d: provider %d picks %s, want %s", step, i, got, want)
				}
			}
		}
	})
}

func TestRegistryChanges(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		r, _ := webRegistry(t, ctx, s, 1)
		follow(t, r.Changes(ctx, "a/b")).end(zk.ErrBadArguments)
		following, stop := context.WithCancel(ctx)
		var got []string
		var consumer sync.WaitGroup
		consumer.Go(func() {
			for c, err := range r.Changes(following, "web") {
				if err != nil {
					got = append(got, fmt.Sprint("undecodable: ", errors.As(err, new(*recipes.DecodeError))))
				} else {
					got = append(got, fmt.Sprint(c.Kind, " ", c.Path, " ", c.Old.Payload, ">", c.New.Payload))
				}
			}
		})
		const path = "/r/web/0000"
		set := func(data string) zk.Op { return zk.OpSet(path, []byte(data), zk.AnyVersion) }
		for _, op := range []zk.Op{
			set("web\n0\na"), zk.OpSet("/r/web", nil, zk.AnyVersion), set("junk"), set("web\n0\nb"), zk.OpDelete(path, zk.AnyVersion),
		} {
			synctest.Wait()
			_, err := s.Do(ctx, op)
			must(t, err)
		}
		synctest.Wait()
		stop()
		consumer.Wait()
		want := "added P >, updated P >a, removed P a>, undecodable: true, added P >b, removed P b>, undecodable: false"
		if got := strings.ReplaceAll(strings.Join(got, ", "), path, "P"); got != want {
			t.Errorf("got %v, want %s", got, want)
		}
	})
}

// pickable returns the ids that a provider with RoundRobin picks.
func pickable(t *testing.T, ctx context.Context, p *recipes.Provider[string]) string {
	t.Helper()
	var ids []string
	for range 10 {
		in, err := p.Pick(ctx)
		must(t, err)
		ids = append(ids, in.ID)
	}
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(ids))), " ")
}

// A provider misses no change while it has no watch, or no event.
func TestProviderCatchesUp(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("a:b")}}})
		must(t, err)
		r, _ := webRegistry(t, ctx, s, 1)
		r.Session = source(ctx, c.Member(0))
		p := r.Provider("web", nil)
		after := func(want string, ops ...zk.Op) {
			t.Helper()
			holdClients(c)
			_, err := s.Txn(ctx, ops...)
			must(t, err)
			if *onClients { // they hear of another session's write after their member
				synctest.Wait()
			}
			if got := pickable(t, ctx, p); got != want {
				t.Fatalf("it picks %s, want %s", got, want)
			}
		}
		watches := func(want int64) {
			t.Helper()
			synctest.Wait()
			if got := c.Member(0).Stats().Watches; got != want {
				t.Fatalf("%d watches, want %d", got, want)
			}
		}
		after("0000")
		expire(t, ctx, c, 0)
		after("0000 a", instanceOp("a"))
		watches(1)
		time.Sleep(2 * time.Minute)
		watches(0)
		after("0000 a b", instanceOp("b"))
		after("0000 b c", zk.OpSetACL("/r/web/a", zk.CreatorACL(), zk.AnyVersion), zk.OpDelete("/r/web/a", zk.AnyVersion), instanceOp("c"))
		p.Close()
		watches(0)

		_, err = s.SetACL(ctx, "/r/web", zk.CreatorACL(), zk.AnyVersion)
		must(t, err)
		p = r.Provider("web", nil)
		defer p.Close()
		for range 2 {
			_, err = p.Pick(ctx)
			wants(t, err, zk.ErrNoAuth)
		}
	})
}

// Callers on a distant client share the reads after a change, and each sees its
// own write. A strategy may sort its slice meanwhile.
func TestProviderServesManyCallersDuringChanges(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "far")
		must(t, err)
		s, err := client.Session(ctx)
		must(t, err)
		r, _ := webRegistry(t, ctx, s, 10)
		c.ClientNetwork().Latency(10*time.Millisecond, 0)
		p := r.Provider("web", func(list []recipes.Instance[string]) int {
			slices.SortFunc(list, func(a, b recipes.Instance[string]) int { return strings.Compare(b.ID, a.ID) })
			return 0
		})
		defer p.Close()
		var callers sync.WaitGroup
		for i := range 100 {
			callers.Go(func() {
				time.Sleep(time.Duration(i) * 3 * time.Millisecond)
				id := fmt.Sprintf("new%03d", i)
				_, err := s.Do(ctx, instanceOp(id))
				began := time.Now()
				in, failed := p.Pick(ctx)
				if err != nil || failed != nil || in.ID < id || time.Since(began) > 200*time.Millisecond {
					t.Errorf("after %s it took %v to pick %s: %v, %v, want that one or a later one within 200ms, and no errors", id, time.Since(began), in.ID, err, failed)
				}
			})
		}
		callers.Wait()
	})
}
