// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/shardjson"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func runShards(ctx context.Context, p *recipes.Partitioner) (stop func()) {
	return runUntilStopped(ctx, func(ctx context.Context) error {
		return p.Run(ctx, func(context.Context, string, *recipes.Held) error { return nil })
	})
}

// troubledShards returns a Partitioner with a shard in each state, named after what happens to it.
func troubledShards(src zk.SessionSource) *recipes.Partitioner {
	p := recipes.NewPartitioner(src, "/app/p", "Web-1", []string{"broken", "good", "lost", "slow", "spare"})
	p.Addr, p.Quiet = "10.0.0.1:80", 100*time.Millisecond
	p.Planner = func(context.Context, recipes.Fleet) (recipes.Plan, error) {
		return recipes.Plan{"broken": {"Web-1"}, "good": {"Web-1", "copy"}, "lost": {"absent"}, "slow": {"Web-1"}}, nil
	}
	p.Load = func(ctx context.Context, shard string, _ *recipes.Held) error {
		switch shard {
		case "broken":
			return errors.New("bad disk")
		case "slow":
			<-ctx.Done()
		}
		return ctx.Err()
	}
	return p
}

func TestShardsOverHTTP(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		defer runShards(ctx, troubledShards(s))()
		h.Auth = Local(Read)
		counts := shardjson.Counts{Total: 5, Unserved: 3, LeftOut: 1, Owners: 1}
		get := func(query string) shardjson.Listing {
			return as[shardjson.Listing](t, ask(h, "GET", "/api/v1/shards/app/p?"+query, "").wants(t, 200, ""))
		}
		got := get("").Shards
		for i, shard := range got {
			if (shard.Fencing != 0) != (shard.Owner != "") {
				t.Errorf("got %+v, want a token if and only if there is an owner", shard)
			}
			got[i].Fencing = 0
		}
		if want := []shardjson.Shard{
			{Name: "broken", State: "unowned", Planned: []string{"Web-1"}, Failed: []string{"Web-1"}},
			{Name: "good", State: "serving", Owner: "Web-1", Addr: "10.0.0.1:80", Planned: []string{"Web-1", "copy"}},
			{Name: "lost", State: "unowned", Planned: []string{"absent"}},
			{Name: "slow", State: "loading", Owner: "Web-1", Addr: "10.0.0.1:80", Planned: []string{"Web-1"}},
			{Name: "spare", State: "left-out"},
		}; !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if got, want := get("match=nothing").Instances, []shardjson.Instance{{ID: "Web-1", Addr: "10.0.0.1:80", Shards: 2}}; !reflect.DeepEqual(got, want) {
			t.Errorf("got the instances %+v, want %+v", got, want)
		}
		for query, want := range map[string]string{
			"match=0.1:80": "good slow >",
			"unserved":     "broken lost slow >", "unserved&limit=2": "broken lost >lost", "unserved&limit=3": "broken lost slow >",
			"unserved&limit=2&after=lost": "slow >", "match=wEB": "broken good slow >", "match=absent": "lost >",
			"match=SP": "spare >", "match=nothing": ">", "unserved=false&after=slow": "spare >",
		} {
			page, got := get(query), ""
			for _, shard := range page.Shards {
				got += shard.Name + " "
			}
			if got += ">" + page.Next; got != want || page.Counts != counts {
				t.Errorf("?%s: got %q and %+v, want %q and %+v", query, got, page.Counts, want, counts)
			}
		}
		list := as[recipePage](t, ask(h, "GET", "/api/v1/recipes/?kind=partitioner", "")).Recipes
		if len(list) != 1 || list[0].Path != "/app/p" || !reflect.DeepEqual(list[0].Shards, &counts) {
			t.Errorf("got %+v, want /app/p with %+v", list, counts)
		}
		if n := as[recipePage](t, ask(h, "GET", "/api/v1/recipes/?kind=lock", "")).Total; n != 0 {
			t.Errorf("%d locks are listed, want none of those of the shards", n)
		}
		for target, status := range map[string]int{
			"typo": 404, "app": 404, "": 404, "app/p?limit=0": 400, "app/p?limit=10001": 400, "app/p?unserved=perhaps": 400, "app/p?unservd": 400,
		} {
			if r := ask(h, "GET", "/api/v1/shards/"+target, ""); r.StatusCode != status {
				t.Errorf("%s: got %s, want status %d", target, r.body, status)
			}
		}
	})
}

