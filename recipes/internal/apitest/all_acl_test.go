// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// uses has a use of every recipe below an existing znode. Every function that
// takes a session has a row.
func uses() map[string]func(ctx context.Context, s *zk.Session, p string) error {
	releases := func(ctx context.Context) func(h *recipes.Held, err error) error {
		return func(h *recipes.Held, err error) error {
			if err != nil {
				return err
			}
			return h.Release(ctx)
		}
	}
	return map[string]func(ctx context.Context, s *zk.Session, p string) error{
		"Atomically": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.Atomically(ctx, s, func(tx *recipes.Tx) error { _, _, err := tx.Get(p); return err })
		},
		"Follow": func(ctx context.Context, s *zk.Session, p string) (err error) {
			for _, err = range recipes.Follow(ctx, s, p, zk.FeedOptions{Snapshot: true}) {
				break
			}
			return err
		},
		"LockAll": func(ctx context.Context, s *zk.Session, p string) error {
			return releases(ctx)(recipes.LockAll(ctx, s, p+"/a", p+"/b"))
		},
		"Migrate": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.Migrate(ctx, s, p+"/id", recipes.Step{Name: "one", Ops: func(context.Context, *zk.Session) ([]zk.Op, error) {
				return []zk.Op{zk.OpCreate(p+"/made", nil, zk.Persistent)}, nil
			}})
		},
		"OpenQueue": func(ctx context.Context, s *zk.Session, p string) error {
			_, err := recipes.OpenQueue(ctx, s, p, 0)
			return err
		},
		"Revoke": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.Revoke(ctx, s, recipes.Contender{Path: p})
		},
		"NewBarrier": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.NewBarrier(s, p+"/it").Set(ctx)
		},
		"NewCache": func(ctx context.Context, s *zk.Session, p string) error {
			c := recipes.NewCache(s, p)
			defer c.Close()
			if err := c.Start(ctx); err != nil {
				return err
			}
			if _, ok := c.Get(p); !ok {
				return zk.ErrNoAuth
			}
			return nil
		},
		"NewCounter": func(ctx context.Context, s *zk.Session, p string) error {
			_, _, err := recipes.NewCounter(s, p+"/it").Add(ctx, 1)
			return err
		},
		"NewCron": func(ctx context.Context, s *zk.Session, p string) error {
			some, stop := context.WithCancel(ctx)
			defer stop()
			err := recipes.NewCron(s, p+"/it", recipes.Every(time.Second)).Run(some, func(context.Context, *recipes.Tick) error { stop(); return nil })
			if some.Err() != nil && ctx.Err() == nil { // it has had its tick
				return nil
			}
			return err
		},
		"NewDoubleBarrier": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.NewDoubleBarrier(s, p+"/it", 1).Do(ctx, func(context.Context) error { return nil })
		},
		"NewElection": func(ctx context.Context, s *zk.Session, p string) error {
			l, err := recipes.NewElection(s, p+"/it").Campaign(ctx, nil)
			if err != nil {
				return err
			}
			return l.Resign(ctx)
		},
		"NewGroup": func(ctx context.Context, s *zk.Session, p string) error {
			m, err := recipes.NewGroup(s, p+"/it").Join(ctx, "me", nil)
			if err != nil {
				return err
			}
			return m.Stop(ctx)
		},
		"NewKeyedLock": func(ctx context.Context, s *zk.Session, p string) error {
			locks := recipes.NewKeyedLock(s, p+"/it")
			if err := locks.Lock(ctx, "key"); err != nil {
				return err
			}
			return locks.Unlock("key")
		},
		"NewLatch": func(ctx context.Context, s *zk.Session, p string) error {
			_, err := recipes.NewLatch(s, p+"/it", 1).CountDown(ctx)
			return err
		},
		"NewLock": func(ctx context.Context, s *zk.Session, p string) error {
			return releases(ctx)(recipes.NewLock(s, p+"/it").TryAcquire(ctx))
		},
		"NewModel": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.NewModel[int](s, p+"/{x}").Put(ctx, p+"/it", 1)
		},
		"NewPartitioner": func(ctx context.Context, s *zk.Session, p string) error {
			some, stop := context.WithCancel(ctx)
			defer stop()
			err := recipes.NewPartitioner(s, p+"/it", "me", []string{"one"}).Run(some, func(context.Context, string, *recipes.Held) error { stop(); return nil })
			if some.Err() != nil && ctx.Err() == nil { // it has had its item
				return nil
			}
			return err
		},
		"NewPresence": func(ctx context.Context, s *zk.Session, p string) error {
			it := recipes.NewPresence(s, p+"/it", nil)
			return errors.Join(it.Start(ctx), it.Stop(ctx))
		},
		"NewQueue": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.NewQueue[int](s, p+"/it").Put(ctx, 1)
		},
		"NewRate": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.NewRate(s, p+"/it", 1, time.Second).Wait(ctx, 1)
		},
		"NewTree": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.NewTree(s, p).Put(ctx, "/it", nil)
		},
		"NewRWLock": func(ctx context.Context, s *zk.Session, p string) error {
			return releases(ctx)(recipes.NewRWLock(s, p+"/it").TryRLock(ctx))
		},
		"NewRegistry": func(ctx context.Context, s *zk.Session, p string) error {
			r, err := recipes.NewRegistry[int](s, p).Register(ctx, recipes.Instance[int]{Name: "a", ID: "1"})
			if err != nil {
				return err
			}
			return r.Deregister(ctx)
		},
		"NewSemaphore": func(ctx context.Context, s *zk.Session, p string) error {
			return releases(ctx)(recipes.NewSemaphore(s, p+"/it", 1).TryAcquire(ctx))
		},
		"NewShardedQueue": func(ctx context.Context, s *zk.Session, p string) error {
			return recipes.NewShardedQueue[int](s, p+"/it").Put(ctx, 1)
		},
		"NewTTLPresence": func(ctx context.Context, s *zk.Session, p string) error {
			it := recipes.NewTTLPresence(s, p+"/it", time.Minute)
			return errors.Join(it.Start(ctx), it.Stop(ctx))
		},
		"NewTimedLease": func(ctx context.Context, s *zk.Session, p string) error {
			return releases(ctx)(recipes.NewTimedLease(s, p+"/it", "me", time.Minute).Try(ctx))
		},
		"NewTwoPhase": func(ctx context.Context, s *zk.Session, p string) error {
			_, err := recipes.NewTwoPhase(s, p+"/it").Propose(ctx, "one", nil, "site")
			return err
		},
		"NewValue": func(ctx context.Context, s *zk.Session, p string) error {
			_, _, err := recipes.NewValue[string](s, p).Get(ctx)
			return err
		},
	}
}

