// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/recipes"
)

// This Assign gives each instance a range of shards, and would divide by zero if
// it got only the shard that a rollout adds.
func TestAssignGetsWholeListsDuringARollout(t *testing.T) {
	ranges := func(members, items []string) map[string]string {
		if len(items) < 12 {
			t.Errorf("Assign got %q, want an instance's whole list", items)
			return nil
		}
		owners, each := map[string]string{}, len(items)/len(members)
		for i, item := range items {
			owners[item] = members[min(i/each, len(members)-1)]
		}
		return owners
	}
	onCrew(t, func(p *recipes.Partitioner) { p.Assign = ranges }, func(_ *testing.T, _ context.Context, c *crew) {
		c.start("a", 12)
		c.start("b", 12)
		c.start("c", 13)
		c.start("d", 13)
		c.shares(15*time.Second, 3, 3, 3, 4)
	})
}

// A program that has one shard for each customer adds a shard, and immediately
// sends it a request. No other customer's shard may serve that request.
func TestRequestForAnAddedShardWaitsForIt(t *testing.T) {
	for name, setUp := range map[string]func(*recipes.Partitioner){"Assign": nil, "Even": even(4)} {
		t.Run(name, func(t *testing.T) {
			onCrew(t, setUp, func(t *testing.T, ctx context.Context, c *crew) {
				a, b := c.start("a", 4), c.start("b", 4)
				time.Sleep(15 * time.Second)
				serve := func(key string) (served string) {
					ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
					defer cancel()
					must(t, a.Route(ctx, key, func(ctx context.Context, o recipes.Owner) error {
						return c.get(o.ID).Do(ctx, key, func(_ context.Context, item string, _ *recipes.Held) error {
							served = item
							return nil
						})
					}))
					return served
				}
				items := append(itemNames(4), "acme")
				must(t, a.SetItems(items))
				must(t, b.SetItems(items))
				if got := servers(ctx, "acme", a, b); got != nil {
					t.Errorf("acme is served under %q before its shard has started, want nowhere", got)
				}
				if got := serve("acme"); got != "acme" {
					t.Errorf("acme is served under %q, want its own shard", got)
				}

				// The name does not wait for a rollout that takes long.
				must(t, a.SetItems(append(items, "globex")))
				if got := serve("globex"); got == "globex" {
					t.Error("globex is served under its own shard, want it hashed while b lacks that shard")
				}
			})
		})
	}
}
