// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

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
