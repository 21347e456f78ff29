// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Invalid options are rejected at once, and nothing is written.
func TestInvalidOptionsAreRejected(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		none := func(context.Context, *recipes.Leadership) error { return nil }
		own := func(context.Context, string, *recipes.Held) error { return nil }
		holdClients(c)
		before := m.Applied()
		for name, call := range map[string]func() error{
			"Queue.MaxItems":         func() error { return (&recipes.Queue[int]{Session: s, Path: "/a", MaxItems: -1}).Put(ctx, 1) },
			"ShardedQueue.Threshold": func() error { return (&recipes.ShardedQueue[int]{Session: s, Path: "/a", Threshold: -1}).Put(ctx, 1) },
			"ShardedQueue.MaxShards": func() error { return (&recipes.ShardedQueue[int]{Session: s, Path: "/a", MaxShards: -1}).Put(ctx, 1) },
			"Lock.Grace":             func() error { _, err := (&recipes.Lock{Session: s, Path: "/a", Grace: -1}).Acquire(ctx); return err },
			"Election.Rest":          func() error { return (&recipes.Election{Session: s, Path: "/a", Rest: -1}).Run(ctx, nil, none) },
			"Partitioner.Quiet":      func() error { return (&recipes.Partitioner{Session: s, Path: "/a", ID: "me", Quiet: -1}).Run(ctx, own) },
			"Provider.Window": func() error {
				p := recipes.NewRegistry[int](s, "/a").Provider("b", nil)
				p.Window = -1
				_, err := p.Pick(ctx)
				return err
			},
			"a holder that is no text": func() error { _, err := recipes.NewTimedLease(s, "/a", "h\xff", time.Minute).Try(ctx); return err },
			"a step that is no text": func() error {
				return recipes.Migrate(ctx, s, "/a", recipes.Step{Name: "s\xff", Ops: func(context.Context, *zk.Session) ([]zk.Op, error) { return nil, nil }})
			},
			"a nil member":  func() error { _, err := recipes.NewLock((*zk.Member)(nil), "/a").Acquire(ctx); return err },
			"a nil remote":  func() error { _, err := recipes.NewLock((*zk.Remote)(nil), "/a").Acquire(ctx); return err },
			"a nil tree":    func() error { _, err := recipes.NewLock((*recipes.Tree)(nil), "/a").Acquire(ctx); return err },
			"a nil session": func() error { return recipes.NewQueue[int]((*zk.Session)(nil), "/a").Put(ctx, 1) },
		} {
			if err := call(); zk.CodeOf(err) != zk.ErrBadArguments {
				t.Errorf("%s: got %v, want ErrBadArguments", name, err)
			}
		}
		if m.Applied() != before {
			t.Error("something was written")
		}
	})
}

