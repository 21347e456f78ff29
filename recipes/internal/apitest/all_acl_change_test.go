// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// lockout has two parties. The operator's b closes all znodes to a, and opens them again.
type lockout struct {
	*parties
	operator *zk.Session
}

// setAll sets the ACL of every znode, and lets the recipes react.
func (x lockout) setAll(acl []zk.ACL) {
	x.Helper()
	eventually(x.T, "the ACLs cannot be set", func() bool { // a znode may go meanwhile
		var ops []zk.Op
		for _, path := range append(below(x.T, x.ctx, x.c.Member(0), "/"), "/") {
			ops = append(ops, zk.OpSetACL(path, acl, zk.AnyVersion))
		}
		return failureOf(x.operator.Txn(x.ctx, ops...)) == nil
	})
	time.Sleep(time.Second)
}

// setEach is setAll as zkctl does it: from the top down, with a write for each znode.
func (x lockout) setEach(acl []zk.ACL) {
	x.Helper()
	for _, path := range slices.Sorted(slices.Values(below(x.T, x.ctx, x.c.Member(0), "/"))) {
		if _, err := x.operator.SetACL(x.ctx, path, acl, zk.AnyVersion); !errors.Is(err, zk.ErrNoNode) {
			must(x.T, err)
		}
		time.Sleep(time.Second)
	}
}

// survives checks that a lockout does not end a call, which waits for the change after it.
func (x lockout) survives(call, change task) {
	x.Helper()
	holdClients(x.c) // after a move it may have to read, and is refused
	done := x.start(call)
	time.Sleep(time.Second)
	x.setEach(zk.CreatorACL())
	x.setEach(zk.OpenACL())
	must(x.T, change(x.ctx))
	must(x.T, <-done)
}

// during calls fn while a is locked out, also of what b creates.
func (x lockout) during(fn func()) {
	x.Helper()
	time.Sleep(time.Second)
	x.setAll(zk.CreatorACL())
	x.b = x.operator.WithACL(zk.CreatorACL()...)
	fn()
	time.Sleep(time.Second)
	x.b = x.operator
	x.setAll(zk.OpenACL())
}

func (x lockout) start(call task) <-chan error {
	return started(1, func(int) error { return x.within(2*time.Minute, call) })
}

// endsWell fails unless a call succeeds or is refused.
func (x lockout) endsWell(done <-chan error) {
	x.Helper()
	if err := <-done; err != nil && !errors.Is(err, zk.ErrNoAuth) {
		x.Errorf("got %v, want success or ErrNoAuth", err)
	}
}

// ALL-10 and ALL-11.
func TestRecipesNoticeRefusalAndItsEnd(t *testing.T) {
	rows := lockedOutFollowers()
	for name, row := range contracts() {
		row = row.withDefaults()
		if row.wait != nil {
			rows[name+" waits"] = row.checkLockedOutWaiter
		}
		if row.hold != nil && name != "Barrier with Set and Lift" { // a Lift that fails has done nothing
			rows[name+" holds"] = row.checkLockedOutHolder
		}
	}
	for name, check := range rows {
		for _, on := range []string{"member", "client"} {
			t.Run(name+"/"+on, func(t *testing.T) {
				if !slices.Contains([]string{"Lock waits", "Live", "Cache", "Registry.Watch"}, name) {
					testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
				}
				bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					ctx, cancel := context.WithCancel(ctx)
					defer cancel()
					operator, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("ops:secret")}}})
					must(t, err)
					x := &parties{T: t, ctx: ctx, c: c, a: c.Member(0), b: operator}
					if on == "client" {
						x.a, err = c.Client(ctx, "client")
						must(t, err)
					}
					check(lockout{x, operator})
				})
			})
		}
	}
}

