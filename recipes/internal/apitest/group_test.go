// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func ids(list []recipes.Member) (all []string) {
	for _, m := range list {
		all = append(all, m.ID)
	}
	return all
}

func join(t *testing.T, ctx context.Context, g *recipes.Group, id, data string) *recipes.Presence {
	t.Helper()
	var payload []byte
	if data != "" {
		payload = []byte(data)
	}
	p, err := g.Join(ctx, id, payload)
	must(t, err)
	return p
}

// Every layout can be read by all, and is written as its library writes it.
func TestGroupReadsAllLayouts(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := session(t, ctx, m)
		group := func(layout recipes.Layout) *recipes.Group {
			return &recipes.Group{Session: source(ctx, m), Path: "/g", Layout: layout}
		}
		list, err := recipes.NewGroup(source(ctx, m), "/g").Members(ctx)
		if err != nil || len(list) != 0 {
			t.Fatalf("got %+v, %v, want no member", list, err)
		}
		watching, stop := context.WithCancel(ctx)
		w := follow(t, group(recipes.Curator).Watch(watching))
		if list := w.next(); len(list) != 0 {
			t.Fatalf("got %+v, want no member", list)
		}
		b := join(t, ctx, recipes.NewGroup(source(ctx, m), "/g"), "b", "data")
		if list := w.next(); len(list) != 1 || list[0].ID != "b" || string(list[0].Data) != "data" || list[0].Token == 0 { // GRP-S1
			t.Fatalf("got %+v, want only b, with its data and a token", list)
		}
		k := join(t, ctx, group(recipes.Kazoo), "k", "")
		a := join(t, ctx, group(recipes.Shallow), "a-1", "")
		hexed := func(p *recipes.Presence, rest string) {
			t.Helper()
			if name := strings.TrimPrefix(p.ActualPath(), "/g/"); len(name) != 32+len(rest) || name[32:] != rest {
				t.Errorf("the name is %q, want 32 characters and then %q", name, rest)
			}
		}
		hexed(k, "__party__")
		hexed(a, "-a-1")
		for _, p := range []*recipes.Presence{k, a} {
			if data, _, err := s.Get(ctx, p.ActualPath()); err != nil || string(data) != map[*recipes.Presence]string{k: "k", a: "a-1"}[p] { // kazoo's
				t.Errorf("got %q, %v, want the member's id", data, err)
			}
		}
		_, err = s.Create(ctx, "/g/"+strings.Repeat("0", 32)+"__party__", nil, zk.Ephemeral) // kazoo's without an identifier
		must(t, err)
		_, err = s.Create(ctx, "/g/settings", []byte("x"), zk.Persistent) // a foreign one
		must(t, err)
		_, err = s.Create(ctx, "/g/settings/more", nil, zk.Persistent)
		must(t, err)
		want := []string{strings.Repeat("0", 32), "a-1", "b", "k"}
		for _, layout := range []recipes.Layout{recipes.Curator, recipes.Kazoo, recipes.Shallow} {
			list, err := group(layout).Members(ctx)
			must(t, err)
			now := want
			if layout != recipes.Curator {
				now = []string{want[0], "a-1", "k"}
			}
			if !slices.Equal(ids(list), now) {
				t.Errorf("%v: %q, want %q", layout, ids(list), now)
			}
		}
		synctest.Wait()
		for len(w.got) > 1 {
			<-w.got
		}
		if list := w.next(); !slices.Equal(ids(list), want) { // conflated
			t.Errorf("got %q, want %q", ids(list), want)
		}
		must(t, b.Set(ctx, []byte("other")))
		if list := w.next(); string(list[2].Data) != "other" {
			t.Errorf(`got %+v, want "other" as the third member's data`, list)
		}
		_, err = s.Set(ctx, "/g", []byte("the directory's own"), zk.AnyVersion)
		must(t, err)
		_, err = s.Set(ctx, "/g/settings/more", nil, zk.AnyVersion)
		must(t, err)
		w.quiet()
		for _, p := range []*recipes.Presence{a, b, k} {
			must(t, p.Stop(ctx))
		}
		stop()
		w.end(context.Canceled)
		must(t, s.DeleteTree(ctx, "/g"))
		must(t, s.Close())
		residue(t, ctx, c, "/")
	})
}

