// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The tests in this file check the rule of docs/recipes.md for the errors and
// panics of users' functions.

var errStaged = errors.New("staged")

var failures = map[string]func() error{
	"error": func() error { return errStaged },
	"panic": func() error { panic(errStaged) },
}

// recipeCall calls a recipe, which calls fn.
type recipeCall func(ctx context.Context, m *zk.Member, fn func() error) error

func lead(ctx context.Context, m *zk.Member, fn func() error) error {
	return recipes.NewElection(m, "/x").Run(ctx, nil, func(context.Context, *recipes.Leadership) error { return fn() })
}

// ownShard returns a call that runs one shard, with the options that set applies.
func ownShard(set func(p *recipes.Partitioner, fn func() error) (work func() error)) recipeCall {
	return func(ctx context.Context, m *zk.Member, fn func() error) error {
		p := recipes.NewPartitioner(m, "/x", "a", []string{"shard"})
		p.Quiet = 100 * time.Millisecond
		work := set(p, fn)
		return p.Run(ctx, func(context.Context, string, *recipes.Held) error { return work() })
	}
}

func TestFunctionFailsItsCaller(t *testing.T) {
	for name, call := range map[string]recipeCall{
		"Election.Run":    lead,
		"Partitioner.Run": ownShard(func(_ *recipes.Partitioner, fn func() error) func() error { return fn }),
		"Lock.Do": func(ctx context.Context, m *zk.Member, fn func() error) error {
			return recipes.NewLock(m, "/x").Do(ctx, func(context.Context, *recipes.Held) error { return fn() })
		},
		"Barrier.Do": func(ctx context.Context, m *zk.Member, fn func() error) error {
			return recipes.NewBarrier(m, "/x").Do(ctx, func(context.Context) error { return fn() })
		},
		"DoubleBarrier.Do": func(ctx context.Context, m *zk.Member, fn func() error) error {
			return recipes.NewDoubleBarrier(m, "/x", 1).Do(ctx, func(context.Context) error { return fn() })
		},
		"Value.Update": func(ctx context.Context, m *zk.Member, fn func() error) error {
			_, err := recipes.NewValue[int](m, "/x").Update(ctx, func(int) (int, error) { return 1, fn() })
			return err
		},
		"Atomically": func(ctx context.Context, m *zk.Member, fn func() error) error {
			return recipes.Atomically(ctx, m, func(*recipes.Tx) error { return fn() })
		},
		"Migrate": func(ctx context.Context, m *zk.Member, fn func() error) error {
			ops := func(context.Context, *zk.Session) ([]zk.Op, error) { return nil, fn() }
			return recipes.Migrate(ctx, m, "/x", recipes.Step{Name: "a", Ops: ops})
		},
	} {
		for kind, fail := range failures {
			t.Run(name+"/"+kind, func(t *testing.T) {
				zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					got := "nothing"
					func() {
						defer func() {
							if recover() != nil {
								got = "panic"
							}
						}()
						if errors.Is(call(ctx, c.Member(0), fail), errStaged) {
							got = "error"
						}
					}()
					time.Sleep(time.Second) // a release may continue in the background
					if held := c.Member(0).Stats().Ephemerals; got != kind || held != 0 {
						t.Errorf("got %s with %d ephemeral znodes, want the %s with none", got, held, kind)
					}
				})
			})
		}
	}
}

// wantThreeCalls fails unless call keeps calling fn until it is canceled.
func wantThreeCalls(t *testing.T, call recipeCall, fn func() error) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		running, stop := context.WithTimeout(ctx, time.Minute)
		defer stop()
		calls := 0
		err := call(running, c.Member(0), func() error {
			if calls++; calls < 3 {
				return fn()
			}
			stop()
			return nil
		})
		if calls < 3 || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v after %d calls, want an end with the context after 3", err, calls)
		}
	})
}

func TestJobsAndTicksFailAlone(t *testing.T) {
	for name, call := range map[string]recipeCall{
		"Queue.Work": func(ctx context.Context, m *zk.Member, fn func() error) error {
			q := recipes.NewQueue[int](m, "/x")
			if _, err := q.Enqueue(ctx, 1, recipes.EnqueueOptions{}); err != nil {
				return err
			}
			return q.Work(ctx, 1, recipes.Retry[int]{}, func(context.Context, *recipes.Message[int]) error { return fn() })
		},
		"Cron.Run": func(ctx context.Context, m *zk.Member, fn func() error) error {
			return recipes.NewCron(m, "/x", recipes.Every(time.Second)).Run(ctx, func(context.Context, *recipes.Tick) error { return fn() })
		},
		"a shard with Retry": ownShard(func(p *recipes.Partitioner, fn func() error) func() error {
			p.Retry = &recipes.Backoff{}
			return fn
		}),
		"a Planner": ownShard(func(p *recipes.Partitioner, fn func() error) func() error {
			p.Planner = func(context.Context, recipes.Fleet) (recipes.Plan, error) { return nil, fn() }
			return func() error { return nil }
		}),
	} {
		for kind, fail := range failures {
			t.Run(name+"/"+kind, func(t *testing.T) { wantThreeCalls(t, call, fail) })
		}
	}
}

func TestElectionCallsItsFunctionAgainAfterNil(t *testing.T) {
	wantThreeCalls(t, lead, func() error { return nil })
}
