// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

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
// changes a second (CACHE-L5).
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
		if p := spendOn(c.Member(0), func() { k = cached(t, ctx, client, "/d", 3) }); p.scanned > 1200 {
			t.Errorf("%d znodes were read, want at most 1200", p.scanned)
		}
		settled(t, ctx, c.Member(0), k)
		k.Close()
	})
}

// CACHE-S4, VAL-S4.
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
