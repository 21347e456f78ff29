// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// What a recipe returns is the caller's: who changes it changes nobody else's.
func TestReturnedIsCopied(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		type node struct {
			Tags map[string][]string
			Any  any
			Next *node
		}
		v := recipes.NewValue[*node](m, "/value")
		v.Default = &node{Tags: map[string][]string{"a": {"b"}}, Any: []any{map[string]any{"n": 1}}}
		v.Default.Next = v.Default // a codec of the caller's own may store that
		for range 2 {
			x, _, err := v.Get(ctx)
			must(t, err)
			if x == v.Default || x.Next != x || x.Tags["a"][0] != "b" || x.Any.([]any)[0].(map[string]any)["n"] != 1 {
				t.Errorf("%+v", x)
			}
			x.Tags["a"][0], x.Tags["c"] = "changed", nil
			x.Any.([]any)[0].(map[string]any)["n"] = 2
		}
		if len(v.Default.Tags) != 1 {
			t.Errorf("the default is %v", v.Default.Tags)
		}
		services := recipes.NewRegistry[map[string]string](m, "/services")
		in := recipes.Instance[map[string]string]{Name: "web", ID: "1", Enabled: true, Payload: map[string]string{"zone": "a"}}
		registered, err := services.Register(ctx, in)
		must(t, err)
		defer registered.Deregister(ctx)
		in.Payload["zone"] = "changed"
		web := services.Provider("web", nil)
		for range 2 {
			one, err := web.Pick(ctx)
			must(t, err)
			for _, payload := range []map[string]string{one.Payload, registered.Instance().Payload} {
				if payload["zone"] != "a" {
					t.Errorf("%v", payload)
				}
				payload["zone"] = "changed"
			}
		}
	})
}

// What is only the parent of others, or was created without data, has no value yet; what was written has, also if it is empty.
func TestNoValueYet(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, path := range []string{"/above/a/b", "/made"} {
			_, err := s.Create(ctx, path, nil, zk.Persistent|zk.Parents)
			must(t, err)
		}
		for _, path := range []string{"/above", "/above/a", "/made"} {
			v := recipes.NewValue[settings](s, path)
			v.Default.Workers = 4
			x, st, err := v.Get(ctx)
			must(t, err)
			if x.Workers != 4 {
				t.Errorf("%s is %+v", path, x)
			}
			must(t, v.SetIf(ctx, settings{Workers: 5}, st))
			x, err = v.Update(ctx, func(x settings) (settings, error) { x.Workers++; return x, nil })
			if x.Workers != 6 || err != nil {
				t.Errorf("%s became %+v, %v", path, x, err)
			}
		}
		_, err := s.Create(ctx, "/gates/north", nil, zk.Persistent|zk.Parents)
		must(t, err)
		if n, err := recipes.NewLatch(s, "/gates", 3).CountDown(ctx); n != 2 || err != nil {
			t.Errorf("%d, %v", n, err)
		}
		text := recipes.NewValue[string](s, "/text")
		text.Default = "default"
		for _, set := range []func() error{
			func() error { return text.Set(ctx, "") },
			func() error { return text.SetIf(ctx, "", zk.Stat{}) },
			func() error { _, err := text.Update(ctx, func(string) (string, error) { return "", nil }); return err },
		} {
			must(t, set())
			_, err = s.Create(ctx, "/text/below", nil, zk.Persistent)
			must(t, err)
			if x, _, err := text.Get(ctx); x != "" || err != nil {
				t.Errorf("what was set to nothing is %q, %v", x, err)
			}
			must(t, s.DeleteTree(ctx, "/text"))
		}
		plans := recipes.NewModel[string](s, "/tenants/{tenant}/plan")
		must(t, plans.Put(ctx, "/tenants/a/plan", "free"))
		_, err = s.Create(ctx, "/tenants/b/plan/old", nil, zk.Persistent|zk.Parents)
		must(t, err)
		_, _, err = plans.Get(ctx, "/tenants/b/plan")
		wants(t, err, zk.ErrNoNode)
		for item, err := range plans.All(ctx) {
			if item.Path != "/tenants/a/plan" || err != nil {
				t.Errorf("%+v, %v", item, err)
			}
		}
	})
}

