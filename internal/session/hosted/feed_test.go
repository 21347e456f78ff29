// SPDX-License-Identifier: Apache-2.0

package hosted_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

var smallFeed = zktest.Config{Base: zk.Config{FeedBytes: 64 << 10}}

func openFeed(t *testing.T, ctx context.Context, s *zk.Session, path string, opt zk.FeedOptions) *zk.Feed {
	t.Helper()
	f, err := s.Feed(ctx, path, opt)
	must(t, err)
	t.Cleanup(f.Close)
	return f
}

// wantUpdate receives an update, and compares it with a text like
// "created /a=data, deleted /b".
func wantUpdate(t *testing.T, f *zk.Feed, want string) zk.Update {
	t.Helper()
	u, ok := <-f.Updates()
	if !ok {
		t.Fatalf("want %q, but the feed has ended: %v", want, f.Err())
	}
	var words []string
	if u.Snapshot {
		words = append(words, "snapshot")
	}
	if u.Stale {
		words = append(words, "stale")
	}
	for _, c := range u.Changes {
		words = append(words, strings.TrimSuffix(fmt.Sprintf("%v %s=%.10s", c.Type, c.Path, c.Data), "="))
	}
	if got := strings.Join(words, ", "); got != want {
		t.Fatalf("got %q, want %q", got, want)
	}
	return u
}

func wantEnd(t *testing.T, f *zk.Feed, code zk.Code) {
	t.Helper()
	for range f.Updates() {
	}
	rig.Wants(t, f.Err(), code)
}

func commit(t *testing.T, ctx context.Context, s *zk.Session, ops ...zk.Op) {
	t.Helper()
	_, err := s.Txn(ctx, ops...)
	must(t, err)
}

func opPut(path, data string) zk.Op { return zk.OpCreate(path, []byte(data), zk.Parents) }

// flood writes more to path than a small feed keeps.
func flood(t *testing.T, ctx context.Context, s *zk.Session, path string) {
	t.Helper()
	for range 20 {
		commit(t, ctx, s, zk.OpSet(path, bytes.Repeat([]byte("x"), 10_000), zk.AnyVersion))
	}
}

func TestFeedDeliversWholeTransactions(t *testing.T) { // WT-47
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, owner := rig.Session(t, ctx, c.Member(0)), rig.Session(t, ctx, c.Member(0))
		commit(t, ctx, s, opPut("/before", ""))
		all := openFeed(t, ctx, s, "/", zk.FeedOptions{})
		sub := openFeed(t, ctx, s.Sub("/app"), "/a", zk.FeedOptions{Children: true})

		commit(t, ctx, s, opPut("/app/a/b", "1"), zk.OpSet("/app/a/b", []byte("2"), 0), opPut("/app/ab", ""))
		u := wantUpdate(t, all, "created /app, created /app/a, created /app/a/b=1, changed /app/a/b=2, created /app/ab")
		if st, _, _ := s.Exists(ctx, "/app/a/b"); u.Changes[2].Stat.Version != 0 || u.Changes[3].Stat != st || u.Zxid != st.Mzxid {
			t.Errorf("%+v, and the znode has %+v; want version 0 in the third change, and the znode's stat and zxid in the fourth", u, st)
		}
		wantUpdate(t, sub, "created /a, created /a/b=1, children /a, changed /a/b=2")

		_, err := s.Txn(ctx, opPut("/app/a/failed", ""), zk.OpCheckAbsent("/app"))
		rig.Wants(t, err, zk.ErrGuard)
		commit(t, ctx, s, opPut("/zookeeper/quota/app", ""))
		rig.Create(t, ctx, owner, "/e1", zk.Ephemeral)
		rig.Create(t, ctx, owner, "/e2", zk.Ephemeral)
		must(t, owner.Close())
		wantUpdate(t, all, "created /e1")
		wantUpdate(t, all, "created /e2")
		wantUpdate(t, all, "deleted /e1, deleted /e2")

		must(t, s.DeleteTree(ctx, "/app"))
		wantUpdate(t, all, "deleted /app/a/b=2, deleted /app/a, deleted /app/ab, deleted /app")
		wantUpdate(t, sub, "deleted /a/b=2, children /a, deleted /a")
	})
}