// The waiter's turn comes while it is locked out.
func (row contract) checkLockedOutWaiter(x lockout) {
	row.prepare(x.parties)
	unblock := func() {}
	if row.block != nil {
		h := x.begin(func(ctx context.Context, _ zk.SessionSource, fn task) error { return row.block(ctx, x.operator, fn) })
		unblock = func() { x.end(h) }
	}
	done := x.start(row.wait(x.a))
	x.during(unblock)
	if err := <-done; err != nil {
		wants(x.T, err, zk.ErrNoAuth)
		must(x.T, x.within(time.Minute, row.wait(x.b)))
	}
}

// The holder gives back what it has while it is locked out.
func (row contract) checkLockedOutHolder(x lockout) {
	row.prepare(x.parties)
	h := x.begin(row.hold)
	x.during(func() { x.end(h) })
	must(x.T, x.within(time.Minute, row.wait(x.b)))
}

// reaches waits for a value of seq that is wanted.
func reaches[T any](seq iter.Seq2[T, error], wanted func(T) bool) error {
	for v, err := range seq {
		if err != nil || wanted(v) {
			return err
		}
	}
	return errors.New("the iterator has ended without an error")
}

// resumes checks that seq yields one refusal for a lockout, and a value after it.
func resumes[T any](x lockout, seq iter.Seq2[T, error], meanwhile func()) {
	x.Helper()
	done := started(1, func(int) error {
		refused := false
		for _, err := range seq {
			if refused {
				return err
			}
			refused = errors.Is(err, zk.ErrNoAuth)
		}
		return errors.New("the iterator has ended")
	})
	x.during(meanwhile)
	must(x.T, <-done)
}

func filled[T any](list []T) bool { return len(list) > 0 }
func always[T any](T) bool        { return true }

