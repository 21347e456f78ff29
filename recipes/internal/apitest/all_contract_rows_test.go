// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// acquiring holds what acquire returns.
func acquiring[R recipes.Right](acquire func(context.Context, zk.SessionSource) (R, error)) holding {
	return func(ctx context.Context, src zk.SessionSource, fn task) error {
		return recipes.Do(ctx, func(ctx context.Context) (R, error) { return acquire(ctx, src) },
			func(ctx context.Context, _ R) error { return fn(ctx) })
	}
}

// publishing holds what start returns.
func publishing[P interface{ Close() error }](start func(context.Context, zk.SessionSource) (P, error)) holding {
	return func(ctx context.Context, src zk.SessionSource, fn task) error {
		p, err := start(ctx, src)
		if err != nil {
			return err
		}
		defer p.Close()
		return fn(ctx)
	}
}

// untilCalled blocks a wait by calling open only after the function.
func untilCalled(open func(context.Context, zk.SessionSource) error) holding {
	return func(ctx context.Context, src zk.SessionSource, fn task) error {
		return errors.Join(fn(ctx), open(context.WithoutCancel(ctx), src))
	}
}

// untilGone waits for the deletion of a znode, without the help of a recipe.
func untilGone(path string) func(zk.SessionSource) task {
	return func(src zk.SessionSource) task {
		return func(ctx context.Context) error {
			for {
				_, there, err := recipes.NewTree(src, "/").Exists(context.WithoutCancel(ctx), path, zk.Linearizable)
				if !there || !wait.Sleep(ctx, 400*time.Millisecond) {
					return errors.Join(err, ctx.Err())
				}
			}
		}
	}
}

// refuses fails unless all are ErrBadArguments.
func (x *parties) refuses(errs ...error) {
	x.Helper()
	for _, err := range errs {
		wants(x.T, err, zk.ErrBadArguments)
	}
}

// hasCuratorsName checks what a Layout that does not apply has always meant.
func (x *parties) hasCuratorsName(h interface{ Path() string }, err error) {
	x.Helper()
	must(x.T, err)
	if !strings.HasPrefix(h.Path(), "/it/_c_") {
		x.Errorf("got %s, want a name of Curator", h.Path())
	}
}

