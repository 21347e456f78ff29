// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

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
			if idle.Reads != 0 {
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
			if cost := spendOn(c.Member(0), func() { change(50); lists.next() }); cost.Scanned > 10 || codec.decodes.Load() != 4 {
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
