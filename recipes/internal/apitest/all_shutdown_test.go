// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/zktest"
)

// heldWork is what a program does under a recipe.
type heldWork = func(context.Context) error

// untilShutdown has the recipes that write something after their context is canceled.
var untilShutdown = map[string]func(context.Context, *zk.Member, heldWork) error{
	"Lock": func(ctx context.Context, m *zk.Member, work heldWork) error {
		return recipes.NewLock(m, "/r").Do(ctx, func(ctx context.Context, _ *recipes.Held) error { return work(ctx) })
	},
	"Election": func(ctx context.Context, m *zk.Member, work heldWork) error {
		return recipes.NewElection(m, "/r").Run(ctx, nil, func(ctx context.Context, _ *recipes.Leadership) error { return work(ctx) })
	},
	"Partitioner": func(ctx context.Context, m *zk.Member, work heldWork) error {
		return recipes.NewPartitioner(m, "/r", "a", []string{"s"}).Run(ctx, func(ctx context.Context, _ string, _ *recipes.Held) error { return work(ctx) })
	},
	"Cron": func(ctx context.Context, m *zk.Member, work heldWork) error {
		return recipes.NewCron(m, "/r", recipes.Every(time.Second)).Run(ctx, func(ctx context.Context, _ *recipes.Tick) error { return work(ctx) })
	},
	"Barrier": func(ctx context.Context, m *zk.Member, work heldWork) error {
		return recipes.NewBarrier(m, "/r").Do(ctx, work)
	},
	"Queue":    func(ctx context.Context, m *zk.Member, work heldWork) error { return workOnJob(ctx, m, 0, work) },
	"Prefetch": func(ctx context.Context, m *zk.Member, work heldWork) error { return workOnJob(ctx, m, 8, work) },
	"Held": func(ctx context.Context, m *zk.Member, work heldWork) error {
		h, err := recipes.NewLock(m, "/r").Acquire(ctx)
		return workAndClose(ctx, h, err, work)
	},
	"Presence": func(ctx context.Context, m *zk.Member, work heldWork) error {
		p := recipes.NewPresence(m, "/r", nil)
		return workAndClose(ctx, p, p.Start(ctx), work)
	},
}

func workOnJob(ctx context.Context, m *zk.Member, prefetch int, work heldWork) error {
	q := recipes.NewQueue[int](m, "/r")
	for job := range 20 {
		if _, err := q.Enqueue(ctx, job, recipes.EnqueueOptions{}); err != nil {
			return err
		}
	}
	return q.Work(ctx, 1, recipes.Retry[int]{Prefetch: prefetch}, func(ctx context.Context, job *recipes.Message[int]) error {
		if job.Value != 10 { // quick jobs start the prefetching
			return nil
		}
		return work(ctx)
	})
}

func workAndClose(ctx context.Context, c io.Closer, err error, work heldWork) error {
	if err != nil {
		return err
	}
	defer c.Close()
	return work(ctx)
}

func TestLastInstanceDoesNotWaitForMembersThatSaidGoodbye(t *testing.T) {
	for name, run := range untilShutdown {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Voters: 3}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				running, stop := context.WithCancel(ctx)
				defer stop()
				var began time.Time
				err := run(running, c.Member(2), func(under context.Context) error {
					for i := range 2 {
						if err := c.Member(i).Shutdown(ctx); err != nil {
							t.Error(err)
						}
						c.Isolate(i)
					}
					began = time.Now()
					stop()
					<-under.Done()
					return under.Err()
				})
				must(t, c.Member(2).Shutdown(ctx))
				if took := time.Since(began); took > 2*time.Second || !recipes.Ended(running, err) {
					t.Errorf("it stops after %v with %v, want at most 2s and the end of its context", took, err)
				}
			})
		})
	}
}

// A cleanup gives up early only if the others have said goodbye and this instance stops too.
func TestCleanupWaitsForAQuorumThatMayReturn(t *testing.T) {
	for _, goodbye := range []bool{true, false} {
		rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			for i := range 2 { // the goodbye of an earlier process does not count
				must(t, c.Member(i).Shutdown(ctx))
				must(t, c.Restart(ctx, i))
				must(t, c.Quiesce(ctx))
			}
			running, stop := context.WithCancel(ctx)
			defer stop()
			restarted := make(chan error, 1)
			must(t, untilShutdown["Lock"](running, c.Member(2), func(context.Context) error {
				for i := range 2 {
					if goodbye {
						must(t, c.Member(i).Shutdown(ctx))
					} else {
						must(t, c.Crash(i))
						stop()
					}
				}
				time.AfterFunc(2*time.Second, func() { restarted <- c.Restart(ctx, 0) })
				return nil
			}))
			must(t, <-restarted)
		})
	}
}