// A program that knows fewer fields than a newer one leaves the others as they are.
func TestUpdateKeepsUnknownFields(t *testing.T) {
	type inner struct {
		A int `json:"a,omitempty"`
	}
	type old struct {
		Workers int `json:"workers"`
		Inner   inner
		Labels  map[string]int `json:"labels"`
	}
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, row := range []struct{ before, after string }{
			{`{"workers":1,"new":{"x":[1,2.50]},"Inner":{"a":1,"b":"<2>"},"labels":{"gone":1,"stays":2}}`,
				`{"Inner":{"b":"\u003c2\u003e"},"labels":{"stays":3},"new":{"x":[1,2.50]},"workers":2}`},
			{`{"WORKERS":1}`, `{"workers":2,"Inner":{},"labels":{"stays":1}}`},
			{`{}`, `{"workers":1,"Inner":{},"labels":{"stays":1}}`},
		} {
			must(t, recipes.NewValue[string](s, "/app").Set(ctx, row.before))
			_, err := recipes.NewValue[old](s, "/app").Update(ctx, func(x old) (old, error) {
				x.Workers++
				x.Inner.A = 0
				if x.Labels == nil {
					x.Labels = map[string]int{}
				}
				x.Labels["stays"]++
				delete(x.Labels, "gone")
				return x, nil
			})
			must(t, err)
			if now, _, _ := s.GetString(ctx, "/app"); now != row.after {
				t.Errorf("%s became\n%s, want\n%s", row.before, now, row.after)
			}
		}
	})
}

// What was counted counts when a new release gives a latch another count; earlier releases count on in their own way.
func TestLatchCountChanges(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		down := func(count, want int) {
			t.Helper()
			if n, err := recipes.NewLatch(s, "/latch", count).CountDown(ctx); n != want || err != nil {
				t.Errorf("%d, %v, want %d", n, err, want)
			}
		}
		down(3, 2)
		down(5, 3)
		down(3, 0)
		must(t, recipes.NewLatch(s, "/latch", 3).Wait(ctx))
		down(5, 1)
		down(2, 0)
		must(t, recipes.NewLatch(s, "/latch", 2).Wait(ctx))
		_, err := s.Set(ctx, "/latch", []byte("2"), zk.AnyVersion)
		must(t, err)
		down(3, 1)
		down(3, 0)
	})
}

type panicky struct {
	recipes.JSON[string]
	calls *int
}

func (p panicky) Decode(b []byte) (string, error) {
	if *p.calls++; *p.calls == 1 {
		panic("a bug in the codec")
	}
	return p.JSON.Decode(b)
}

// An item on which a codec has panicked once is received all the same, by whoever waits.
func TestCodecPanics(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		queue, sharded := recipes.NewQueue[string](s, "/queue"), recipes.NewShardedQueue[string](s, "/sharded")
		receive := func(receive func(ctx context.Context) (*recipes.Message[string], error)) func() (string, error) {
			return func() (string, error) {
				m, err := receive(ctx)
				if err != nil {
					return "", err
				}
				return m.Value, m.Ack(ctx)
			}
		}
		for name, tc := range map[string]struct {
			put   func(ctx context.Context, item string) error
			codec *recipes.Codec[string]
			get   func() (string, error)
		}{
			"Receive":              {queue.Put, &queue.Codec, receive(queue.Receive)},
			"Take":                 {queue.Put, &queue.Codec, func() (string, error) { return queue.Take(ctx) }},
			"ShardedQueue.Receive": {sharded.Put, &sharded.Codec, receive(sharded.Receive)},
		} {
			*tc.codec = panicky{calls: new(int)}
			got := make(chan string, 2)
			for range 2 {
				go func() {
					defer func() {
						if p := recover(); p != nil {
							got <- "panic"
						}
					}()
					item, err := tc.get()
					if err != nil {
						item = err.Error()
					}
					got <- item
				}()
			}
			time.Sleep(time.Second)
			must(t, tc.put(ctx, "job"))
			if a, b := soon(t, name+" does not return", got), soon(t, name+" has lost the item", got); a != "panic" || b != "job" {
				t.Errorf("%s: %s, %s", name, a, b)
			}
		}
	})
}