// Members returns a snapshot: if one transaction replaces a member by another,
// exactly one is listed (GRP-S1).
func TestGroupListingIsConsistent(t *testing.T) {
	ctx := t.Context()
	m, err := zk.Open(ctx, zk.Config{})
	must(t, err)
	defer m.Close()
	s := session(t, ctx, m)
	g := recipes.NewGroup(s, "/g")
	_, err = s.Create(ctx, "/g/0", nil, zk.Ephemeral|zk.Parents)
	must(t, err)
	rounds := size(20000, 2000)
	done := make(chan error, 1)
	go func() {
		for i := range rounds {
			if _, err := s.Txn(ctx, zk.OpCreate(fmt.Sprint("/g/", (i+1)%2), nil, zk.Ephemeral), zk.OpDelete(fmt.Sprint("/g/", i%2), zk.AnyVersion)); err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()
	for {
		list, err := g.Members(ctx)
		must(t, err)
		if len(list) != 1 {
			t.Fatalf("members %+v, want one", list)
		}
		select {
		case err := <-done:
			must(t, err)
			return
		default:
			runtime.Gosched() // on a busy machine the writer may have no other core
		}
	}
}

// Settled waits until no member joins or leaves. Changes of their data do not
// count.
func TestGroupSettled(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		g := recipes.NewGroup(source(ctx, c.Member(0)), "/g")
		_, err := source(ctx, c.Member(0)).Session(ctx)
		must(t, err)
		type result struct {
			list []recipes.Member
			err  error
		}
		settled := make(chan result, 1)
		began := time.Now()
		go func() {
			list, err := g.Settled(ctx, 10*time.Second)
			settled <- result{list, err}
		}()
		var all []*recipes.Presence
		for i := range 5 {
			time.Sleep(9 * time.Second)
			all = append(all, join(t, ctx, g, fmt.Sprint(i), ""))
		}
		time.Sleep(9 * time.Second)
		must(t, all[0].Set(ctx, []byte("busy")))
		r := soon(t, "never settled", settled)
		must(t, r.err)
		if took := time.Since(began); len(r.list) != 5 || took < 55*time.Second || took > 56*time.Second {
			t.Errorf("%q after %v, want 5 members after 55s to 56s", ids(r.list), took)
		}
		some, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, err = g.Settled(some, 10*time.Second)
		cancel()
		wants(t, err, context.DeadlineExceeded)
		for _, p := range all {
			must(t, p.Stop(ctx))
		}
		residue(t, ctx, c, "/")
	})
}

// A watch on a *zk.Member continues after its session's expiry; one on a
// *zk.Session ends. A joiner that holds an id is waited for.
func TestGroupWatchResumesAfterExpiry(t *testing.T) {
	onScene(t, short, func(t *testing.T, ctx context.Context, sc *scene) {
		m := sc.c.Member(sc.at[0])
		own := session(t, ctx, m)
		other := recipes.NewGroup(sc.s[1], "/app/here")
		watching, stop := context.WithCancel(ctx)
		long, short := follow(t, recipes.NewGroup(source(ctx, m), "/app/here").Watch(watching)), follow(t, recipes.NewGroup(own, "/app/here").Watch(ctx))
		long.next()
		short.next()
		p := join(t, ctx, other, "p", "")
		if list := long.next(); len(list) != 1 {
			t.Errorf("got %q, want one member", ids(list))
		}
		shared, err := source(ctx, m).Session(ctx)
		must(t, err)
		must(t, sc.c.Expire(ctx, own))
		short.end(zk.ErrSessionExpired)
		must(t, sc.c.Expire(ctx, shared))
		must(t, p.Stop(ctx))
		if list := long.next(); len(list) != 0 {
			t.Errorf("got %q, want no member", ids(list))
		}
		stop()
		long.end(context.Canceled)

		p = join(t, ctx, other, "p", "theirs")
		must(t, sc.c.Quiesce(ctx))
		some, cancel := context.WithTimeout(ctx, time.Second)
		_, err = recipes.NewGroup(source(ctx, m), "/app/here").Join(some, "p", nil)
		cancel()
		wants(t, err, context.DeadlineExceeded)
		if list, err := other.Members(ctx); err != nil || len(list) != 1 || string(list[0].Data) != "theirs" { // not self before it is there
			t.Errorf(`got %+v, %v, want one member with the data "theirs"`, list, err)
		}
		must(t, p.Stop(ctx))
		sc.nobody(t, ctx, "one who gave up")
		residue(t, ctx, sc.c, "/app")
	})
}

