// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// DB-S5, for callers that come at once and for those that come one by one.
func TestDoubleBarrierRoundHasItsSize(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, apart := range []time.Duration{0, 50 * time.Millisecond} {
			var inside, entered atomic.Int32
			callers := testsize.Pick(12, 51)
			all(t, "each has had a round", callers, started(callers, func(i int) error {
				time.Sleep(time.Duration(i) * apart)
				return recipes.NewDoubleBarrier(source(ctx, c.Member(i%3)), "/db", 3).Do(ctx, func(context.Context) error {
					round := int(entered.Add(1)-1) / 3
					inside.Add(1)
					defer inside.Add(-1)
					time.Sleep(time.Second / 2)
					if n := inside.Load(); n != 3 || apart > 0 && round != i/3 {
						t.Errorf("caller %d is in round %d with %d members, want 3 in the order of arrival", i, round, n)
					}
					time.Sleep(time.Second / 2)
					return nil
				})
			}))
		}
		residue(t, ctx, c, "/db")
	})
}

// A whole round passes before a distant member has read who was in it.
func TestDoubleBarrierRoundPassesASlowMember(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		near, far := recipes.NewDoubleBarrier(c.Member(0), "/db", 2), recipes.NewDoubleBarrier(client(t, ctx, c), "/db", 2)
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		_, err = s.Txn(ctx, zk.OpCreate("/db/a", nil, zk.Ephemeral|zk.Parents), zk.OpCreate("/db/ready", nil, zk.Persistent))
		must(t, err)
		quick := started(2, func(int) error { return near.Do(ctx, context.Context.Err) })
		c.ClientNetwork().Latency(100*time.Millisecond, 0)
		slow := entering(ctx, far)
		still(t, "a round is in progress", slow)
		must(t, s.Delete(ctx, "/db/a", zk.AnyVersion))
		all(t, "the first two have had their round", 2, quick)
		still(t, "it is alone", slow)
		admitted(t, entering(ctx, near))
		admitted(t, slow)
	})
}

// A member of another library or an earlier release waits in Leave for all that
// are older than ready, so none may be left out.
func TestDoubleBarrierRoundWithAStrangerHasAll(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/db/f8e2c4a0-3b1d-4e5f-8a9b-0c1d00000001", nil, zk.Ephemeral|zk.Parents)
		must(t, err)
		admitted(t, entering(ctx, recipes.NewDoubleBarrier(s, "/db", 1)))
	})
}

func TestDoubleBarrierRoundIsLargerThanATransaction(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{MaxTxnOps: 8}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		b := recipes.NewDoubleBarrier(source(ctx, c.Member(0)), "/db", 10)
		all(t, "all have had their round", 10, started(10, func(int) error { return b.Do(ctx, context.Context.Err) }))
	})
}