// lockedOutFollowers has the rows that contracts cannot give: a change comes during the lockout.
func lockedOutFollowers() map[string]func(lockout) {
	type (
		ctx  = context.Context
		src  = zk.SessionSource
		call = func(ctx, src) error
	)
	const it = "/it"
	set := func(c ctx, s src) error { return recipes.NewValue[int](s, it).Set(c, 2) }
	join := func(c ctx, s src) error { return failureOf(recipes.NewGroup(s, it).Join(c, "id", nil)) }
	registry := func(s src) *recipes.Registry[int] { return recipes.NewRegistry[int](s, "/") }
	offer := func(c ctx, s src) error { return failureOf(registry(s).Offer(c, "it", "127.0.0.1:1", 0)) }
	curators := func(s src) *recipes.Queue[int] {
		return &recipes.Queue[int]{Session: s, Path: it, Layout: recipes.Curator}
	}
	rows := map[string]func(lockout){}
	for name, row := range map[string]struct{ change, await call }{
		"Value.Watch": {set, func(c ctx, s src) error {
			return reaches(recipes.NewValue[int](s, it).Watch(c), func(v int) bool { return v == 2 })
		}},
		"Counter.Watch": {
			func(c ctx, s src) error { return recipes.NewCounter(s, it+"/n").Set(c, 2) },
			func(c ctx, s src) error {
				return reaches(recipes.NewCounter(s, it+"/n").Watch(c), func(v int64) bool { return v == 2 })
			},
		},
		"Tree.Watch": {set, func(c ctx, s src) error {
			return reaches(recipes.NewTree(s, "/").Watch(c, it), func(z zk.Znode) bool { return z.Data == "2" })
		}},
		"Follow": {set, func(c ctx, s src) error {
			return reaches(recipes.Follow(c, s, it, zk.FeedOptions{Snapshot: true}), func(u zk.Update) bool {
				return len(u.Changes) > 0 && u.Changes[0].Data == "2"
			})
		}},
		"Group.Watch":      {join, func(c ctx, s src) error { return reaches(recipes.NewGroup(s, it).Watch(c), filled) }},
		"Group.Changes":    {join, func(c ctx, s src) error { return reaches(recipes.NewGroup(s, it).Changes(c), always) }},
		"Registry.Watch":   {offer, func(c ctx, s src) error { return reaches(registry(s).Watch(c, "it"), filled) }},
		"Registry.Changes": {offer, func(c ctx, s src) error { return reaches(registry(s).Changes(c, "it"), always) }},
		"Election.Observe": {
			func(c ctx, s src) error { return failureOf(recipes.NewElection(s, it).Campaign(c, nil)) },
			func(c ctx, s src) error {
				return reaches(recipes.NewElection(s, it).Observe(c), func(l recipes.Leader) bool { return l.Token != 0 })
			},
		},
		"TwoPhase.Proposals": {
			func(c ctx, s src) error { return failureOf(recipes.NewTwoPhase(s, it).Propose(c, "p", nil, "site")) },
			func(c ctx, s src) error { return reaches(recipes.NewTwoPhase(s, it).Proposals(c, "site"), always) },
		},
		"Latch.Wait": {
			func(c ctx, s src) error { return failureOf(recipes.NewLatch(s, it+"/n", 1).CountDown(c)) },
			func(c ctx, s src) error { return recipes.NewLatch(s, it+"/n", 1).Wait(c) },
		},
		"Queue.Messages": {
			func(c ctx, s src) error { return recipes.NewQueue[int](s, it).Put(c, 1) },
			func(c ctx, s src) error { return reaches(recipes.NewQueue[int](s, it).Messages(c), always) },
		},
		"Queue of Curator": {
			func(c ctx, s src) error { return curators(s).Put(c, 1) },
			func(c ctx, s src) error { return failureOf(curators(s).Take(c)) },
		},
		"ShardedQueue.Receive": {
			func(c ctx, s src) error { return recipes.NewShardedQueue[int](s, it).Put(c, 1) },
			func(c ctx, s src) error { return failureOf(recipes.NewShardedQueue[int](s, it).Receive(c)) },
		},
	} {
		check := func(x lockout) {
			await := func(c ctx) error { return row.await(c, x.a) }
			done := x.start(await)
			x.during(func() {
				must(x.T, row.change(x.ctx, x.b))
				wants(x.T, x.within(time.Minute, await), zk.ErrNoAuth)
			})
			x.endsWell(done)
		}
		rows[name+" without a znode"] = check
		rows[name] = func(x lockout) {
			must(x.T, failureOf(x.operator.Create(x.ctx, it, []byte("1"), zk.Persistent)))
			check(x)
		}
		if slices.Contains([]string{"Latch.Wait", "Queue.Messages", "Queue of Curator", "ShardedQueue.Receive"}, name) {
			rows[name+" survives"] = func(x lockout) {
				must(x.T, set(x.ctx, x.b))
				x.survives(func(c ctx) error { return row.await(c, x.a) }, func(c ctx) error { return row.change(c, x.b) })
			}
		}
	}
	rows["Put into a full queue survives"] = func(x lockout) {
		q := &recipes.Queue[int]{Session: x.a, Path: it, MaxItems: 1}
		put := func(c ctx) error { return q.Put(c, 1) }
		must(x.T, put(x.ctx))
		x.survives(put, func(c ctx) error { return failureOf(recipes.NewQueue[int](x.b, it).Take(c)) })
	}
	rows["Observe sees a leader that is opened after its directory"] = func(x lockout) {
		holdClients(x.c)
		must(x.T, failureOf(x.operator.Create(x.ctx, it, nil, zk.Persistent)))
		leadership, err := recipes.NewElection(x.operator.WithACL(zk.CreatorACL()...), it).Campaign(x.ctx, nil)
		must(x.T, err)
		defer leadership.Close()
		seen := x.start(func(c ctx) error {
			return reaches(recipes.NewElection(x.a, it).Observe(c), func(l recipes.Leader) bool { return l.Token != 0 })
		})
		x.setEach(zk.OpenACL())
		must(x.T, <-seen)
	}
	for then, next := range map[string]string{"is opened": "first", "resigns": "second"} {
		rows["Observe notices that a hidden leader "+then] = func(x lockout) {
			holdClients(x.c)
			must(x.T, failureOf(x.operator.Create(x.ctx, it, nil, zk.Persistent)))
			hidden := lead(x.T, x.ctx, recipes.NewElection(x.operator.WithACL(zk.CreatorACL()...), it), "first")
			defer hidden.Close()
			x.start(func(c ctx) error {
				return failureOf(recipes.NewElection(x.operator, it).Campaign(c, []byte("second")))
			})
			e := recipes.NewElection(x.a, it)
			var got recipes.Leader
			seen := x.start(func(c ctx) error {
				return reaches(e.Observe(c), func(l recipes.Leader) bool { got = l; return l.Token != 0 })
			})
			time.Sleep(time.Second)
			wants(x.T, failureOf(e.Leader(x.ctx)), recipes.ErrNoLeader)
			if next == "first" {
				x.setEach(zk.OpenACL())
			} else {
				must(x.T, hidden.Resign(x.ctx))
			}
			must(x.T, <-seen)
			if string(got.Value) != next {
				x.Errorf("got the leader %q, want %q", got.Value, next)
			}
		}
	}
	rows["TwoPhase.Proposals survives"] = func(x lockout) {
		propose := func(c ctx, id string) error {
			return failureOf(recipes.NewTwoPhase(x.b, it).Propose(c, id, nil, "site"))
		}
		must(x.T, propose(x.ctx, "a"))
		got := ""
		x.survives(func(c ctx) error {
			return reaches(recipes.NewTwoPhase(x.a, it).Proposals(c, "site"), func(p *recipes.Proposal) bool {
				got += p.ID()
				return p.ID() == "b"
			})
		}, func(c ctx) error { return propose(c, "b") })
		if got != "ab" {
			x.Errorf("got the proposals %q, want a and b, each once", got)
		}
	}

	type replica interface {
		Err() error
		Stale() bool
	}
	for name, open := range map[string]func(x lockout) (replica, func() bool){
		"Live": func(x lockout) (replica, func() bool) {
			l, err := recipes.NewValue[int](x.a, it).Live(x.ctx)
			must(x.T, err)
			return l, func() bool { return l.Get() == 1 }
		},
		"Cache": func(x lockout) (replica, func() bool) {
			k := recipes.NewCache(x.a, it)
			x.Cleanup(k.Close)
			must(x.T, k.Start(x.ctx))
			return k, func() bool { z, _ := k.Get(it); return z.Data == "1" }
		},
	} {
		rows[name] = func(x lockout) {
			must(x.T, recipes.NewValue[int](x.b, it).Set(x.ctx, 1))
			r, old := open(x)
			shows := func(refusal error, isOld bool) {
				eventually(x.T, "it has the wrong Err, Stale or value", func() bool {
					return errors.Is(r.Err(), refusal) && r.Stale() == (refusal != nil) && old() == isOld
				})
			}
			x.during(func() { shows(zk.ErrNoAuth, true) })
			shows(nil, true)
			x.during(func() {
				must(x.T, set(x.ctx, x.b))
				must(x.T, x.c.Expire(x.ctx, sessionOf(x.T, x.a)))
				time.Sleep(time.Second)
				shows(zk.ErrNoAuth, true)
			})
			shows(nil, false)
		}
	}
	rows["Cache that is opened from the top"] = func(x lockout) {
		holdClients(x.c) // after a move it may have to read everything anew
		tree, k := recipes.NewTree(x.b, "/"), recipes.NewCache(x.a, it)
		defer k.Close()
		must(x.T, errors.Join(tree.Put(x.ctx, "/it/a/b", nil), tree.Put(x.ctx, "/it/gone/c", nil), k.Start(x.ctx)))
		x.setAll(zk.CreatorACL())
		must(x.T, x.operator.DeleteTree(x.ctx, "/it/gone"))
		paths := []string{it, "/it/a", "/it/a/b"}
		for _, path := range paths {
			must(x.T, failureOf(x.operator.SetACL(x.ctx, path, zk.OpenACL(), zk.AnyVersion)))
			time.Sleep(time.Second)
			if got := slices.Sorted(maps.Keys(content(k))); !slices.Equal(got, paths) {
				x.Errorf("after opening %s it has %q, want %q", path, got, paths)
			}
		}
	}
	rows["Cache reads only what is opened"] = func(x lockout) {
		holdClients(x.c) // after a move it may have to read everything anew
		tree, k := recipes.NewTree(x.b, "/"), recipes.NewCache(x.a, it)
		k.Depth = 3
		defer k.Close()
		must(x.T, errors.Join(tree.Put(x.ctx, "/it/a/b/deep", nil), tree.Put(x.ctx, "/it/a/gone", nil), k.Start(x.ctx)))
		var resets atomic.Int32
		go func() {
			for c := range k.Changes(x.ctx) {
				if c.Kind == recipes.Reset {
					resets.Add(1)
				}
			}
		}()
		x.setAll(zk.CreatorACL())
		must(x.T, errors.Join(x.operator.DeleteTree(x.ctx, "/it/a/gone"), tree.Put(x.ctx, "/it/a/b", []byte("2")),
			tree.Put(x.ctx, "/it/a/open/deep", nil), tree.WithACL(zk.CreatorACL()...).Put(x.ctx, "/it/new/c", nil)))
		time.Sleep(time.Second) // an event that comes during a read is read twice
		x.setEach(zk.OpenACL())
		fresh := &recipes.Cache{Session: x.b, Root: it, Depth: k.Depth}
		defer fresh.Close()
		must(x.T, fresh.Start(x.ctx))
		same := func(a, b zk.Znode) bool { a.Stat.Aversion = b.Stat.Aversion; return a == b } // CACHE-S1
		if got, want := maps.Collect(k.All()), maps.Collect(fresh.All()); !maps.EqualFunc(got, want, same) {
			x.Errorf("it has %v, want %v", got, want)
		}
		if n := resets.Load(); n != 1 {
			x.Errorf("it has read everything %d times, want once, for the root", n)
		}
	}
	rows["Provider keeps its instances"] = func(x lockout) {
		holdClients(x.c) // after a move it may have to read, and is refused
		must(x.T, offer(x.ctx, x.b))
		p := registry(x.a).Provider("it", nil)
		defer p.Close()
		p.Threshold = 1
		must(x.T, failureOf(p.Pick(x.ctx)))
		x.during(func() {
			in, err := p.Pick(x.ctx)
			must(x.T, err)
			p.NoteError(in)
			wants(x.T, failureOf(p.Pick(x.ctx)), zk.ErrNoAuth)
			must(x.T, reaches(p.Picks(x.ctx), always))
		})
		if _, err := p.Pick(x.ctx); !errors.Is(err, recipes.ErrNoInstance) || errors.Is(err, zk.ErrNoAuth) {
			x.Errorf("got %v, want only ErrNoInstance", err)
		}
	}
	rows["Provider"] = func(x lockout) {
		p := registry(x.a).Provider("it", nil)
		defer p.Close()
		wants(x.T, failureOf(p.Pick(x.ctx)), recipes.ErrNoInstance)
		x.during(func() {
			must(x.T, offer(x.ctx, x.b))
			time.Sleep(time.Second)
			wants(x.T, failureOf(p.Pick(x.ctx)), zk.ErrNoAuth)
		})
		must(x.T, failureOf(p.Pick(x.ctx)))
	}
	rows["Group.Watch with a closed member"] = func(x lockout) {
		must(x.T, join(x.ctx, x.b))
		must(x.T, failureOf(recipes.NewGroup(x.operator.WithACL(zk.CreatorACL()...), it).Join(x.ctx, "closed", nil)))
		lists := follow(x.T, recipes.NewGroup(x.a, it).Watch(x.ctx))
		for _, want := range []int{1, 2} {
			if got := lists.next(); len(got) != want {
				x.Errorf("got %v, want %d members", got, want)
			}
			x.setAll(zk.OpenACL())
		}
	}
	rows["Held.Revoked"] = func(x lockout) {
		h, err := recipes.NewLock(x.a, it).Acquire(x.ctx)
		must(x.T, err)
		revoked := h.Revoked()
		x.during(func() { must(x.T, recipes.Revoke(x.ctx, x.b, recipes.Contender{Path: h.Path(), Token: h.Token()})) })
		soon(x.T, "the holder is not asked to release", revoked)
	}
	rows["TimedLease that is taken over"] = func(x lockout) {
		h, err := recipes.NewTimedLease(x.a, it, "name", time.Hour).Try(x.ctx)
		must(x.T, err)
		x.during(func() {
			must(x.T, failureOf(recipes.NewTimedLease(x.b, it, "name", time.Hour).Try(x.ctx)))
			soon(x.T, "the lease has two holders", h.Lost())
		})
	}
	for name, term := range map[string]time.Duration{"lost": time.Hour, "released": 10 * time.Second} {
		rows["TimedLease that is "+name+" and goes to kazoo"] = func(x lockout) {
			h, err := recipes.NewTimedLease(x.a, it, "first", term).Try(x.ctx)
			must(x.T, err)
			x.during(func() {
				if name == "released" {
					wants(x.T, h.Release(x.ctx), zk.ErrNoAuth)
					time.Sleep(2 * term)
				}
				record := `{"version":1,"holder":"kazoo","end":"2999-01-01T00:00:00"}`
				must(x.T, failureOf(x.operator.Set(x.ctx, h.Path(), []byte(record), zk.AnyVersion)))
			})
			time.Sleep(10 * time.Second)
			wants(x.T, failureOf(recipes.NewTimedLease(x.b, it, "third", term).Try(x.ctx)), recipes.ErrNotAcquired)
		}
	}
	rows["Watches that go on"] = func(x lockout) {
		holdClients(x.c) // after a move a value's watch may repeat the refusal
		must(x.T, set(x.ctx, x.b))
		resumes(x, sessionOf(x.T, x.a).WatchValue(x.ctx, it), func() {})
		resumes(x, recipes.NewValue[int](x.a, it).Watch(x.ctx), func() {})
		resumes(x, recipes.NewTree(x.a, "/").Watch(x.ctx, it), func() {})
		resumes(x, recipes.NewElection(x.a, it).Observe(x.ctx), func() {})
		resumes(x, registry(x.a).Watch(x.ctx, "it"), func() {})
		resumes(x, recipes.NewGroup(x.a, it).Watch(x.ctx), func() {})
		resumes(x, recipes.NewGroup(x.a, it).Changes(x.ctx), func() { must(x.T, join(x.ctx, x.b)) })
	}
	rows["Barrier that is set again"] = func(x lockout) {
		b := recipes.NewBarrier(x.a, it)
		h := x.begin(func(c ctx, _ src, fn task) error { return b.Do(c, fn) })
		x.during(func() {
			x.end(h)
			time.Sleep(time.Minute) // the attempts to lift it grow rare
		})
		must(x.T, b.Set(x.ctx))
		wants(x.T, x.within(time.Minute, b.Wait), context.DeadlineExceeded)
	}
	for _, name := range []string{"Partitioner", "Election", "Lock", "TimedLease of an hour"} {
		rows[name+" is not interrupted"] = func(x lockout) {
			h := x.begin(contracts()[name].hold)
			x.during(synctest.Wait)
			if !wait.Sleep(h.first, time.Minute) {
				x.Errorf("the function was canceled by %v, want it to go on", context.Cause(h.first))
			}
			x.end(h)
		}
	}
	return rows
}