// A refusal must not look like a shard without an owner.
func TestShardsBehindACLAreRefused(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		defer runShards(ctx, troubledShards(s))()
		_, err := s.SetACL(ctx, "/app/p/locks/good", []zk.ACL{{Perm: zk.PermAll &^ zk.PermRead, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(t, err)
		ask(h, "GET", "/api/v1/shards/app/p", "").wants(t, 403, "NoAuth")
	})
}

func TestMetricCountsShardsThatStayUnserved(t *testing.T) {
	const sample = `zk_unserved_shards{partitioner="/app/p"} `
	for _, where := range []string{"member", "client"} {
		t.Run(where, func(t *testing.T) {
			zktest.Run(t, 1, quiet, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				var src zk.SessionSource = c.Member(0)
				if where == "client" {
					client, err := c.Client(ctx, "client")
					must(t, err)
					src = client
				}
				h := &Handler{Member: c.Member(0)}
				stop := runShards(ctx, troubledShards(src))
				wantSamples(t, h, sample+"0")
				time.Sleep(20 * time.Second) // simulated
				wantSamples(t, h, sample+"0")
				time.Sleep(20 * time.Second)
				wantSamples(t, h, sample+"3")

				stop()
				time.Sleep(5 * time.Minute) // until only the plan is left
				wantSamples(t, h)
				time.Sleep(time.Minute)
				wantSamples(t, h, sample+"4")

				p := troubledShards(src)
				p.Planner, p.Load = recipes.Even(1), nil
				defer runShards(ctx, p)()
				wantSamples(t, h)
				time.Sleep(31 * time.Second)
				wantSamples(t, h, sample+"0")
			})
		})
	}
}

func TestMetricReportsAServiceThatHasFailed(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		p, failure := recipes.NewPartitioner(s, "/app/p", "a", []string{"x", "y"}), errors.New("bad shard")
		if err := p.Run(ctx, func(context.Context, string, *recipes.Held) error { return failure }); !errors.Is(err, failure) {
			t.Fatalf("got %v, want %v", err, failure)
		}
		wantSamples(t, h)
		time.Sleep(time.Minute) // simulated
		wantSamples(t, h, `zk_unserved_shards{partitioner="/app/p"} 2`)
	})
}

func TestMetricCountsShardsThatItCannotReadAsOmitted(t *testing.T) {
	const omitted = `zk_recipes_omitted{kind="partitioner"} `
	for name, closed := range map[string][]string{"lock": {"/locks/good"}, "all": {"", "/party", "/locks", "/plan", "/plan/keys"}} {
		t.Run(name, func(t *testing.T) {
			zktest.Run(t, 1, quiet, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				client, err := c.Client(ctx, "client")
				must(t, err)
				s, err := client.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("app:secret")}}})
				must(t, err)
				defer runShards(ctx, troubledShards(s))()
				setACLs := func(acl []zk.ACL) {
					for _, path := range closed {
						_, err := s.SetACL(ctx, "/app/p"+path, acl, zk.AnyVersion)
						must(t, err)
					}
				}
				h := &Handler{Member: c.Member(0)}
				wantSamples(t, h, omitted+"0")
				setACLs(zk.CreatorACL())
				time.Sleep(time.Minute) // simulated
				wantSamples(t, h, omitted+"1")
				setACLs(zk.OpenACL())
				if wantSamples(t, h, omitted+"0"); name == "lock" { // the outage is still known
					wantSamples(t, h, `zk_unserved_shards{partitioner="/app/p"} 3`)
				}
			})
		})
	}
}

// The znodes of a Partitioner do not use up the limits of the search for queues.
func TestManyShardsLeaveSearchComplete(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		var ops []zk.Op
		for dir := range strings.FieldsSeq("/p /p/party /p/locks /p/plan /p/plan/shards") {
			ops = append(ops, zk.OpCreate(dir, nil, 0))
		}
		for i := range maxBranch + 1 {
			ops = append(ops, zk.OpCreate(fmt.Sprint("/p/locks/", i), nil, 0), zk.OpCreate(fmt.Sprint("/p/plan/shards/", i), nil, 0))
			if i%200 == 0 {
				_, err := s.Txn(ctx, ops...)
				must(t, err)
				ops = nil
			}
		}
		wantSamples(t, h, "zk_recipes_search_complete 1")
	})
}

func TestPartitionerWithoutShardsIsNotOmitted(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		_, err := s.Txn(ctx, zk.OpCreate("/p", nil, 0), zk.OpCreate("/p/party", nil, 0), zk.OpCreate("/p/locks", nil, 0))
		must(t, err)
		wantSamples(t, h, `zk_recipes_omitted{kind="partitioner"} 0`, `zk_unserved_shards{partitioner="/p"} 0`)
	})
}