// Options that make no sense are refused at once, and nothing is written.
func TestBadOptions(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		none := func(context.Context, *recipes.Leadership) error { return nil }
		own := func(context.Context, string, *recipes.Held) error { return nil }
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
			"a nil session": func() error { return recipes.NewQueue[int]((*zk.Session)(nil), "/a").Put(ctx, 1) },
		} {
			if err := call(); zk.CodeOf(err) != zk.ErrBadArguments {
				t.Errorf("%s: %v", name, err)
			}
		}
		if m.Applied() != before {
			t.Error("something was written")
		}
	})
}

// What no session owns never goes by itself: no recipe waits for it without a word, or takes it for one of those that it is about.
func TestStrayZnodes(t *testing.T) {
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
				wants(t, err, recipes.ErrNotAcquired) // the one who holds the other unit will go
				must(t, h.Release(ctx))
				_, err = s.Create(ctx, "/sem5/leases/another", nil, zk.Persistent)
				must(t, err)
				_, err = s.Create(ctx, "/sem5/locks/foreign", nil, zk.Persistent|zk.Parents)
				must(t, err)
				_, try := m.TryAcquire(ctx)
				_, err = m.Acquire(ctx)
				if try == nil || err == nil || try.Error() != err.Error() {
					t.Errorf("TryAcquire says %v, and Acquire %v", try, err)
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
						t.Errorf("%+v leads, %v", l, err)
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
						t.Errorf("%v, %v", committed, err)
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
					t.Errorf("%s: %v", tc.stray, err)
				}
				continue
			}
			dir, name := path.Split(tc.stray)
			if !errors.Is(err, tc.want) || !strings.Contains(err.Error(), path.Clean(dir)) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s: error is %v, want %v", tc.stray, err, tc.want)
			}
		}
		// A claim that is none is told of once, and keeps back its item alone, as long as it is there (Q-S8).
		q := recipes.NewQueue[int](s, "/queue")
		must(t, q.Put(ctx, 2))
		_, err := q.Receive(ctx)
		if bad, ok := errors.AsType[*recipes.DecodeError](err); !ok || bad.Path != "/queue/taken/entry-100-0000000000" {
			t.Errorf("%v", err)
		}
		for _, want := range []int{2, 1} {
			m, err := q.Receive(ctx)
			if must(t, err); m.Value != want {
				t.Errorf("received %d, want %d", m.Value, want)
			}
			if want == 2 {
				must(t, s.Delete(ctx, "/queue/taken/entry-100-0000000000", zk.AnyVersion))
			}
		}
	})
}

// NewPresence takes Mode at its word, and what stays is taken over by the next process.
func TestPresenceMode(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		for _, data := range []string{"version 1", "version 2"} {
			p := recipes.NewPresence(s, "/installed/here", []byte(data))
			p.Mode = zk.Persistent
			must(t, p.Start(ctx))
			z, st, err := s.GetString(ctx, "/installed/here")
			if z != data || st.EphemeralOwner != 0 || err != nil {
				t.Errorf("%q, %+v, %v", z, st, err)
			}
			if data == "version 2" {
				must(t, p.Stop(ctx))
			} else {
				defer p.Stop(ctx)
			}
		}
		if _, ok, _ := s.Exists(ctx, "/installed/here"); ok {
			t.Log("the first one keeps it")
		}
		p := &recipes.Presence{Session: s, Path: "/here"}
		must(t, p.Start(ctx))
		defer p.Stop(ctx)
		if st, _, _ := s.Exists(ctx, "/here"); st.EphemeralOwner != s.ID() {
			t.Errorf("%+v", st)
		}
	})
}

// logged keeps what is logged.
type logged struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logged) has(part string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), part)
}

// logTo configures members that write their warnings and errors to w.
func logTo(w io.Writer) zktest.Config {
	return zktest.Config{Base: zk.Config{Logger: slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))}}
}