// A watcher is woken once for each change, however many there are; a thousand
// members cost it one watch.
func TestGroupWatchCostWithManyMembers(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		g := recipes.NewGroup(s, "/g")
		n := size(1000, 200)
		watching, stop := context.WithCancel(ctx)
		w := follow(t, g.Watch(watching))
		w.next()
		if watches := c.Member(0).Stats().Watches; watches != 1 {
			t.Errorf("%d watches, want 1", watches)
		}
		var ops []zk.Op
		ops = append(ops, zk.OpCreate("/g", nil, zk.Container))
		for i := range n {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/g/%04d", i), nil, zk.Ephemeral))
		}
		_, err := s.Txn(ctx, ops...)
		must(t, err)
		if list := w.next(); len(list) != n {
			t.Errorf("%d members, want %d", len(list), n)
		}
		w.quiet()
		stop()
		w.end(context.Canceled)
		must(t, s.Close())
		residue(t, ctx, c, "/")
	})
}

func TestGroupChanges(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		follow(t, recipes.NewGroup(s, "g").Changes(ctx)).end(zk.ErrBadArguments)
		g := recipes.NewGroup(s, "/g")
		a := join(t, ctx, g, "a", "1")
		following, stop := context.WithCancel(ctx)
		f := follow(t, g.Changes(following))
		next := func(want string) {
			t.Helper()
			c := f.next()
			if got := fmt.Sprintf("%v %s%s>%s%s", c.Kind, c.Old.ID, c.Old.Data, c.New.ID, c.New.Data); got != want {
				t.Fatalf("%s, want %s", got, want)
			}
		}
		next("added >a1")
		_, err := s.Txn(ctx, zk.OpCreate("/g/settings", nil, zk.Persistent), zk.OpSet("/g", []byte("x"), zk.AnyVersion))
		must(t, err)
		must(t, a.Set(ctx, []byte("2")))
		next("updated a1>a2")
		must(t, a.Stop(ctx))
		next("removed a2>")
		f.quiet()
		stop()
		f.end(context.Canceled)
	})
}

// The quiet time of an earlier call does not count if a member has come since.
func TestSettledNoticesAJoinBetweenTwoCalls(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		g := recipes.NewGroup(source(ctx, c.Member(0)), "/g")
		for _, id := range []string{"a", "b"} {
			p, err := g.Join(ctx, id, nil)
			must(t, err)
			defer p.Close()
			some, cancel := context.WithTimeout(ctx, 4*time.Second)
			defer cancel()
			_, err = g.Settled(some, 5*time.Second)
			wants(t, err, context.DeadlineExceeded)
		}
	})
}

func TestSettledCountsFromAChangeThatAnEarlierCallSaw(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		g := recipes.NewGroup(source(ctx, c.Member(0)), "/g")
		join := func(id string) zk.Op { return zk.OpCreate("/g/"+id, nil, zk.Ephemeral|zk.Parents) }
		for i, change := range []zk.Op{join("a"), join("b"), zk.OpDelete("/g/a", zk.AnyVersion)} {
			began := time.Now()
			time.AfterFunc(10*time.Second, func() {
				if _, err := s.Do(ctx, change); err != nil {
					t.Error(err)
				}
			})
			some, cancel := context.WithTimeout(ctx, 40*time.Second)
			defer cancel()
			_, err := g.Settled(some, 50*time.Second)
			wants(t, err, context.DeadlineExceeded)
			_, err = g.Settled(ctx, 50*time.Second)
			if took := time.Since(began); err != nil || took < time.Minute || took > 70*time.Second {
				t.Errorf("change %d: got %v after %v, want the members after a minute", i, err, took)
			}
		}
	})
}

func TestGroupCostsDoNotGrowWithMembers(t *testing.T) {
	measure := func(n int) (bytes uint64) {
		quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := session(t, ctx, c.Member(0))
			var joins []zk.Op
			for i := range n + 50 {
				joins = append(joins, zk.OpCreate(fmt.Sprint("/g/", i), nil, zk.Ephemeral|zk.Parents))
			}
			for some := range slices.Chunk(joins[:n], 200) {
				_, err := s.Txn(ctx, some...)
				must(t, err)
			}
			following, stop := context.WithCancel(ctx)
			defer stop()
			g := recipes.NewGroup(s, "/g")
			go g.Settled(following, time.Minute)
			f := follow(t, g.Changes(following))
			for range n {
				f.next()
			}
			synctest.Wait()
			bytes = allocatedBy(func() {
				for _, join := range joins[n:] {
					_, err := s.Do(ctx, join)
					must(t, err)
					f.next()
					synctest.Wait()
				}
			})
		})
		return bytes / 50
	}
	if few, many := measure(100), measure(2000); many > 3*few {
		t.Errorf("a change takes %d bytes among 100 members, and %d among 2,000, want at most three times as many", few, many)
	}
}