func contracts() map[string]contract {
	type (
		ctx = context.Context
		src = zk.SessionSource
	)
	const it = "/it"
	atBarrier := func(s src) task { return recipes.NewBarrier(s, it).Wait }
	oneJob := func(x *parties) { must(x.T, recipes.NewQueue[int](x.b, it).Put(x.ctx, 1)) }
	working := func(retry recipes.Retry[int]) holding {
		return func(c ctx, s src, fn task) error {
			return recipes.NewQueue[int](s, it).Work(c, 1, retry, func(c ctx, _ *recipes.Message[int]) error { return fn(c) })
		}
	}
	step := func(name string, fn task) recipes.Step {
		return recipes.Step{Name: name, Ops: func(c ctx, _ *zk.Session) ([]zk.Op, error) { return nil, fn(c) }}
	}
	twoPhase := func(s src) *recipes.TwoPhase {
		return &recipes.TwoPhase{Session: s, Path: it, Timeout: 10 * time.Second}
	}
	decision := func(s src) task {
		return func(c ctx) error {
			p, err := twoPhase(s).Find(c, "p")
			if err != nil {
				return err
			}
			return failureOf(p.Decision(c))
		}
	}
	return map[string]contract{
		"Lock": {
			exclusive: true,
			hold: func(c ctx, s src, fn task) error {
				return recipes.NewLock(s, it).Do(c, func(c ctx, _ *recipes.Held) error { return fn(c) })
			},
			options: func(x *parties) {
				x.hasCuratorsName((&recipes.Lock{Session: x.a, Path: it, Layout: recipes.Shallow}).Acquire(x.ctx))
			},
		},
		"Lock with Grace": {
			exclusive: true,
			hold: acquiring(func(c ctx, s src) (*recipes.Held, error) {
				return (&recipes.Lock{Session: s, Path: it, Grace: 5 * time.Second}).Acquire(c)
			}),
		},
		"LockAll": {
			exclusive: true,
			hold:      acquiring(func(c ctx, s src) (*recipes.Held, error) { return recipes.LockAll(c, s, it, "/other") }),
		},
		"RWLock": {
			exclusive: true,
			hold:      acquiring(func(c ctx, s src) (*recipes.Held, error) { return recipes.NewRWLock(s, it).Lock(c) }),
			wait: func(s src) task {
				return func(c ctx) error { return failureOf(recipes.NewRWLock(s, it).RLock(c)) }
			},
			options: func(x *parties) {
				x.hasCuratorsName((&recipes.RWLock{Session: x.a, Path: it, Layout: recipes.Selector}).Lock(x.ctx))
			},
		},
		"RWLock.RLock": {
			exclusive: true,
			hold:      acquiring(func(c ctx, s src) (*recipes.Held, error) { return recipes.NewRWLock(s, it).RLock(c) }),
			wait: func(s src) task {
				return func(c ctx) error { return failureOf(recipes.NewRWLock(s, it).Lock(c)) }
			},
		},
		"KeyedLock": {
			exclusive: true,
			hold: func(c ctx, s src, fn task) error {
				k := recipes.NewKeyedLock(s, it)
				if err := k.Lock(c, "key"); err != nil {
					return err
				}
				defer k.Unlock("key")
				h, _ := k.Held("key")
				c, cancel := h.Context(c)
				defer cancel()
				return errors.Join(fn(c), h.Err())
			},
		},
		"Semaphore": {
			exclusive: true,
			hold:      acquiring(func(c ctx, s src) (*recipes.Held, error) { return recipes.NewSemaphore(s, it, 1).Acquire(c) }),
			limits: func(x *parties) {
				must(x.T, failureOf(recipes.NewSemaphore(x.a, it, 2).TryAcquire(x.ctx)))
				wants(x.T, failureOf(recipes.NewSemaphore(x.b, it, 1).TryAcquire(x.ctx)), recipes.ErrNotAcquired)
				must(x.T, failureOf(recipes.NewSemaphore(x.b, it, 3).AcquireN(x.ctx, 2)))
			},
			options: func(x *parties) { x.refuses(recipes.NewSemaphore(x.a, it, 1).SetLimit(x.ctx, 2)) },
		},
		"TimedLease": {
			exclusive: true,
			hold: acquiring(func(c ctx, s src) (*recipes.Held, error) {
				for {
					h, err := recipes.NewTimedLease(s, it, fmt.Sprintf("%p", s), 8*time.Second).Try(context.WithoutCancel(c))
					if !errors.Is(err, recipes.ErrNotAcquired) {
						return h, err
					}
					if !wait.Sleep(c, 700*time.Millisecond) {
						return nil, c.Err()
					}
				}
			}),
			limits: func(x *parties) {
				try := func(holder string, slots int) error {
					return failureOf((&recipes.TimedLease{Session: x.a, Path: it, Holder: holder, For: time.Hour, Slots: slots}).Try(x.ctx))
				}
				must(x.T, errors.Join(try("a", 3), try("b", 2)))
				wants(x.T, try("c", 2), recipes.ErrNotAcquired)
				must(x.T, errors.Join(try("c", 3), try("d", 1)))
			},
		},
		"TimedLease of an hour": {
			hold: acquiring(func(c ctx, s src) (*recipes.Held, error) { return recipes.NewTimedLease(s, it, "a", time.Hour).Try(c) }),
			wait: untilGone(it + "/lease_holder"),
		},
		"Election": {
			exclusive: true, loop: true,
			hold: func(c ctx, s src, fn task) error {
				return recipes.NewElection(s, it).Run(c, nil, func(c ctx, _ *recipes.Leadership) error { return fn(c) })
			},
			stream: func(c ctx, s src) errorStream { return errorsOf(recipes.NewElection(s, it).Observe(c)) },
			options: func(x *parties) {
				x.hasCuratorsName((&recipes.Election{Session: x.a, Path: it, Layout: recipes.Shallow}).Campaign(x.ctx, nil))
			},
		},
		"Cron": {
			exclusive: true, loop: true,
			hold: func(c ctx, s src, fn task) error {
				return recipes.NewCron(s, it, recipes.Every(2*time.Second)).Run(c, func(c ctx, _ *recipes.Tick) error { return fn(c) })
			},
		},
		"Partitioner": {
			exclusive: true, loop: true,
			hold: func(c ctx, s src, fn task) error { // with one id, both instances want the shard
				return recipes.NewPartitioner(s, it, "id", []string{"x"}).Run(c, func(c ctx, _ string, _ *recipes.Held) error { return fn(c) })
			},
		},
		"Migrate": {
			exclusive: true, loop: true,
			hold: func(c ctx, s src, fn task) error {
				return recipes.Again(c, func(c ctx) error { return recipes.Migrate(c, s, it, step("one", fn)) })
			},
			limits: func(x *parties) {
				must(x.T, recipes.Migrate(x.ctx, x.a, it, step("one", ctx.Err), step("two", ctx.Err)))
				wants(x.T, recipes.Migrate(x.ctx, x.b, it, step("one", ctx.Err)), recipes.ErrMismatch)
			},
		},
		"Barrier": {
			hold: func(c ctx, s src, fn task) error { return recipes.NewBarrier(s, it).Do(c, fn) },
			wait: atBarrier,
		},
		"Barrier that is ephemeral": {
			exclusive: true,
			hold: func(c ctx, s src, fn task) error {
				return (&recipes.Barrier{Session: s, Path: it, Ephemeral: true}).Do(c, fn)
			},
			wait: atBarrier,
		},
		"Barrier with Set and Lift": {
			hold: func(c ctx, s src, fn task) error {
				b := recipes.NewBarrier(s, it)
				return errors.Join(b.Set(c), fn(c), b.Lift(c))
			},
			wait: atBarrier,
		},
		"DoubleBarrier": {
			exclusive: true,
			hold:      func(c ctx, s src, fn task) error { return recipes.NewDoubleBarrier(s, it, 1).Do(c, fn) },
			limits: func(x *parties) {
				first, second := entering(x.ctx, recipes.NewDoubleBarrier(x.a, it, 2)), entering(x.ctx, recipes.NewDoubleBarrier(x.b, it, 5))
				still(x.T, "the last one wants five", first)
				admitted(x.T, entering(x.ctx, recipes.NewDoubleBarrier(x.a, it, 2)))
				admitted(x.T, first)
				admitted(x.T, second)
			},
		},
		"Latch": {
			block: untilCalled(func(c ctx, s src) error { return failureOf(recipes.NewLatch(s, it, 1).CountDown(c)) }),
			wait:  func(s src) task { return recipes.NewLatch(s, it, 1).Wait },
			limits: func(x *parties) {
				must(x.T, failureOf(recipes.NewLatch(x.a, it, 3).CountDown(x.ctx)))
				must(x.T, x.within(time.Second, recipes.NewLatch(x.b, it, 1).Wait))
				wants(x.T, x.within(time.Second, recipes.NewLatch(x.b, it, 2).Wait), context.DeadlineExceeded)
			},
		},
		"Rate": {
			prepare: func(x *parties) { must(x.T, recipes.NewRate(x.a, it, 1, 8*time.Second).Wait(x.ctx, 1)) },
			wait: func(s src) task {
				return func(c ctx) error { return recipes.NewRate(s, it, 1, 8*time.Second).Wait(c, 1) }
			},
			limits: func(x *parties) {
				for burst, want := range []bool{false, false, true} {
					r := &recipes.Rate{Session: x.b, Path: it, Events: 1, Per: 9 * time.Second, Burst: burst}
					if ok, err := r.Take(x.ctx, 1); ok != want || err != nil {
						x.Errorf("with a burst of %d: got %v, %v, want %v", burst, ok, err, want)
					}
				}
			},
		},
		"Queue": {
			prepare: oneJob, exclusive: true,
			hold: acquiring(func(c ctx, s src) (*recipes.Message[int], error) { return recipes.NewQueue[int](s, it).Receive(c) }),
			options: func(x *parties) {
				q := &recipes.Queue[int]{Session: x.a, Path: "/other", Layout: recipes.Curator}
				for _, opt := range []recipes.EnqueueOptions{{Delay: time.Hour}, {ID: "a"}, {Priority: 1}, {Window: time.Hour}, {Keep: time.Hour}} {
					x.refuses(failureOf(q.Enqueue(x.ctx, 1, opt)))
				}
				x.refuses(q.SetPaused(x.ctx, true), (&recipes.Queue[int]{Session: x.a, Path: it, Layout: recipes.Selector}).Put(x.ctx, 1))
			},
			order: checkQueueOrder,
		},
		"Queue.Work": {
			prepare: oneJob, exclusive: true, loop: true,
			hold:    working(recipes.Retry[int]{}),
			options: func(x *parties) { x.refuses(working(recipes.Retry[int]{Times: 3})(x.ctx, x.a, ctx.Err)) },
		},
		"Queue.Work with Prefetch": {prepare: oneJob, exclusive: true, loop: true, hold: working(recipes.Retry[int]{Prefetch: 10})},
		"Queue.Work that is busy": {
			prepare: oneJob,
			stream: func(c ctx, s src) errorStream {
				return slices.Values([]error{working(recipes.Retry[int]{})(c, s, func(c ctx) error {
					<-c.Done()
					return nil
				})})
			},
		},
		"Queue.Take": {
			block: untilCalled(func(c ctx, s src) error { return recipes.NewQueue[int](s, it).Put(c, 1) }),
			wait: func(s src) task {
				return func(c ctx) error { return failureOf(recipes.NewQueue[int](s, it).Take(c)) }
			},
		},
		"Queue that is full": {
			prepare: oneJob,
			block:   untilCalled(func(c ctx, s src) error { return failureOf(recipes.NewQueue[int](s, it).Take(c)) }),
			wait: func(s src) task {
				return func(c ctx) error { return (&recipes.Queue[int]{Session: s, Path: it, MaxItems: 1}).Put(c, 2) }
			},
			limits: func(x *parties) {
				put := func(limit int) error {
					return x.within(time.Second, func(c ctx) error { return (&recipes.Queue[int]{Session: x.a, Path: it, MaxItems: limit}).Put(c, 2) })
				}
				wants(x.T, put(1), context.DeadlineExceeded)
				must(x.T, put(2))
			},
		},
		"OpenQueue": {
			prepare: oneJob,
			limits: func(x *parties) {
				wants(x.T, failureOf(recipes.OpenQueue(x.ctx, x.b, it, recipes.Curator)), recipes.ErrMismatch)
			},
		},
		"ShardedQueue": {
			prepare:   func(x *parties) { must(x.T, recipes.NewShardedQueue[int](x.b, it).Put(x.ctx, 1)) },
			exclusive: true,
			hold: acquiring(func(c ctx, s src) (*recipes.Message[int], error) {
				return recipes.NewShardedQueue[int](s, it).Receive(c)
			}),
			limits: func(x *parties) {
				for _, most := range []int{1, 2} {
					must(x.T, (&recipes.ShardedQueue[int]{Session: x.b, Path: it, Threshold: 1, MaxShards: most}).Put(x.ctx, 1))
					if got := names(x.T, x.ctx, sessionOf(x.T, x.b), it); len(got) != most {
						x.Errorf("got the shards %q, want %d", got, most)
					}
				}
			},
			options: func(x *parties) {
				x.refuses(failureOf(recipes.NewShardedQueue[int](x.a, it).Enqueue(x.ctx, 1, recipes.EnqueueOptions{Delay: time.Hour})))
			},
		},
		"ShardedQueue.Work": {
			prepare:   func(x *parties) { must(x.T, recipes.NewShardedQueue[int](x.b, it).Put(x.ctx, 1)) },
			exclusive: true, loop: true,
			hold: func(c ctx, s src, fn task) error {
				return recipes.NewShardedQueue[int](s, it).Work(c, 1, recipes.Retry[int]{}, func(c ctx, _ *recipes.Message[int]) error { return fn(c) })
			},
		},
		"Presence": {
			hold: publishing(func(c ctx, s src) (*recipes.Presence, error) {
				p := recipes.NewPresence(s, it, nil)
				return p, p.Start(c)
			}),
		},
		"TTLPresence": {
			hold: publishing(func(c ctx, s src) (*recipes.TTLPresence, error) {
				p := recipes.NewTTLPresence(s, it, 2*time.Second)
				return p, p.Start(c)
			}),
			wait: untilGone(it),
		},
		"Group": {
			hold:   publishing(func(c ctx, s src) (*recipes.Presence, error) { return recipes.NewGroup(s, it).Join(c, "id", nil) }),
			stream: func(c ctx, s src) errorStream { return errorsOf(recipes.NewGroup(s, it).Watch(c)) },
			options: func(x *parties) {
				for _, l := range []recipes.Layout{recipes.Kazoo, recipes.Selector} {
					x.refuses(failureOf((&recipes.Group{Session: x.a, Path: it, Layout: l}).Join(x.ctx, "id", []byte("data"))))
				}
			},
		},
		"Group.Settled": {
			wait: func(s src) task {
				g := recipes.NewGroup(s, it)
				return func(c ctx) error { return failureOf(g.Settled(c, 5*time.Second)) }
			},
		},
		"Registry": {
			hold: publishing(func(c ctx, s src) (*recipes.Registration[int], error) {
				return recipes.NewRegistry[int](s, it).Register(c, recipes.Instance[int]{Name: "web", ID: "a", Type: recipes.Static})
			}),
			wait:   untilGone(it + "/web/a"),
			stream: func(c ctx, s src) errorStream { return errorsOf(recipes.NewRegistry[int](s, it).Watch(c, "web")) },
		},
		"TwoPhase": {
			prepare: func(x *parties) { must(x.T, failureOf(recipes.NewTwoPhase(x.a, it).Propose(x.ctx, "p", nil, "site"))) },
			wait:    decision,
			stream:  func(c ctx, s src) errorStream { return errorsOf(twoPhase(s).Proposals(c, "site")) },
			limits:  func(x *parties) { must(x.T, x.within(20*time.Second, decision(x.b))) }, // the proposer has a minute
		},
		"Value": {
			stream: func(c ctx, s src) errorStream { return errorsOf(recipes.NewValue[int](s, it).Watch(c)) },
			options: func(x *parties) {
				x.refuses((&recipes.Value[string]{Session: x.a, Path: it, MergeDefault: true}).Set(x.ctx, "text"))
			},
		},
		"Counter": {
			stream:  func(c ctx, s src) errorStream { return errorsOf(recipes.NewCounter(s, it).Watch(c)) },
			options: func(x *parties) { x.refuses((&recipes.Counter{Session: x.a, Path: it, Encoding: 9}).Set(x.ctx, 1)) },
		},
		"Cache": {
			stream: func(c ctx, s src) errorStream {
				return func(yield func(error) bool) {
					k := recipes.NewCache(s, it)
					defer k.Close()
					if yield(k.Start(c)) {
						errorsOf(k.Changes(c))(yield)
					}
				}
			},
		},
		"Follow": {stream: func(c ctx, s src) errorStream { return errorsOf(recipes.Follow(c, s, it, zk.FeedOptions{})) }},
		"Tree":   {stream: func(c ctx, s src) errorStream { return errorsOf(recipes.NewTree(s, "/").Watch(c, it)) }},
		"Model": {
			stream: func(c ctx, s src) errorStream {
				v, err := recipes.NewModel[int](s, "/{name}").Value(it)
				if err != nil {
					return slices.Values([]error{err})
				}
				return errorsOf(v.Watch(c))
			},
			options: func(x *parties) { x.refuses(failureOf(recipes.NewModel[int](x.a, "/{name}").Path("one", "too many"))) },
		},
		"Schema": { // its watches are those of a session
			limits: func(x *parties) {
				create := func(schema *recipes.Schema) error {
					return failureOf(schema.On(sessionOf(x.T, x.a)).Create(x.ctx, it, nil, zk.Persistent))
				}
				if err := create(&recipes.Schema{Closed: true}); !errors.As(err, new(*recipes.SchemaError)) {
					x.Errorf("got %v, want a SchemaError", err)
				}
				must(x.T, create(&recipes.Schema{}))
			},
			options: func(x *parties) {
				op := zk.OpCreate(it, nil, zk.Ephemeral).WithTTL(time.Second)
				x.refuses(failureOf((&recipes.Schema{}).On(sessionOf(x.T, x.a)).Do(x.ctx, op)))
			},
		},
		"Op": {options: checkOpOptions},

		// These hold nothing, wait for nobody, and have no limit or option that could clash.
		"Atomically": {}, "Revoke": {},
	}
}

