// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// lasting uses a recipe on client until ctx is canceled, and calls did each time
// that the recipe has done its work. member helps it.
type lasting func(ctx context.Context, client zk.SessionSource, member *zk.Session, did func()) error

// repeatedly calls fn with 0, 1 and so on, until it fails.
func repeatedly(did func(), fn func(i int) error) error {
	for i := 0; ; i++ {
		if err := fn(i); err != nil {
			return err
		}
		did()
		time.Sleep(time.Second)
	}
}

// lastingPresence has its znode deleted before each Set, so that it creates too.
func lastingPresence(mode zk.CreateMode) lasting {
	return func(ctx context.Context, client zk.SessionSource, member *zk.Session, did func()) error {
		p := &recipes.Presence{Session: client, Path: "/p", Mode: mode}
		if err := p.Start(ctx); err != nil {
			return err
		}
		defer p.Close()
		return repeatedly(did, func(i int) error {
			member.Delete(ctx, p.ActualPath(), zk.AnyVersion)
			return p.Set(ctx, fmt.Append(nil, i))
		})
	}
}

// lastingReceive ignores the error of Ack, because a claim may be lost.
func lastingReceive(put func(context.Context, int) error, receive func(context.Context) (*recipes.Message[int], error)) func(context.Context, func()) error {
	return func(ctx context.Context, did func()) error {
		return repeatedly(did, func(i int) error {
			if err := put(ctx, i); err != nil {
				return err
			}
			m, err := receive(ctx)
			if err == nil {
				m.Ack(ctx)
			}
			return err
		})
	}
}

var lastingRecipes = map[string]lasting{
	"Presence":            lastingPresence(zk.Ephemeral),
	"numbered Presence":   lastingPresence(zk.Ephemeral | zk.Sequential),
	"persistent Presence": lastingPresence(zk.Persistent | zk.Parents),
	"Queue.Receive": func(ctx context.Context, client zk.SessionSource, member *zk.Session, did func()) error {
		return lastingReceive(recipes.NewQueue[int](member, "/q").Put, recipes.NewQueue[int](client, "/q").Receive)(ctx, did)
	},
	"ShardedQueue.Receive": func(ctx context.Context, client zk.SessionSource, member *zk.Session, did func()) error {
		return lastingReceive(recipes.NewShardedQueue[int](member, "/q").Put, recipes.NewShardedQueue[int](client, "/q").Receive)(ctx, did)
	},
	"Queue.Work": func(ctx context.Context, client zk.SessionSource, member *zk.Session, did func()) error {
		go repeatedly(func() {}, func(i int) error { return recipes.NewQueue[int](member, "/q").Put(ctx, i) })
		return recipes.NewQueue[int](client, "/q").Work(ctx, 1, recipes.Retry[int]{},
			func(context.Context, *recipes.Message[int]) error { did(); return nil })
	},
	"KeyedLock in a Tree with an ACL": func(ctx context.Context, client zk.SessionSource, _ *zk.Session, did func()) error {
		locks := recipes.NewKeyedLock(recipes.NewTree(client, "/a/b").WithACL(zk.OpenACL()...), "/locks")
		return repeatedly(did, func(int) error {
			defer locks.Unlock("key")
			return locks.Lock(ctx, "key")
		})
	},
	"Election.Run": func(ctx context.Context, client zk.SessionSource, _ *zk.Session, did func()) error {
		e := &recipes.Election{Session: client, Path: "/e", Rest: time.Second}
		return e.Run(ctx, nil, func(context.Context, *recipes.Leadership) error { did(); return nil })
	},
	"Cron.Run": func(ctx context.Context, client zk.SessionSource, _ *zk.Session, did func()) error {
		return recipes.NewCron(client, "/c", recipes.Every(time.Second)).
			Run(ctx, func(context.Context, *recipes.Tick) error { did(); return nil })
	},
	"Partitioner.Run": func(ctx context.Context, client zk.SessionSource, _ *zk.Session, did func()) error {
		p := recipes.NewPartitioner(client, "/s", "a", []string{"x"})
		p.Quiet = time.Millisecond
		return p.Run(ctx, func(ctx context.Context, _ string, _ *recipes.Held) error {
			return repeatedly(did, func(int) error { return ctx.Err() })
		})
	},
	"TwoPhase": func(ctx context.Context, client zk.SessionSource, member *zk.Session, did func()) error {
		go repeatedly(func() {}, func(i int) error {
			p, err := (&recipes.TwoPhase{Session: member, Path: "/2pc"}).Propose(ctx, fmt.Sprint(i), nil, "a")
			time.Sleep(2 * time.Second)
			if err == nil {
				p.Forget(ctx)
			}
			return ctx.Err()
		})
		for _, err := range recipes.NewTwoPhase(client, "/2pc").Proposals(ctx, "a") {
			if err != nil {
				return err
			}
			did()
		}
		return nil
	},
}

// A client does not learn the outcome of a write that was under way when its
// session expired. What outlives sessions goes on all the same, whichever of its
// first messages is the last to get through (P3).
func TestRecipesOutliveExpiryDuringWrite(t *testing.T) {
	const oneWay = time.Millisecond
	for name, use := range lastingRecipes {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, short, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				member, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Timeout: time.Minute})
				must(t, err)
				defer time.Sleep(4 * time.Second) // until the goroutines on the member have ended
				r := client(t, ctx, c)
				c.ClientNetwork().Latency(oneWay, 0)
				for step := range testsize.Pick(6, 20) {
					dir := fmt.Sprint("/", step)
					_, err := member.Create(ctx, dir, nil, zk.Persistent)
					must(t, err)
					s, err := r.Session(ctx)
					must(t, err)
					using, stop := context.WithCancel(ctx)
					var did atomic.Int64
					done := started(1, func(int) error {
						return use(using, recipes.NewTree(r, dir), member.Sub(dir), func() { did.Add(1) })
					})
					time.Sleep(time.Duration(step)*oneWay + oneWay/2)
					c.ClientNetwork().Isolate("client")
					time.Sleep(2*s.Timeout() + time.Second)
					healCluster(c)
					soon(t, "the session lives on", s.Done())
					before := did.Load()
					eventually(t, "it does nothing any more", func() bool { return did.Load() > before+1 || len(done) > 0 })
					stop()
					if err := <-done; did.Load() <= before+1 {
						t.Fatalf("cut after %d messages, it ended with %v, want it to go on working", step, err)
					}
				}
			})
		})
	}
}
