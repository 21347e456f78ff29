// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Each transaction arrives once, also if it happens between two sessions, and
// after the member has dropped the changes that followed the last one (FOLLOW-S1).
func TestFollowOutlivesSessions(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{FeedBytes: 64 << 10}}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		client, err := c.Client(ctx, "far")
		must(t, err)
		for i, src := range []zk.SessionSource{source(ctx, c.Member(0)), client} {
			dir := fmt.Sprint("/d", i)
			following, stop := context.WithCancel(ctx)
			f := follow(t, recipes.Follow(following, src, dir, zk.FeedOptions{}))
			time.Sleep(time.Second)
			for round := range 3 {
				for range 20 { // elsewhere
					must(t, recipes.NewValue[[]byte](s, "/other").Set(ctx, make([]byte, 10_000)))
					time.Sleep(time.Millisecond)
				}
				time.Sleep(10 * time.Second)
				f.quiet()
				shared, err := src.Session(ctx)
				must(t, err)
				must(t, c.Expire(ctx, shared))
				if u := f.next(); !u.Stale || len(u.Changes) > 0 {
					t.Fatalf("between sessions: %+v, want a stale update without changes", u)
				}
				z, err := s.Create(ctx, fmt.Sprint(dir, "/", round), nil, zk.Parents)
				must(t, err)
				u := f.next()
				if len(u.Changes) == 0 && !u.Stale {
					u = f.next()
				}
				if u.Zxid != z.Stat.Czxid || u.Stale || u.Changes[len(u.Changes)-1].Path != z.Path {
					t.Fatalf("round %d: %+v, want a fresh update at %v that ends with %s", round, u, z.Stat.Czxid, z.Path)
				}
			}
			stop()
			f.end(context.Canceled)
		}
	})
}

// A transaction that comes when there is no session is not lost, even before the
// first update.
func TestFollowKeepsItsStart(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		time.AfterFunc(time.Second, func() { expire(t, ctx, c, 0) })
		var made zk.Znode
		for u, err := range recipes.Follow(ctx, source(ctx, c.Member(0)), "/d", zk.FeedOptions{}) {
			must(t, err)
			if !u.Stale {
				if u.Zxid != made.Stat.Czxid || len(u.Changes) != 1 {
					t.Errorf("got %+v, want one change at %v", u, made.Stat.Czxid)
				}
				break
			}
			made, err = s.Create(ctx, "/d", nil, zk.Persistent)
			must(t, err)
		}
	})
}

func TestFollowEnds(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		follow(t, recipes.Follow(nil, s, "/d", zk.FeedOptions{})).end(zk.ErrBadArguments)
		follow(t, recipes.Follow(ctx, nil, "/d", zk.FeedOptions{})).end(zk.ErrBadArguments)
		follow(t, recipes.Follow(ctx, s, "/d", zk.FeedOptions{After: -1})).end(zk.ErrBadArguments)
		bound := follow(t, recipes.Follow(ctx, s, "/d", zk.FeedOptions{Snapshot: true}))
		free := follow(t, recipes.Follow(ctx, source(ctx, c.Member(0)), "/d", zk.FeedOptions{Progress: true}))
		if u := bound.next(); !u.Snapshot {
			t.Errorf("got %+v, want a snapshot", u)
		}
		free.next()
		must(t, c.Expire(ctx, s))
		bound.end(zk.ErrSessionExpired)
		must(t, crashMember(c, 0))
		free.end(zk.ErrClosed)
	})
}

// WT-51.
func TestFollowYieldsChildrenWhenDirectoryOpens(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		owner, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("a:b")}}})
		must(t, err)
		write := func(ops ...zk.Op) {
			_, err := owner.Txn(ctx, ops...)
			must(t, err)
		}
		open := func(path string) zk.Op { return zk.OpSetACL(path, zk.OpenACL(), zk.AnyVersion) }
		shut := func(path string) zk.Op { return zk.OpSetACL(path, zk.CreatorACL(), zk.AnyVersion) }
		for i, src := range []zk.SessionSource{c.Member(0), client(t, ctx, c)} {
			root := fmt.Sprint("/r", i)
			dir := root + "/shop"
			write(zk.OpCreate(dir+"/cart", nil, zk.Parents), zk.OpCreate(dir+"/till", nil, zk.Parents), shut(dir))
			following, stop := context.WithCancel(ctx)
			f := follow(t, recipes.Follow(following, src, root, zk.FeedOptions{Snapshot: true}))
			expect := func(paths ...string) zk.Zxid {
				t.Helper()
				u := f.next()
				var got []string
				for _, c := range u.Changes {
					got = append(got, c.Path)
				}
				if !slices.Equal(got, paths) {
					t.Fatalf("got %+v, want changes of %v", u, paths)
				}
				return u.Zxid
			}
			expect(root)
			write(open(root))
			expect(root)
			write(open(dir))
			expect(dir, dir+"/cart", dir+"/till")
			write(shut(dir))
			cursor := expect(dir)
			stop()
			f.end(context.Canceled)

			// A consumer that resumes misses no transaction, and sees no value early.
			write(open(dir))
			write(zk.OpSet(dir+"/till", []byte("1"), zk.AnyVersion))
			write(zk.OpSet(dir+"/till", []byte("2"), zk.AnyVersion))
			following, stop = context.WithCancel(ctx)
			f = follow(t, recipes.Follow(following, src, root, zk.FeedOptions{After: cursor, Snapshot: true}))
			expect(dir, dir+"/cart")
			expect(dir + "/till")
			expect(dir + "/till")
			write(shut(dir))
			cursor = expect(dir)
			stop()
			f.end(context.Canceled)

			// The directory is closed again by the time that the feed reads it.
			write(open(dir))
			write(shut(dir))
			following, stop = context.WithCancel(ctx)
			f = follow(t, recipes.Follow(following, src, root, zk.FeedOptions{After: cursor, Snapshot: true}))
			expect(dir)
			expect(dir)
			stop()
			f.end(context.Canceled)
		}
	})
}
