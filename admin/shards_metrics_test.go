// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The alert needs the metric to stay above zero, also while a shard that keeps
// failing is briefly served. A shard that is rarely away must never be counted.
func TestMetricCountsShardsThatAreMostlyUnserved(t *testing.T) {
	for _, where := range []string{"member", "client"} {
		t.Run(where, func(t *testing.T) {
			zktest.Run(t, 1, quiet, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				var src zk.SessionSource = c.Member(0)
				if where == "client" {
					client, err := c.Client(ctx, "client")
					must(t, err)
					src = client
				}
				p := recipes.NewPartitioner(src, "/app/p", "a", []string{"failing", "hiccuping"})
				p.Retry = &recipes.Backoff{Base: time.Millisecond, Max: time.Millisecond}
				loading := map[string]time.Duration{"failing": 22 * time.Second, "hiccuping": 6 * time.Second}
				p.Load = func(ctx context.Context, shard string, _ *recipes.Held) error {
					wait.Sleep(ctx, loading[shard])
					return nil
				}
				defer runUntilStopped(ctx, func(ctx context.Context) error {
					return p.Run(ctx, func(ctx context.Context, shard string, _ *recipes.Held) error {
						wait.Sleep(ctx, 28*time.Second-loading[shard])
						return errors.New("no database")
					})
				})()
				h := &Handler{Member: c.Member(0)}
				for scrape := range 36 {
					time.Sleep(5 * time.Second) // simulated
					if scrape < 20 {
						wantSamples(t, h)
					} else {
						wantSamples(t, h, `zk_unserved_shards{partitioner="/app/p"} 1`)
					}
				}
			})
		})
	}
}