// Every recipe obeys its session's ACLs: it fails without an identity or with a
// wrong one, and works with the right one.
func TestRecipesObeyACLs(t *testing.T) {
	all := uses()
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		as := func(cred ...string) *zk.Session {
			cfg := zk.SessionConfig{}
			for _, cred := range cred {
				cfg.Auth = append(cfg.Auth, zk.Auth{Scheme: "digest", Cred: []byte(cred)})
			}
			s, err := newSession(ctx, c.Member(0), cfg)
			must(t, err)
			return s
		}
		right := as("alice:right")
		for name, use := range all {
			p := "/" + name
			_, err := right.Do(ctx, zk.OpCreate(p, []byte(`"x"`), zk.Persistent).WithACL(zk.CreatorACL()...))
			must(t, err)
			for _, v := range []struct {
				who string
				s   *zk.Session
			}{{"nobody", as()}, {"the wrong one", as("alice:wrong")}, {"the right one", right}} {
				some, cancel := context.WithTimeout(ctx, time.Minute)
				err := use(some, v.s, p)
				cancel()
				if v.s == right && err != nil || v.s != right && !errors.Is(err, zk.ErrNoAuth) {
					t.Errorf("%s as %s: %v, want success for the right one and ErrNoAuth for the others", name, v.who, err)
				}
			}
		}
	})
	api, err := os.ReadFile("../../../internal/test/house/testdata/api/recipes.txt")
	must(t, err)
	for _, f := range regexp.MustCompile(`(?m)^func (\w+).*zk\.SessionSource`).FindAllStringSubmatch(string(api), -1) {
		if all[f[1]] == nil {
			t.Errorf("%s takes a session, and nobody has looked whom it lets in", f[1])
		}
	}
}

