// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestPicksYieldsEachInstanceOnce(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r := recipes.NewRegistry[struct{}](session(t, ctx, c.Member(0)), "/r")
		last := func(list []recipes.Instance[struct{}]) int { return len(list) - 1 }
		p := r.Provider("web", last)
		defer p.Close()
		order := func(want string, wantErr error) {
			t.Helper()
			var got []string
			var failure error
			for in, err := range p.Picks(ctx) {
				failure = err
				if err == nil {
					got = append(got, in.ID)
				}
			}
			if wantErr != nil {
				wants(t, failure, wantErr)
			} else {
				must(t, failure)
			}
			if strings.Join(got, " ") != want {
				t.Fatalf("it yields %q, want %s", got, want)
			}
		}
		known := map[string]recipes.Instance[struct{}]{}
		register := func(ids ...string) {
			for _, id := range ids {
				k, err := r.Register(ctx, recipes.Instance[struct{}]{Name: "web", ID: id, Enabled: id != "off"})
				must(t, err)
				known[id] = k.Instance()
			}
		}
		fail := func(ids ...string) {
			for _, id := range slices.Concat(ids, ids) {
				p.NoteError(known[id])
			}
		}
		register("off")
		order("", recipes.ErrNoInstance)
		register("a", "b", "c")
		order("c b a", nil)
		fail("c")
		order("b a c", nil)
		fail("a", "b")
		order("c b a", nil)
		p.Close()
		order("", zk.ErrClosed)

		p = r.Provider("web", func(list []recipes.Instance[struct{}]) int {
			return slices.IndexFunc(list, func(in recipes.Instance[struct{}]) bool { return in.ID == "b" })
		})
		defer p.Close()
		order("b", zk.ErrBadArguments)
	})
}

// A client that has a change to read, or no watch any more, does not wait for a
// connection. A read on a slow link outlasts the picks that give up on it.
func TestProviderPicksWhileItCannotRead(t *testing.T) {
	for _, fault := range []string{"unread change", "idle", "slow link"} {
		t.Run(fault, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.MoveClients(false)
				client, err := c.Client(ctx, "far")
				must(t, err)
				s, err := c.Member(0).Session(ctx)
				must(t, err)
				r, _ := webRegistry(t, ctx, s, 1)
				r.Session = client
				p := r.Provider("web", nil)
				defer p.Close()
				pickable(t, ctx, p)
				if fault == "idle" {
					time.Sleep(2 * time.Minute)
				}
				_, err = s.Do(ctx, instanceOp("new"))
				must(t, err)
				time.Sleep(time.Second)
				if fault == "slow link" {
					c.ClientNetwork().Slow("far", zktest.Name(0), 400*time.Millisecond)
				} else {
					c.ClientNetwork().Isolate("far")
				}
				began := time.Now()
				if got := pickable(t, ctx, p); got != "0000" || time.Since(began) > time.Second {
					t.Fatalf("after %v it picks %s, want 0000 within 1s", time.Since(began), got)
				}
				if fault != "slow link" {
					time.Sleep(time.Minute)
					pickable(t, ctx, p)
					healCluster(c)
				}
				poll(t, "the new instance is picked", time.Second, func() bool { return pickable(t, ctx, p) == "0000 new" })
			})
		})
	}
}

func TestProviderCloseEndsAWaitingPick(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "far")
		must(t, err)
		s, err := client.Session(ctx)
		must(t, err)
		r, _ := webRegistry(t, ctx, s, 1)
		p := r.Provider("web", nil)
		pickable(t, ctx, p)
		_, err = s.Do(ctx, instanceOp("new"))
		must(t, err)
		c.ClientNetwork().Isolate("far")
		defer healCluster(c)
		began := time.Now()
		time.AfterFunc(time.Millisecond, p.Close)
		_, err = p.Pick(ctx)
		wants(t, err, zk.ErrClosed)
		if time.Since(began) != time.Millisecond {
			t.Errorf("it took %v, want 1ms", time.Since(began))
		}
	})
}