// ALL-7.
func checkOpOptions(x *parties) {
	s := sessionOf(x.T, x.a)
	must(x.T, failureOf(s.Create(x.ctx, "/it", nil, zk.Persistent)))
	for _, op := range []zk.Op{zk.OpCheckChildren("/it", zk.Less, 0), zk.OpAdvanceSequence("/it", 1), zk.OpCreate("/e", nil, zk.Ephemeral)} {
		x.refuses(failureOf(s.Do(x.ctx, op.WithTTL(time.Second))))
	}
	set := zk.OpSet("/it", nil, zk.AnyVersion)
	must(x.T, failureOf(s.Do(x.ctx, set.WithTTL(time.Second).WithACL(zk.ACL{Scheme: "world", ID: "anyone"}))))
	time.Sleep(5 * time.Second)
	must(x.T, failureOf(s.Do(x.ctx, set))) // it is still there, and open
}

// Q-S4. The consumer's member knows of a job, but not yet of a more urgent one.
func checkQueueOrder(x *parties) {
	for name, take := range map[string]func(q *recipes.Queue[int]) (int, error){
		"Take": func(q *recipes.Queue[int]) (int, error) { return q.Take(x.ctx) },
		"TryTake": func(q *recipes.Queue[int]) (int, error) {
			job, _, err := q.TryTake(x.ctx)
			return job, err
		},
		"Receive": func(q *recipes.Queue[int]) (int, error) {
			m, err := q.Receive(x.ctx)
			if err != nil {
				return 0, err
			}
			return m.Value, m.Ack(x.ctx)
		},
		"Work": func(q *recipes.Queue[int]) (job int, err error) {
			ctx, cancel := context.WithCancel(x.ctx)
			defer cancel()
			q.Work(ctx, 1, recipes.Retry[int]{}, func(_ context.Context, m *recipes.Message[int]) error {
				job = m.Value
				cancel()
				return nil
			})
			return job, nil
		},
	} {
		producer := recipes.NewQueue[int](x.b, "/"+name)
		must(x.T, producer.Put(x.ctx, 2))
		must(x.T, sessionOf(x.T, x.a).Sync(x.ctx))
		holdClients(x.c)
		x.c.Network().Slow(zktest.Name(leader(x.T, x.ctx, x.c)), zktest.Name(x.at), 200*time.Millisecond)
		must(x.T, failureOf(producer.Enqueue(x.ctx, 1, recipes.EnqueueOptions{Priority: -1})))
		if job, err := take(recipes.NewQueue[int](x.a, "/"+name)); job != 1 || err != nil {
			x.Errorf("%s got job %d, %v, want the urgent job 1", name, job, err)
		}
		healCluster(x.c)
	}
}