// No recipe drops the ACL of a Tree, and the znodes above the tree stay open.
func TestRecipesCreateZnodesWithACLOfTree(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("app:secret")}}, ReapInterval: time.Hour}}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		tree := recipes.NewTree(source(ctx, c.Member(0)), "/shared/apps/closed").WithACL(zk.CreatorACL()...)
		s, err := tree.Session(ctx)
		must(t, err)
		for name, use := range uses() {
			must(t, tree.Put(ctx, "/"+name, []byte(`"x"`)))
			if err := use(ctx, s, "/"+name); err != nil {
				t.Errorf("%s: got %v, want no error", name, err)
			}
		}
		stranger, err := c.Member(0).NewSession(ctx, zk.SessionConfig{})
		must(t, err)
		for _, path := range below(t, ctx, c.Member(0), "/") {
			_, found, err := stranger.Exists(ctx, path)
			if inside := strings.HasPrefix(path, "/shared/apps/closed"); found == inside {
				t.Errorf("a stranger finds %s: %t, %v, want %t", path, found, err, !inside)
			}
		}
	})
}

// ALL-12.
func TestStrangerLearnsNothingOfClosedTree(t *testing.T) {
	rows := map[string]func(*parties){"a job's life": passJobThroughAllStates}
	for name, use := range uses() {
		rows[name+" once"] = func(x *parties) {
			must(x.T, recipes.NewTree(x.a, "/").Put(x.ctx, "/it", []byte(`"x"`)))
			must(x.T, use(x.ctx, sessionOf(x.T, x.a), "/it"))
		}
	}
	for name, row := range contracts() {
		if row := row.withDefaults(); row.wait != nil {
			rows[name] = row.handOver
		}
	}
	cfg := zktest.Config{Base: zk.Config{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("app:secret")}}}}
	for name, use := range rows {
		t.Run(name, func(t *testing.T) {
			if name != "Queue" && name != "Barrier" {
				testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
			}
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				m := c.Member(0)
				stranger, err := m.NewSession(ctx, zk.SessionConfig{})
				must(t, err)
				learns := func(how, path string) {
					if strings.HasPrefix(path, "/closed/") {
						t.Errorf("a stranger's %s shows %s, want nothing of the tree", how, path)
					}
				}
				must(t, stranger.WatchFunc(ctx, "/", zk.WatchSubtree|zk.WatchAccess, func(ev zk.Event) { learns("watch", ev.Path) }))
				eachChange(t, ctx, stranger, func(c zk.Change) { learns("feed", c.Path) })
				eachChange(t, ctx, sessionOf(t, m), func(c zk.Change) { // the owner tells the stranger every name
					if !strings.HasPrefix(c.Path, "/closed/") || c.Type != zk.EventCreated && c.Type != zk.EventACL {
						return
					}
					for _, op := range []zk.Op{
						zk.OpSet(c.Path, nil, zk.AnyVersion), zk.OpSetACL(c.Path, zk.OpenACL(), zk.AnyVersion),
						zk.OpCreate(c.Path+"/x", nil, zk.Persistent), zk.OpDelete(c.Path, zk.AnyVersion),
					} {
						if _, err := stranger.Do(ctx, op); err == nil {
							t.Errorf("a stranger can %v, want a refusal", op)
						}
					}
				})
				other, err := newSession(ctx, m, zk.SessionConfig{Auth: cfg.Base.Auth})
				must(t, err)
				closed := func(s zk.SessionSource) *recipes.Tree {
					return recipes.NewTree(s, "/closed").WithACL(zk.CreatorACL()...)
				}
				use(&parties{T: t, ctx: ctx, c: c, a: closed(source(ctx, m)), b: closed(other)})
				time.Sleep(3 * time.Second) // for the reaper and the feeds
			})
		})
	}
}