// Members of two releases with different items each have theirs worked on, all of them, and the log says so.
func TestPartitionerLists(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		some, cancel := context.WithCancel(ctx)
		var mu sync.Mutex
		at := map[string]int{}
		done := make(chan error, 4)
		for i, items := range [][]string{{"a", "b", "c", "d"}, {"a", "b", "c", "d"}, {"c", "d", "e", "f", "g", "h"}, {"c", "d", "e", "f", "g", "h"}} {
			p := recipes.NewPartitioner(c.Member(0), "/shards", fmt.Sprint(i), items)
			go func() {
				done <- p.Run(some, func(ctx context.Context, item string, _ *recipes.Held) error {
					mu.Lock()
					at[item]++
					mu.Unlock()
					<-ctx.Done()
					return nil
				})
			}()
		}
		eventually(t, "some items are nobody's", func() bool { mu.Lock(); defer mu.Unlock(); return len(at) == 8 })
		eventually(t, "nobody is told", func() bool { return log.has("different items") && log.has("/shards") })
		cancel()
		for range cap(done) {
			wants(t, soon(t, "Run does not return", done), context.Canceled)
		}
	})
}

// Who waits for another's znode for longer than a dead session lives is told so, and so is who registers what nobody picks.
func TestWaitsAreLogged(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		first := recipes.NewPresence(session(t, ctx, c.Member(0)), "/here/me", nil)
		must(t, first.Start(ctx))
		second := recipes.NewPresence(session(t, ctx, c.Member(0)), "/here/me", nil)
		done := started(1, func(int) error { return second.Start(ctx) })
		time.Sleep(15 * time.Second)
		if log.has("/here/me") {
			t.Error("it was told too early")
		}
		eventually(t, "nobody is told", func() bool { return log.has("path=/here/me") })
		must(t, first.Stop(ctx))
		must(t, soon(t, "it waits for ever", done))
		must(t, second.Stop(ctx))
		some, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		must(t, recipes.NewBarrier(c.Member(0), "/services").Wait(some))
		_, err := session(t, ctx, c.Member(0)).Create(ctx, "/services/web", nil, zk.Persistent|zk.Parents)
		must(t, err)
		if wants(t, recipes.NewBarrier(c.Member(0), "/services").Wait(some), context.DeadlineExceeded); !log.has("path=/services") {
			t.Error("it waits at the parent of others without a word")
		}
		in, err := recipes.NewRegistry[int](c.Member(0), "/services").Register(ctx, recipes.Instance[int]{Name: "web", ID: "1"})
		must(t, err)
		if !log.has("/services/web/1") {
			t.Error("an instance that nobody picks is registered without a word")
		}
		must(t, in.Deregister(ctx))
	})
}

// A leader whose function returns at once does not keep the ensemble busy with its elections.
func TestRunDoesNotSpin(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		some, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		n := 0
		wants(t, recipes.NewElection(c.Member(0), "/job").Run(some, nil, func(context.Context, *recipes.Leadership) error { n++; return nil }), context.DeadlineExceeded)
		if n > 100 || n < 50 {
			t.Errorf("%d elections in 10 s", n)
		}
	})
}

// A service that was killed and starts again has its locks and presences at once: nobody but its next process can prove that it is dead.
func TestRestartTakesOver(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for range 3 {
			h, err := recipes.NewLock(c.Member(0), "/app/lock").Acquire(ctx)
			must(t, err)
			must(t, recipes.NewPresence(c.Member(0), "/app/here", nil).Start(ctx))
			own := session(t, ctx, c.Member(0)) // of a client that may come back
			must(t, c.Crash(0))
			must(t, c.Restart(ctx, 0))
			must(t, c.Member(0).Ready(ctx))
			began := time.Now()
			again, err := recipes.NewLock(c.Member(0), "/app/lock").Acquire(ctx)
			must(t, err)
			here := recipes.NewPresence(c.Member(0), "/app/here", nil)
			must(t, here.Start(ctx))
			if took := time.Since(began); took > time.Second || again.Token() <= h.Token() {
				t.Errorf("it took %v", took)
			}
			list, err := c.Member(0).Sessions(ctx)
			must(t, err)
			lives := false
			for _, s := range list {
				lives = lives || s.ID == own.ID()
			}
			if !lives {
				t.Error("a session of its own was ended too")
			}
			must(t, here.Stop(ctx))
			must(t, again.Release(ctx))
		}
	})
}