func TestFeedIsFilteredByACLs(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		auth := []zk.Auth{{Scheme: "digest", Cred: []byte("ann:secret")}}
		ann, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Auth: auth})
		must(t, err)
		guest, from := rig.Session(t, ctx, c.Member(0)), ann.LastZxid()
		private := []zk.ACL{{Perm: zk.PermAll, Scheme: "auth"}}
		commit(t, ctx, ann, opPut("/d/x", "open"))
		commit(t, ctx, ann, zk.OpSetACL("/d/x", private, 0), zk.OpSet("/d/x", []byte("secret"), 0))
		commit(t, ctx, ann, zk.OpSet("/d/x", []byte("harmless"), 1), zk.OpSetACL("/d/x", zk.OpenACL(), 1))
		commit(t, ctx, ann, zk.OpSetACL("/d/x", private, 2))
		_, err = guest.Feed(ctx, "/d/x", zk.FeedOptions{Snapshot: true})
		rig.Wants(t, err, zk.ErrNoAuth)
		wantUpdate(t, openFeed(t, ctx, guest, "/d", zk.FeedOptions{Snapshot: true}), "snapshot, created /d")
		must(t, ann.DeleteTree(ctx, "/d"))

		f := openFeed(t, ctx, guest, "/d", zk.FeedOptions{After: from, Children: true})
		wantUpdate(t, f, "created /d, created /d/x=open, children /d")
		if u := wantUpdate(t, f, "acl /d/x"); u.Changes[0].Stat != (zk.Stat{}) {
			t.Errorf("a session that is locked out sees %+v, want an empty stat", u)
		}
		wantUpdate(t, f, "acl /d/x=harmless")
		wantUpdate(t, f, "acl /d/x")
		wantUpdate(t, f, "children /d, deleted /d")

		f = openFeed(t, ctx, ann, "/d/x", zk.FeedOptions{After: from})
		wantUpdate(t, f, "created /d/x=open")
		wantUpdate(t, f, "acl /d/x=open, changed /d/x=secret")
	})
}

func TestFeedOfPartitionedMemberIsStale(t *testing.T) { // WT-49, WT-52
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, offset := range []int{0, 1} { // the leader, then a follower
			cut, path := (rig.Leader(t, ctx, c)+offset)%3, fmt.Sprint("/", offset)
			s, writer := rig.Session(t, ctx, c.Member(cut)), rig.Session(t, ctx, c.Member((cut+1)%3))
			f := openFeed(t, ctx, s, path, zk.FeedOptions{})
			c.Isolate(cut)
			wantUpdate(t, f, "stale")
			z := rig.Create(t, ctx, writer, path, zk.Persistent)
			commit(t, ctx, writer, zk.OpSet(path, []byte("new"), 0))
			ahead := openFeed(t, ctx, s, path, zk.FeedOptions{After: z.Stat.Czxid})
			if u := wantUpdate(t, ahead, "stale"); u.Zxid != z.Stat.Czxid {
				t.Errorf("the cursor went from %v to %v, want it to stay", z.Stat.Czxid, u.Zxid)
			}
			c.Heal()
			for f, want := range map[*zk.Feed]zk.EventType{f: zk.EventCreated, ahead: zk.EventChanged} {
				u := <-f.Updates()
				if len(u.Changes) == 0 { // the contact came before the entries
					u = <-f.Updates()
				}
				if len(u.Changes) != 1 || u.Changes[0].Type != want {
					t.Fatalf("got %+v (%v), want %v", u, f.Err(), want)
				}
				for u.Stale { // the entries came before the proof that they are the newest
					u = <-f.Updates()
				}
				must(t, f.Err())
			}
		}
	})
}

func TestFeedReportsACompactedCursor(t *testing.T) { // WT-49, WT-50, WT-51
	rig.Bubble(t, 1, smallFeed, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		mirror := openFeed(t, ctx, s, "/busy", zk.FeedOptions{Snapshot: true})
		wantUpdate(t, mirror, "snapshot")
		slow := openFeed(t, ctx, s, "/busy", zk.FeedOptions{})
		quiet := openFeed(t, ctx, s, "/quiet", zk.FeedOptions{})
		told := openFeed(t, ctx, s, "/quiet", zk.FeedOptions{Progress: true})
		wantUpdate(t, told, "")
		commit(t, ctx, s, opPut("/busy", "first"))
		synctest.Wait() // the feeds hold this transaction for their consumers
		flood(t, ctx, s, "/busy")

		wantUpdate(t, slow, "created /busy=first")
		wantEnd(t, slow, zk.ErrCompacted)
		wantUpdate(t, mirror, "created /busy=first")
		wantUpdate(t, mirror, "snapshot, created /busy=xxxxxxxxxx")
		if u := wantUpdate(t, told, ""); u.Zxid != s.LastZxid() {
			t.Errorf("progress to %v, of %v; want them equal", u.Zxid, s.LastZxid())
		}
		commit(t, ctx, s, opPut("/quiet", ""), zk.OpSet("/busy", []byte("last"), zk.AnyVersion))
		wantUpdate(t, mirror, "changed /busy=last")
		wantUpdate(t, quiet, "created /quiet")

		for _, cursor := range []zk.Zxid{slow.From(), s.LastZxid() + 1} {
			_, err := s.Feed(ctx, "/", zk.FeedOptions{After: cursor})
			rig.Wants(t, err, zk.ErrCompacted)
			f := openFeed(t, ctx, s, "/", zk.FeedOptions{After: cursor, Snapshot: true})
			if u := wantUpdate(t, f, "snapshot, created /, created /busy=last, created /quiet"); u.Zxid != f.From() {
				t.Errorf("a snapshot at %v, and From is %v; want them equal", u.Zxid, f.From())
			}
		}
	})
}