// eachChange follows the whole tree on a goroutine, until ctx is canceled.
func eachChange(t *testing.T, ctx context.Context, s *zk.Session, fn func(zk.Change)) {
	feed, err := s.Feed(ctx, "/", zk.FeedOptions{Children: true})
	must(t, err)
	go func() {
		for u := range feed.Updates() {
			for _, c := range u.Changes {
				fn(c)
			}
		}
	}()
}

// handOver lets b wait for a.
func (row contract) handOver(x *parties) {
	row.prepare(x)
	if row.block != nil {
		h := x.begin(row.block)
		time.AfterFunc(time.Second, h.stop)
		defer x.end(h)
	}
	must(x.T, x.within(time.Minute, row.wait(x.b)))
}

// passJobThroughAllStates delays a job, lets it fail, redrives it and finishes it.
func passJobThroughAllStates(x *parties) {
	q, dead := recipes.NewQueue[int](x.a, "/it"), recipes.NewQueue[int](x.a, "/dead")
	must(x.T, q.SetLimit(x.ctx, 5))
	must(x.T, failureOf(q.Enqueue(x.ctx, 1, recipes.EnqueueOptions{ID: "id", OrderKey: "key", Delay: time.Second, Keep: time.Hour})))
	wants(x.T, x.within(20*time.Second, func(ctx context.Context) error {
		retry := recipes.Retry[int]{Times: 2, After: time.Second, Failed: dead}
		return q.Work(ctx, 1, retry, func(context.Context, *recipes.Message[int]) error { return errKilled })
	}), context.DeadlineExceeded)
	must(x.T, failureOf(dead.Redrive(x.ctx, q)))
	must(x.T, x.within(time.Minute, func(ctx context.Context) error { return failureOf(q.Take(ctx)) }))
}

func TestTreeWithACLCreatesItsZnodeOnEachSession(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("app:secret")}}}}
	bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		closed := func(src zk.SessionSource) *recipes.Tree {
			return recipes.NewTree(src, "/apps/closed").WithACL(zk.CreatorACL()...)
		}
		stranger, err := c.Member(0).NewSession(ctx, zk.SessionConfig{})
		must(t, err)
		wants(t, closed(stranger).Put(ctx, "/key", nil), zk.ErrInvalidACL)
		if left := below(t, ctx, c.Member(0), "/"); len(left) > 0 {
			t.Errorf("a refused call has left %q, want none", left)
		}
		trees := []*recipes.Tree{closed(source(ctx, c.Member(0))), closed(source(ctx, c.Member(1)))}
		for range 2 {
			all(t, "put", 10, started(10, func(i int) error { return trees[i%2].Put(ctx, fmt.Sprint("/", i), nil) }))
			must(t, stranger.Sync(ctx))
			_, _, err := closed(stranger).Get(ctx, "/0")
			wants(t, err, zk.ErrNoAuth)
			if got := names(t, ctx, stranger, "/apps"); !slices.Equal(got, []string{"closed"}) {
				t.Errorf("a stranger lists %q, want only closed", got)
			}
			owner, err := c.Member(2).Session(ctx)
			must(t, err)
			must(t, owner.DeleteTree(ctx, "/apps"))
			expire(t, ctx, c, 0)
			expire(t, ctx, c, 1)
		}
	})
}
