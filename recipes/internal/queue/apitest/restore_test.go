// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// In every layout, a restore drops newer jobs, brings back acknowledged ones,
// and ends all claims. Their holders are told, and each job is received again.
func TestQueueRestored(t *testing.T) {
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator, recipes.CuratorDelay} {
		t.Run(layout.String(), func(t *testing.T) {
			restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
				on := func(s zk.SessionSource) *intQueue {
					q := newQueue(s)
					q.Layout = layout
					return q
				}
				q, far := on(session(t, ctx, c.Member(0))), on(source(ctx, c.Member(1)))
				for i := 1; i <= 3; i++ {
					must(t, far.Put(ctx, i))
				}
				must(t, c.Quiesce(ctx))
				claimed := receive(t, ctx, q, 1)
				backup()
				must(t, receive(t, ctx, far, 2).Ack(ctx))
				must(t, c.Quiesce(ctx))
				same(t, "the third", take(t, ctx, q, 1), 3)
				must(t, far.Put(ctx, 4))
				must(t, c.Quiesce(ctx))
				lost := receive(t, ctx, far, 4) // of what the backup does not have
				waits := receiving(ctx, q)
				var seen []int
				some, stop := context.WithCancel(ctx)
				list := make(chan int, 10)
				ended := started(1, func(int) error {
					each := on(source(ctx, c.Member(2)))
					for {
						for m, err := range each.Messages(some) {
							if errors.Is(err, zk.ErrSessionExpired) { // calling it again continues with the next session
								break
							}
							if err != nil {
								return err
							}
							if err := m.Ack(ctx); err != nil {
								return err
							}
							list <- m.Value
						}
					}
				})
				restore()
				wants(t, soon(t, "it waits", waits).err, zk.ErrSessionExpired)
				for _, m := range []*recipes.Message[int]{claimed, lost} {
					soon(t, "not lost", m.Lost())
					wants(t, m.Ack(ctx), recipes.ErrLost) // Q-S1: it is not acknowledged by this one
				}
				for range 3 {
					seen = append(seen, soon(t, "nothing received", list))
				}
				same(t, "as in the backup", seen, 1, 2, 3) // Q-S2, Q-S4
				must(t, far.Put(ctx, 5))
				same(t, "it continues", []int{soon(t, "nothing received", list)}, 5) // Q-L2
				stop()
				wants(t, soon(t, "it continues", ended), context.Canceled)
				empty(t, ctx, far)
				// The canceled consumer is on another member, and may still be withdrawing.
				eventually(t, "claims are left", func() bool { return c.Member(1).Stats().Ephemerals == 0 })
			})
		})
	}
}

// The same holds for a sharded queue, even if shards were added after the
// backup.
func TestShardedQueueRestored(t *testing.T) {
	restoring(t, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster, backup, restore func()) {
		q, far := newSharded(session(t, ctx, c.Member(0)), 1, 2), newSharded(source(ctx, c.Member(1)), 1, 2)
		must(t, far.Put(ctx, 1))
		must(t, c.Quiesce(ctx))
		shards := len(shardNames(t, ctx, session(t, ctx, c.Member(2))))
		r := soon(t, "nothing received", receiving(ctx, q))
		must(t, r.err)
		backup()
		must(t, far.Put(ctx, 2))
		must(t, far.Put(ctx, 3))
		must(t, c.Quiesce(ctx))
		if n := len(shardNames(t, ctx, session(t, ctx, c.Member(2)))); n <= shards {
			t.Fatalf("%d shards, want more than %d", n, shards)
		}
		waits := receiving(ctx, newSharded(session(t, ctx, c.Member(2)), 1, 2))
		if r := soon(t, "nothing received", waits); r.err != nil || r.m.Value == 1 {
			t.Fatalf("got %+v, want another job than 1", r)
		}
		drain(t, ctx, far, 1)
		waits = receiving(ctx, q)
		restore()
		wants(t, soon(t, "it waits", waits).err, zk.ErrSessionExpired)
		soon(t, "not lost", r.m.Lost())
		wants(t, r.m.Ack(ctx), recipes.ErrLost)
		same(t, "as in the backup", drain(t, ctx, far, 1), 1) // Q-S2
		ch := receiving(ctx, far)
		still(t, "nothing else is there", ch)
		must(t, newSharded(source(ctx, c.Member(2)), 1, 2).Put(ctx, 4))
		same(t, "it continues", []int{soon(t, "nothing received", ch).m.Value}, 4)
	})
}