// A deleted tree counts in full, although it is one operation.
func TestFeedDropsLargeTransaction(t *testing.T) { // WT-50
	rig.Bubble(t, 1, smallFeed, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		for i := range 10 {
			commit(t, ctx, s, opPut(fmt.Sprint("/big/", i), strings.Repeat("x", 4000)))
		}
		from, inside := s.LastZxid(), openFeed(t, ctx, s, "/big/3", zk.FeedOptions{})
		commit(t, ctx, s, opPut("/other", ""))
		must(t, s.DeleteTree(ctx, "/big"))
		must(t, s.Delete(ctx, "/other", 0))
		wantEnd(t, inside, zk.ErrCompacted)
		other := openFeed(t, ctx, s, "/other", zk.FeedOptions{After: from})
		wantUpdate(t, other, "created /other")
		wantUpdate(t, other, "deleted /other")
		all := openFeed(t, ctx, s, "/", zk.FeedOptions{After: from})
		wantUpdate(t, all, "created /other")
		wantEnd(t, all, zk.ErrCompacted)
	})
}

func TestFeedAfterRestartAndRestore(t *testing.T) { // WT-49, WT-50
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		_, err := s.Feed(ctx, "/", zk.FeedOptions{After: 1}) // of an ensemble before this one
		rig.Wants(t, err, zk.ErrCompacted)
		var backup bytes.Buffer
		from, err := c.Member(0).Backup(ctx, &backup)
		must(t, err)
		commit(t, ctx, s, opPut("/a", "1"))

		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		f := openFeed(t, ctx, rig.Session(t, ctx, c.Member(0)), "/", zk.FeedOptions{After: from})
		u := wantUpdate(t, f, "created /a=1")

		must(t, c.Member(0).Restore(ctx, &backup))
		_, err = rig.Session(t, ctx, c.Member(0)).Feed(ctx, "/", zk.FeedOptions{After: u.Zxid})
		rig.Wants(t, err, zk.ErrCompacted)
	})
}

// A member that catches up by a snapshot never saw the transactions in it.
func TestFeedAfterInstalledSnapshot(t *testing.T) { // WT-50, WT-51
	cfg := zktest.Config{Base: zk.Config{SessionTimeout: 2 * time.Minute}}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		writer, s := rig.Session(t, ctx, c.Member(l)), rig.Session(t, ctx, c.Member((l+1)%3))
		plain, mirror := openFeed(t, ctx, s, "/a", zk.FeedOptions{}), openFeed(t, ctx, s, "/a", zk.FeedOptions{Snapshot: true})
		wantUpdate(t, mirror, "snapshot")
		c.Isolate((l + 1) % 3)
		wantUpdate(t, mirror, "stale")
		commit(t, ctx, writer, opPut("/a", "1"))
		for range 300 { // more than stay in the log
			commit(t, ctx, writer, zk.OpSet("/", nil, zk.AnyVersion))
		}
		must(t, c.Member(l).Compact(ctx))
		c.Heal()
		wantEnd(t, plain, zk.ErrCompacted)
		u := <-mirror.Updates()
		if !u.Snapshot { // the contact came before the snapshot
			u = <-mirror.Updates()
		}
		if !u.Snapshot || len(u.Changes) != 1 {
			t.Errorf("got %+v, %v, want a snapshot with one change", u, mirror.Err())
		}
	})
}

func TestFeedEnds(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, pending := range []bool{false, true} { // it waits for a change, or for its consumer
			s := rig.Session(t, ctx, c.Member(0))
			short, cancel := context.WithCancel(ctx)
			opt := zk.FeedOptions{Snapshot: pending}
			canceled, closed, expired := openFeed(t, short, s, "/", opt), openFeed(t, ctx, s, "/", opt), openFeed(t, ctx, s, "/", opt)
			must(t, closed.Err())
			cancel()
			closed.Close()
			synctest.Wait()
			must(t, c.Expire(ctx, s))
			synctest.Wait()
			rig.Wants(t, closed.Err(), zk.ErrClosed)
			rig.Wants(t, expired.Err(), zk.ErrSessionExpired)
			for _, err := range canceled.All() {
				if !errors.Is(err, context.Canceled) {
					t.Errorf("after its context: %v, want context.Canceled", err)
				}
			}
		}
		f := openFeed(t, ctx, rig.Session(t, ctx, c.Member(0)), "/", zk.FeedOptions{Snapshot: true})
		for range f.All() {
			break
		}
		rig.Wants(t, f.Err(), zk.ErrClosed)
	})
}

func TestFeedRejectsInvalidArguments(t *testing.T) {
	off := zktest.Config{Base: zk.Config{FeedBytes: -1}}
	rig.Bubble(t, 1, off, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/a", zk.Persistent)
		for path, after := range map[string]zk.Zxid{"a": 0, "/a": -1, "/zookeeper/config": 0} {
			_, err := s.Feed(ctx, path, zk.FeedOptions{After: after})
			rig.Wants(t, err, zk.ErrBadArguments)
		}
		_, err := s.Feed(ctx, "/a", zk.FeedOptions{Snapshot: true})
		rig.Wants(t, err, zk.ErrUnimplemented)
		_, err = zk.Open(ctx, zk.Config{FeedBytes: 1000})
		rig.Wants(t, err, zk.ErrBadArguments)
	})
}