// A persistent znode never expires. So no recipe waits for one silently, or
// takes it for a participant.
func TestPersistentStraysAreReported(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		const id = "00000000-0000-4000-8000-000000000000"
		const lock, shard = "/_c_" + id + "-lock-0000000000", "/queue-" + id
		held := func(_ *recipes.Held, err error) error { return err }
		receives := func(ctx context.Context, q interface {
			Put(context.Context, int) error
			Receive(context.Context) (*recipes.Message[int], error)
		}) error {
			must(t, q.Put(ctx, 1))
			_, err := q.Receive(ctx)
			return err
		}
		meets := func(ctx context.Context, path string, late bool) error {
			done := make(chan error, 2)
			enter := func() {
				b := recipes.NewDoubleBarrier(s, path, 2)
				b.AllowLate = late
				m, err := b.Enter(ctx)
				if err == nil {
					err = m.Leave(ctx)
				}
				done <- err
			}
			go enter()
			time.Sleep(10 * time.Second)
			if len(done) > 0 { // DB-S4
				return errors.New("it was alone")
			}
			go enter()
			return errors.Join(<-done, <-done)
		}
		for _, tc := range []struct {
			stray string
			call  func(ctx context.Context) error
			want  error
		}{
			{"/lock" + lock, func(ctx context.Context) error { return held(recipes.NewLock(s, "/lock").Acquire(ctx)) }, recipes.ErrMismatch},
			{"/try" + lock, func(ctx context.Context) error { return held(recipes.NewLock(s, "/try").TryAcquire(ctx)) }, recipes.ErrMismatch},
			{"/all" + lock, func(ctx context.Context) error { return held(recipes.LockAll(ctx, s, "/all", "/other")) }, recipes.ErrMismatch},
			{"/rw/_c_" + id + "-__WRIT__0000000000", func(ctx context.Context) error { return held(recipes.NewRWLock(s, "/rw").RLock(ctx)) }, recipes.ErrMismatch},
			{"/rw2/_c_" + id + "-__WRIT__0000000000", func(ctx context.Context) error { return held(recipes.NewRWLock(s, "/rw2").TryRLock(ctx)) }, recipes.ErrMismatch},
			{"/rw3/_c_" + id + "-__READ__0000000000", func(ctx context.Context) error { return held(recipes.NewRWLock(s, "/rw3").Lock(ctx)) }, recipes.ErrMismatch},
			{"/rw4/_c_" + id + "-__READ__0000000000", func(ctx context.Context) error { return held(recipes.NewRWLock(s, "/rw4").TryLock(ctx)) }, recipes.ErrMismatch},
			{"/sem/leases/_c_" + id + "-lease-0000000000", func(ctx context.Context) error { return held(recipes.NewSemaphore(s, "/sem", 1).Acquire(ctx)) }, recipes.ErrMismatch},
			{"/sem2/locks" + lock, func(ctx context.Context) error { return held(recipes.NewSemaphore(s, "/sem2", 1).Acquire(ctx)) }, recipes.ErrMismatch},
			{"/sem3/locks" + lock, func(ctx context.Context) error { return held(recipes.NewSemaphore(s, "/sem3", 1).TryAcquire(ctx)) }, recipes.ErrMismatch},
			{"/sem4/leases/_c_" + id + "-lease-0000000000", func(ctx context.Context) error { return held(recipes.NewSemaphore(s, "/sem4", 1).TryAcquire(ctx)) }, recipes.ErrMismatch},
			{"/sem5/leases/stray", func(ctx context.Context) error {
				m := recipes.NewSemaphore(s, "/sem5", 2)
				h, err := m.Acquire(ctx)
				must(t, err)
				_, err = m.TryAcquire(ctx)
				wants(t, err, recipes.ErrNotAcquired) // the holder of the other unit will release it
				must(t, h.Release(ctx))
				_, err = s.Create(ctx, "/sem5/leases/another", nil, zk.Persistent)
				must(t, err)
				_, err = s.Create(ctx, "/sem5/locks/foreign", nil, zk.Persistent|zk.Parents)
				must(t, err)
				_, try := m.TryAcquire(ctx)
				_, err = m.Acquire(ctx)
				if try == nil || err == nil || try.Error() != err.Error() {
					t.Errorf("TryAcquire says %v, and Acquire %v, want the same error", try, err)
				}
				return try
			}, recipes.ErrMismatch},
			{"/sem6/leases/stray", func(ctx context.Context) error {
				m := &recipes.Semaphore{Session: s, Path: "/sem6", SharedLimit: true}
				must(t, m.SetLimit(ctx, 0))
				_, err := m.TryAcquire(ctx)
				wants(t, err, recipes.ErrNotAcquired) // nobody may, stray or not
				must(t, m.SetLimit(ctx, 2))
				return held(m.Acquire(ctx))
			}, nil},
			{"/election/_c_" + id + "-latch-0000000000", func(ctx context.Context) error {
				return recipes.NewElection(s, "/election").Run(ctx, nil, func(context.Context, *recipes.Leadership) error { return nil })
			}, recipes.ErrMismatch},
			{"/leader/_c_" + id + "-latch-0000000000", func(ctx context.Context) error {
				e := recipes.NewElection(s, "/leader")
				for l, err := range e.Observe(ctx) {
					if l.Token != 0 || err != nil {
						t.Errorf("%+v leads, %v, want nobody and no error", l, err)
					}
					break
				}
				_, err := e.Leader(ctx)
				wants(t, err, recipes.ErrNoLeader)
				return err
			}, recipes.ErrMismatch},
			{"/lease/00000000000040008000000000000000__lock__0000000000", func(ctx context.Context) error {
				return held(recipes.NewTimedLease(s, "/lease", "me", time.Minute).Try(ctx))
			}, nil},
			{"/here/me", func(ctx context.Context) error { return recipes.NewPresence(s, "/here/me", nil).Start(ctx) }, zk.ErrNodeExists},
			{"/ttl/me", func(ctx context.Context) error {
				p := recipes.NewTTLPresence(s, "/ttl/me", time.Minute)
				return errors.Join(p.Start(ctx), p.Stop(ctx))
			}, nil},
			{"/group/me", func(ctx context.Context) error {
				_, err := recipes.NewGroup(s, "/group").Join(ctx, "me", nil)
				return err
			}, zk.ErrNodeExists},
			{"/services/web/1", func(ctx context.Context) error {
				r, err := recipes.NewRegistry[int](s, "/services").Register(ctx, recipes.Instance[int]{Name: "web", ID: "1", Enabled: true})
				if err == nil {
					err = r.Close()
				}
				return err
			}, nil},
			{"/queue/taken/entry-100-0000000000", func(ctx context.Context) error { return receives(ctx, recipes.NewQueue[int](s, "/queue")) }, recipes.ErrMismatch},
			{"/queue2/taken/entry-100-0000000000", func(ctx context.Context) error {
				q := recipes.NewQueue[int](s, "/queue2")
				must(t, q.Put(ctx, 1))
				_, _, err := q.TryTake(ctx)
				return err
			}, recipes.ErrMismatch},
			{"/queue3/taken/entry-100-0000000000", func(ctx context.Context) error {
				q := recipes.NewQueue[int](s, "/queue3")
				must(t, q.Put(ctx, 1))
				_, _, err := q.Peek(ctx)
				return err
			}, recipes.ErrMismatch},
			{"/queue4/taken/entry-100-0000000000", func(ctx context.Context) error {
				q := recipes.NewQueue[int](s, "/queue4")
				must(t, q.Put(ctx, 1))
				_, err := q.Take(ctx)
				return err
			}, recipes.ErrMismatch},
			{"/curator-locks/queue-0000000000", func(ctx context.Context) error {
				return receives(ctx, &recipes.Queue[int]{Session: s, Path: "/curator", Layout: recipes.Curator})
			}, recipes.ErrMismatch},
			{"/sharded-locks" + shard + "/queue-0000000000", func(ctx context.Context) error {
				_, err := s.Create(ctx, "/sharded"+shard, nil, zk.Persistent|zk.Parents)
				must(t, err)
				return receives(ctx, recipes.NewShardedQueue[int](s, "/sharded"))
			}, recipes.ErrMismatch},
			{"/full/entries/stray", func(ctx context.Context) error {
				return (&recipes.Queue[int]{Session: s, Path: "/full", MaxItems: 1}).Put(ctx, 1)
			}, recipes.ErrMismatch},
			{"/barrier/stray", func(ctx context.Context) error { return meets(ctx, "/barrier", false) }, nil},
			{"/late/stray", func(ctx context.Context) error { return meets(ctx, "/late", true) }, nil},
			{"/up/stray", func(ctx context.Context) error {
				b := recipes.NewBarrier(s, "/up")
				must(t, b.Set(ctx))
				wants(t, b.Lift(ctx), zk.ErrNotEmpty)
				return nil
			}, nil},
			{"/parts/party/stray", func(ctx context.Context) error {
				some, cancel := context.WithCancel(ctx)
				defer cancel()
				err := recipes.NewPartitioner(s, "/parts", "me", []string{"b"}).Run(some, func(context.Context, string, *recipes.Held) error { cancel(); return nil })
				wants(t, err, context.Canceled) // all items are ours
				return nil
			}, nil},
			{"/parts/locks/a" + lock, func(ctx context.Context) error {
				return recipes.NewPartitioner(s, "/parts", "me", []string{"a"}).Run(ctx, func(context.Context, string, *recipes.Held) error { return nil })
			}, recipes.ErrMismatch},
			{"/migrated-lock" + lock, func(ctx context.Context) error {
				return recipes.Migrate(ctx, s, "/migrated", recipes.Step{Name: "1", Ops: func(context.Context, *zk.Session) ([]zk.Op, error) { return nil, nil }})
			}, recipes.ErrMismatch},
			{"/proposals/stray/decision", func(ctx context.Context) error {
				two := recipes.NewTwoPhase(s, "/proposals")
				_, err := two.Propose(ctx, "1", nil, "me")
				must(t, err)
				for p, err := range two.Proposals(ctx, "me") {
					must(t, err)
					must(t, p.Vote(ctx, true))
					if committed, err := p.Decision(ctx); !committed || err != nil {
						t.Errorf("got %v, %v, want a commit", committed, err)
					}
					break
				}
				return nil
			}, nil},
			{"/app/value-lock" + lock, changes["Value.Update"](s), nil},
			{"/app/counter-lock" + lock, changes["Counter.Add"](s), nil},
			{"/atomically-lock/:app" + lock, changes["Atomically"](s), nil},
			{"/latch-lock" + lock, func(ctx context.Context) error {
				l := recipes.NewLatch(s, "/latch", 1)
				_, err := l.CountDown(ctx)
				return errors.Join(err, l.Wait(ctx))
			}, nil},
			{"/rate-lock" + lock, func(ctx context.Context) error { return recipes.NewRate(s, "/rate", 1, time.Second).Wait(ctx, 1) }, nil},
		} {
			_, err := s.Create(ctx, tc.stray, nil, zk.Persistent|zk.Parents)
			must(t, err)
			some, cancel := context.WithTimeout(ctx, time.Minute)
			err = tc.call(some)
			cancel()
			if tc.want == nil {
				if err != nil {
					t.Errorf("%s: got %v, want no error", tc.stray, err)
				}
				continue
			}
			dir, name := path.Split(tc.stray)
			if !errors.Is(err, tc.want) || !strings.Contains(err.Error(), path.Clean(dir)) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s: error is %v, want %v", tc.stray, err, tc.want)
			}
		}
		// A claim without an owner is reported once, and blocks only its own
		// job while it exists.
		q := recipes.NewQueue[int](s, "/queue")
		must(t, q.Put(ctx, 2))
		_, err := q.Receive(ctx)
		if bad, ok := errors.AsType[*recipes.DecodeError](err); !ok || bad.Path != "/queue/taken/entry-100-0000000000" {
			t.Errorf("got %v, want a DecodeError for the stray claim", err)
		}
		for _, want := range []int{2, 1} {
			m, err := q.Receive(ctx)
			must(t, err)
			if m.Value != want {
				t.Errorf("received %d, want %d", m.Value, want)
			}
			if want == 2 {
				must(t, s.Delete(ctx, "/queue/taken/entry-100-0000000000", zk.AnyVersion))
			}
		}
	})
}
