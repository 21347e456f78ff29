// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// callsIn counts the calls of use that callers complete in a period, after as
// long a time to warm up.
func callsIn(t *testing.T, ctx context.Context, period time.Duration, callers int, use func(ctx context.Context, i int) error) int64 {
	ctx, stop := context.WithCancel(ctx)
	var done atomic.Int64
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			for {
				if err := use(ctx, i); err != nil {
					if ctx.Err() == nil {
						t.Error(err)
					}
					return
				}
				done.Add(1)
			}
		})
	}
	time.Sleep(period)
	before := done.Load()
	time.Sleep(period)
	n := done.Load() - before
	stop()
	all.Wait()
	return n
}

// A tenth more callers than units do not idle the units (SEM-L3).
func TestSemaphoreKeepsItsRateWithWaiters(t *testing.T) {
	for _, clients := range []int{0, testsize.Pick(5, 50)} {
		t.Run(fmt.Sprint("clients=", clients), func(t *testing.T) {
			testsize.LongUnless(t, clients == 0)
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.Network().Latency(400*time.Microsecond, 600*time.Microsecond)
				c.ClientNetwork().Latency(400*time.Microsecond, 600*time.Microsecond)
				sources := []zk.SessionSource{source(ctx, c.Member(0)), source(ctx, c.Member(1)), source(ctx, c.Member(2))}
				if clients > 0 {
					sources = nil
				}
				for i := range clients {
					r, err := c.Client(ctx, fmt.Sprint("c", i), i%3)
					must(t, err)
					sources = append(sources, r)
				}
				rate := func(callers int) int64 {
					return callsIn(t, ctx, 200*time.Millisecond, callers, func(ctx context.Context, i int) error {
						sem := recipes.NewSemaphore(sources[i%len(sources)], fmt.Sprint("/s", callers), 50)
						return recipes.Do(ctx, sem.Acquire, func(context.Context, *recipes.Held) error {
							time.Sleep(50 * time.Millisecond)
							return nil
						})
					})
				}
				full, over := rate(50), rate(55)
				t.Logf("%d uses by 50 callers, %d by 55", full, over)
				if over < full*6/10 {
					t.Fail()
				}
			})
		})
	}
}

// Waiters go in together only as far as they fit in the order of the queue, and
// never past one that cannot be invited (SEM-L1).
func TestSemaphoreInvitesInOrder(t *testing.T) {
	const path = "/app/lock/sem"
	foreign := zk.OpCreate(path+"/locks/_c_"+someUUID+"-lock-", nil, zk.Ephemeral|zk.Sequential|zk.Parents)
	for name, k := range map[string]struct {
		obstacle zk.Op // a waiter of another program; if zero, one that needs too many units
		maxOps   int
	}{
		"too many units":     {},
		"small transactions": {maxOps: 16},
		"Curator's waiter":   {obstacle: foreign},
	} {
		t.Run(name, func(t *testing.T) {
			onScene(t, zktest.Config{Base: zk.Config{MaxTxnOps: k.maxOps}}, func(t *testing.T, ctx context.Context, sc *scene) {
				const limit, ahead = 20, 18
				sem := func(i int) *recipes.Semaphore {
					return &recipes.Semaphore{Session: sc.s[i%3], Path: path, SharedLimit: true}
				}
				must(t, sem(0).SetLimit(ctx, 0))
				var line []<-chan attempt
				for i := range ahead {
					line = append(line, sc.joins(t, ctx, i%3, 1, sem(i).Acquire))
				}
				other, err := sc.c.Member(0).NewSession(ctx, zk.SessionConfig{})
				must(t, err)
				if k.obstacle == (zk.Op{}) {
					sc.joins(t, ctx, 0, 1, func(ctx context.Context) (*recipes.Held, error) {
						return (&recipes.Semaphore{Session: other, Path: path, SharedLimit: true}).AcquireN(ctx, 3)
					})
				} else {
					_, err := other.Do(ctx, k.obstacle)
					must(t, err)
				}
				last := sc.joins(t, ctx, 1, 1, sem(1).Acquire)
				holdClients(sc.c)
				sc.c.Network().Latency(time.Millisecond, 0)
				must(t, sem(0).SetLimit(ctx, limit))
				var in []*recipes.Held
				for _, next := range line {
					in = append(in, granted(t, next))
				}
				must(t, sc.s[0].Sync(ctx))
				together, before := 0, time.Time{}
				for lease, err := range sc.s[0].Sequential(ctx, path+"/leases") {
					must(t, err)
					if lease.Stat.Ctime.Sub(before) < 2*time.Millisecond { // the one before was not committed yet
						together++
					}
					before = lease.Stat.Ctime
				}
				if together < ahead/4 {
					t.Errorf("%d of %d went in together with the one before, want at least a quarter", together, ahead)
				}
				moveClients(sc.c)
				time.Sleep(time.Second)
				if list, err := sem(0).Holders(ctx); err != nil || len(list) != ahead {
					t.Errorf("%d holders, %v, want %d", len(list), err, ahead)
				}
				must(t, other.Close())
				for _, h := range in {
					must(t, h.Release(ctx))
				}
				must(t, granted(t, last).Release(ctx))
				must(t, sc.s[1].DeleteTree(ctx, path))
			})
		})
	}
}

// Waiters that leave while they are being invited fail no other.
func TestSemaphoreInvitesWaitersThatLeave(t *testing.T) {
	onScene(t, zktest.Config{Base: zk.Config{WatchBuffer: 1 << 16}}, func(t *testing.T, ctx context.Context, sc *scene) {
		watching, stop := context.WithCancel(ctx)
		defer stop()
		measure(t, watching, sc.s[2], "/app/lock/sem", 10)
		sc.c.Network().Latency(0, time.Millisecond)
		uses := callsIn(t, ctx, 150*time.Millisecond, 30, func(ctx context.Context, i int) error {
			patient, cancel := context.WithTimeout(ctx, time.Duration(4+3*i)*time.Millisecond)
			defer cancel()
			h, err := semaphore(sc.s[i%3], 10).AcquireN(patient, 1+i%2)
			if err == nil {
				return h.Release(context.WithoutCancel(ctx))
			}
			if patient.Err() != nil {
				return ctx.Err()
			}
			return err
		})
		if uses == 0 {
			t.Error("nobody got in")
		}
	})
}
