// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
)

// PART-S9. The listing, the Fleet and the metric agree with Do.
func TestStuckHandoverCountsAsUnserved(t *testing.T) {
	for _, stuck := range []string{"save", "request", "save in a full tree"} {
		t.Run(stuck, func(t *testing.T) {
			w := &shardWorld{}
			onCrewWith(t, w, withLimits(&w.log), nil, func(t *testing.T, ctx context.Context, c *crew) {
				item, free := shareOf("b", "a")[0], make(chan struct{})
				hang := func(_ context.Context, shard string, _ *recipes.Held) error {
					if shard == item {
						<-free
					}
					return nil
				}
				work := hang
				if stuck == "request" {
					work = keepItem
				}
				a := c.startWith("a", 12, work)
				time.Sleep(2 * time.Second)
				if stuck == "request" {
					go a.Do(ctx, item, hang)
				}
				c.start("b", 12)
				if stuck == "save in a full tree" {
					time.Sleep(1500 * time.Millisecond)
					fillTree(t, ctx, c.session())
				}
				time.Sleep(40 * time.Second)
				f, _ := a.Fleet()
				if got := c.unserved(); !slices.Equal(got, []string{item}) || len(f.Serving) != 11 {
					t.Errorf("%q are unserved and %d served, want %s and 11", got, len(f.Serving), item)
				}
				if m := a.Session.(*zk.Session).Member(); m != nil { // package admin counts for clients
					if got := timings.Of(m).UnservedShards(); got["/shards"] != 1 {
						t.Errorf("the metric is %v, want 1 for /shards", got)
					}
				}
				close(free)
				time.Sleep(time.Second)
				if got := c.unserved(); got != nil {
					t.Errorf("%q are unserved after the handover, want none", got)
				}
			})
		})
	}
}

func TestLoadedShardIsListedOnceItsLockCanBeWritten(t *testing.T) {
	onCrew(t, nil, func(t *testing.T, ctx context.Context, c *crew) {
		locked := make(chan string, 1)
		c.setUp = func(p *recipes.Partitioner) {
			p.Load = func(ctx context.Context, _ string, h *recipes.Held) error {
				locked <- h.Path()
				wait.Sleep(ctx, time.Minute)
				return nil
			}
		}
		c.start("a", 1)
		s, lock := c.session(), soon(t, "the shard is not loaded", locked)
		_, err := s.SetACL(ctx, lock, []zk.ACL{{Perm: zk.PermAll &^ zk.PermWrite, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(t, err)
		time.Sleep(70 * time.Second)
		if got := c.unserved(); len(got) != 1 || !c.log.Has("cannot record whether") {
			t.Errorf("%q are unserved, want shard-0 and a warning", got)
		}
		_, err = s.SetACL(ctx, lock, zk.OpenACL(), zk.AnyVersion)
		must(t, err)
		time.Sleep(10 * time.Second)
		if got := c.unserved(); got != nil {
			t.Errorf("%q are unserved, want none", got)
		}
	})
}

func TestFailedLoadIsListedWithoutAPlanner(t *testing.T) {
	setUp := func(p *recipes.Partitioner) {
		p.Retry = &recipes.Backoff{Base: time.Second}
		p.Load = func(context.Context, string, *recipes.Held) error { return errEnough }
	}
	onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
		p := c.start("a", 1)
		time.Sleep(3 * time.Second)
		if all, err := p.Shards(ctx); err != nil || !slices.Equal(all[0].Failed, []string{"a"}) {
			t.Errorf("got %+v, %v, want a failure on a", all, err)
		}
	})
}