// Two idle instances shut down while the third has a job (Q-S31).
func TestVotersStayForAJobThatFinishes(t *testing.T) {
	const s = time.Second
	for name, tc := range map[string]struct {
		voters           int
		cron, oneStops   bool
		signal, job, ctx time.Duration // when the worker is told to stop, its job ends, and Shutdown's context ends
		stay             time.Duration
		stored           bool
	}{
		"together":         {job: 3 * s, ctx: time.Hour, stay: 3 * s, stored: true},
		"with Voters":      {voters: 3, job: 3 * s, ctx: time.Hour, stay: 3 * s, stored: true},
		"cron":             {cron: true, job: 3 * s, ctx: time.Hour, stay: 3 * s, stored: true},
		"late signal":      {signal: s / 2, job: 3 * s, ctx: time.Hour, stay: 3 * s, stored: true},
		"idle":             {ctx: time.Hour, stored: true},
		"quorum remains":   {oneStops: true, job: 3 * s, ctx: time.Hour, stored: true},
		"worker continues": {signal: 4 * s, job: 5 * s, ctx: time.Hour, stay: s},
		"context ends":     {job: 4 * s, ctx: 2 * s, stay: 2 * s},
		"job is stuck":     {job: 17 * s, ctx: time.Hour, stay: 15 * s},
	} {
		t.Run(name, func(t *testing.T) {
			log := &logged{}
			cfg := logTo(log)
			cfg.Base.Voters = tc.voters
			rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				// With latency, both are stopping before the leader chooses its successor. One that stops
				// while it takes over would cost an election.
				c.Network().Latency(time.Millisecond, time.Millisecond)
				running, stop := context.WithCancel(ctx)
				defer stop()
				var idle sync.WaitGroup
				var took [2]time.Duration
				job := func() error {
					time.AfterFunc(tc.signal, stop)
					for i := range took {
						if i == 0 || !tc.oneStops {
							idle.Go(func() {
								limit, cancel := context.WithTimeout(ctx, tc.ctx)
								defer cancel()
								began := time.Now()
								c.Member(i).Shutdown(limit)
								took[i] = time.Since(began)
							})
						}
					}
					time.Sleep(tc.job)
					return nil
				}
				var stored bool
				if tc.cron {
					cron := recipes.NewCron(c.Member(2), "/r", recipes.Every(s))
					cron.Run(running, func(context.Context, *recipes.Tick) error { return job() })
					status, err := cron.Status(ctx)
					stored = err == nil && !status.Succeeded.IsZero()
				} else {
					q := recipes.NewQueue[int](c.Member(2), "/r")
					must(t, q.Put(ctx, 1))
					q.Work(running, 2, recipes.Retry[int]{Grace: 10 * s}, func(context.Context, *recipes.Message[int]) error { return job() })
					n, err := q.Len(ctx)
					stored = err == nil && n == 0
				}
				idle.Wait()
				if warned := log.Has("may run again"); stored != tc.stored || warned == stored {
					t.Errorf("the outcome is stored: %t, want %t; a warning: %t", stored, tc.stored, warned)
				}
				if got := max(took[0], took[1]); got < tc.stay || got > tc.stay+s/2 {
					t.Errorf("the idle instances have stopped after %v, want %v", took, tc.stay)
				}
			})
		})
	}
}

func TestShutdownWithACanceledContextHandsOverTheLeadership(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at, err := c.Leader(ctx)
		must(t, err)
		c.Network().Latency(time.Millisecond, time.Millisecond)
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		other := c.Member((at + 1) % 3)
		term := other.RoleInfo().Term
		must(t, c.Member(at).Shutdown(canceled))
		if got := other.RoleInfo().Term; got <= term {
			t.Errorf("the term is %d, want more than %d", got, term)
		}
	})
}

// The signal that has canceled the context has only just reached the lock's holder.
func TestShutdownWithACanceledContextKeepsLocksUntilTheyExpire(t *testing.T) {
	for name, base := range map[string]zk.Config{"fixed voters": {}, "handover": {Voters: 3, EphemeralDir: true}} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				_, err := recipes.NewLock(c.Member(0), "/l").Acquire(ctx)
				must(t, err)
				canceled, cancel := context.WithCancel(ctx)
				cancel()
				began := time.Now()
				must(t, c.Member(0).Shutdown(canceled))
				_, err = recipes.NewLock(c.Member(1), "/l").Acquire(ctx)
				must(t, err)
				if took := time.Since(began); took < 5*time.Second {
					t.Errorf("the lock passed on after %v, want most of the session's timeout", took)
				}
			})
		})
	}
}

// sharedPort is a Secret whose connections belong to a server of the program.
type sharedPort struct {
	transport.Secret
	windDown func(context.Context)
}

func (p *sharedPort) OnStop(windDown func(context.Context)) { p.windDown = windDown }

// The servers of three instances stop, while one of them finishes a job (Q-S31).
func TestMembersWindDownWithTheirServers(t *testing.T) {
	const job = 5 * time.Second
	for name, tc := range map[string]struct {
		members int
		idleFor time.Duration
	}{"stop of all": {3, job}, "rollout": {6, time.Second}} {
		t.Run(name, func(t *testing.T) {
			secret, ports := transport.NewSecret(), make([]sharedPort, tc.members)
			cfg := logTo(&logged{})
			cfg.Base.Voters = 3
			cfg.Configure = func(i int, cfg *zk.Config) { ports[i].Secret, cfg.Secret = secret, &ports[i] }
			rig.Bubble(t, tc.members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				q := recipes.NewQueue[string](c.Member(0), "/q")
				must(t, q.Put(ctx, "x"))
				running, stop := context.WithCancel(ctx)
				defer stop()
				var servers sync.WaitGroup
				q.Work(running, 1, recipes.Retry[string]{Grace: time.Minute}, func(context.Context, *textMessage) error {
					stop()
					began := time.Now()
					for k, want := range []time.Duration{job, tc.idleFor, tc.idleFor} {
						servers.Go(func() {
							ports[k].windDown(ctx)
							if took := time.Since(began); took < want || took > want+3*time.Second {
								t.Errorf("server %d has stopped after %v, want %v", k, took, want)
							}
						})
					}
					time.Sleep(job)
					return nil
				})
				servers.Wait()
				if n, err := q.Len(ctx); n != 0 || err != nil {
					t.Errorf("got %d jobs, %v; want none", n, err)
				}
				all, err := c.Member(0).Members(ctx)
				must(t, err)
				for _, m := range all {
					if want := tc.members == 3 || m.ID >= zktest.Name(3); m.Voter != want {
						t.Errorf("%s votes: got %t, want %t", m.ID, m.Voter, want)
					}
				}
			})
		})
	}
}
