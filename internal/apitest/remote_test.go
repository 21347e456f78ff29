// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/zktest"
)

// remoteSession opens a session from the host name, through the given members
// or any.
func remoteSession(t *testing.T, ctx context.Context, c *zktest.Cluster, name string, members ...int) *zk.Session {
	t.Helper()
	r, err := c.Client(ctx, name, members...)
	must(t, err)
	s, err := r.Session(ctx)
	must(t, err)
	return s
}

// hostOf returns the member that hosts a session.
func hostOf(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) int {
	t.Helper()
	list, err := c.Member(leader(t, ctx, c)).Sessions(ctx)
	must(t, err)
	for _, info := range list {
		for i := range c.Len() {
			if info.ID == s.ID() && info.Member == zktest.Name(i) {
				return i
			}
		}
	}
	t.Fatal("no member hosts the session")
	return 0
}

// offline runs fn while the client called name has no connection, and returns
// once it has one again.
func offline(t *testing.T, ctx context.Context, c *zktest.Cluster, name string, s *zk.Session, fn func()) {
	t.Helper()
	must(t, s.Sync(ctx))
	c.ClientNetwork().Isolate(name)
	c.ClientNetwork().Crash(name)
	fn()
	c.ClientNetwork().Heal()
	_, _, err := s.Exists(ctx, "/")
	must(t, err)
}

// transcript reads a tree in every way, and returns all results and errors as
// text.
func transcript(ctx context.Context, s *zk.Session, paths []string) (lines []string) {
	note := func(results ...any) { lines = append(lines, fmt.Sprintf("%#v", fmt.Sprintln(results...))) }
	for _, p := range paths {
		data, st, err := s.Get(ctx, p, zk.Linearizable)
		note(p, len(data), data == nil, st, err)
		note(s.Exists(ctx, p, zk.Fresh(time.Minute)))
		note(s.Children(ctx, p))
		note(s.GetACL(ctx, p))
		for _, after := range []string{"", "n-0000000100", "n-0000000100/x"} {
			for name, err := range s.ChildrenSeq(ctx, p, after) {
				note(name, err)
			}
			for z, err := range s.SequentialAfter(ctx, p, after) {
				note(z.Path, len(z.Data), z.Stat, err)
			}
		}
		for _, suffix := range []string{"", "7", "0000000000", "none"} {
			z, ok, err := s.Preceding(ctx, p, func(name string) bool { return strings.HasSuffix(name, suffix) })
			note(z.Path, len(z.Data), z.Stat, ok, err)
		}
		for z, err := range s.Walk(ctx, p) {
			note(z.Path, len(z.Data), z.Stat, err)
		}
		note(s.View(ctx, func(v *zk.View) error {
			note(v.Prev(p, "n-0000000100"))
			note(v.Prev(p, ""))
			for name, err := range v.Children(p) {
				z, missed := v.Get(strings.TrimSuffix(p, "/") + "/" + name)
				note(name, err, z.Path, len(z.Data), z.Stat, missed)
			}
			_, err := v.Get(p)
			return err
		}))
	}
	return lines
}

// A remote session reads what a member's session reads, errors included, across
// pages of every kind (RS-9).
func TestRemoteReadsAsHosted(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		hosted, remote := session(t, ctx, c.Member(0)), remoteSession(t, ctx, c, "client")
		hidden := zk.ACL{Perm: zk.PermAll &^ zk.PermRead &^ zk.PermAdmin, Scheme: "world", ID: "anyone"}
		create(t, ctx, hosted, "/app/dir", zk.Parents)
		for i := range 300 {
			op := zk.OpCreate("/app/dir/n-", make([]byte, []int{0, 3, 5000, 100_000}[i%4*(i%5/4)]), zk.Sequential)
			if i%50 == 17 {
				op = op.WithACL(hidden)
			}
			r, err := hosted.Do(ctx, op)
			must(t, err)
			if i%10 == 7 {
				create(t, ctx, hosted, r.Path+"/a/b/c", zk.Parents)
			}
		}
		paths := []string{
			"/", "/dir", "/dir/n-0000000000", "/dir/n-0000000017", "/dir/n-0000000018", "/dir/n-0000000299",
			"/dir/n-0000000007/a", "/missing", "relative", "/bad/",
		}
		want, got := transcript(ctx, hosted.Sub("/app"), paths), transcript(ctx, remote.Sub("/app"), paths)
		for i := range min(len(got), len(want)) {
			if got[i] != want[i] {
				t.Fatalf("result %d is %.300s, want %.300s", i, got[i], want[i])
			}
		}
		if len(got) != len(want) || len(got) < 2000 {
			t.Errorf("%d results, want %d", len(got), len(want))
		}
		synctest.Wait()
		if d := remote.Now().Sub(hosted.Now()).Abs(); d > time.Millisecond || remote.LastZxid() != hosted.LastZxid() {
			t.Errorf("the time differs by %v, the zxid is %v and %v; want at most 1ms and the same zxid", d, remote.LastZxid(), hosted.LastZxid())
		}
	})
}

// A write that fails says the same through both backends.
func TestRemoteWriteErrorsAsHosted(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MaxTxnOps: 2, MaxValueSize: 100, MaxEphemerals: 1}}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		hosted, remote := session(t, ctx, c.Member(0)), remoteSession(t, ctx, c, "client")
		create(t, ctx, hosted, "/a", 0)
		set, ephemeral := zk.OpSet("/a", nil, 7), zk.OpCreate("/e", nil, zk.Ephemeral|zk.Sequential)
		for _, guards := range [][]zk.Op{nil, {zk.OpCheck("/a", 0), zk.OpCheckAbsent("/b")}, {zk.OpCheckAbsent("/a")}} {
			for _, ops := range [][]zk.Op{
				{set}, {zk.OpCheck("/a", 0), set}, {set, set, set}, {ephemeral, ephemeral}, {zk.OpCreate("/b/c", nil, 0)},
				{zk.OpSet("/a", make([]byte, 101), 0)}, {zk.OpSetACL("/a", nil, 0)}, {{}}, {zk.OpCheckChildren("/a", 9, 0)},
			} {
				_, want := hosted.Guarded(nil, guards...).Txn(ctx, ops...)
				_, got := remote.Guarded(nil, guards...).Txn(ctx, ops...)
				if want == nil || got == nil || got.Error() != want.Error() {
					t.Errorf("%v, want %v", got, want)
				}
			}
		}
	})
}

// The member audits a client's writes as it does its own, without the guards,
// and once even if they are sent twice (OP-30).
func TestRemoteWritesAreAudited(t *testing.T) {
	var log logLines
	bubble(t, 1, zktest.Config{Base: zk.Config{Audit: auditTo(&log)}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := remoteSession(t, ctx, c, "client")
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		time.AfterFunc(time.Second, func() {
			c.ClientNetwork().Crash("client")
			c.Heal()
		})
		create(t, ctx, s.Guarded(nil, zk.OpCheckAbsent("/b")), "/a", 0)
		want := "session=S op=create path=/a mode=persistent result=success zxid=Z\nsession=S op=attach result=success zxid=Z\n"
		if got := log.take(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// Writes take effect once and in order, wherever the connection breaks and
// whichever member crashes (RS-5).
func TestRemoteWritesExactlyOnce(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := remoteSession(t, ctx, c, "client")
		c.Network().Latency(time.Millisecond, 2*time.Millisecond)
		c.ClientNetwork().Latency(time.Millisecond, 2*time.Millisecond)
		create(t, ctx, s, "/q", 0)
		var want []string
		for round := range 24 {
			at := hostOf(t, ctx, c, s)
			paths := make([]string, 8)
			var writers sync.WaitGroup
			for i := range paths {
				writers.Go(func() {
					z, err := s.Create(ctx, "/q/n-", nil, zk.Sequential)
					paths[i] = z.Path
					if err != nil {
						t.Error(err)
					}
				})
			}
			time.Sleep(time.Duration(round%12) * time.Millisecond) // from before the request arrives to after the reply
			if round < 12 {
				c.ClientNetwork().Crash("client")
			} else {
				must(t, c.Crash(at))
			}
			writers.Wait()
			must(t, c.Restart(ctx, at))
			must(t, c.Member(at).Ready(ctx))
			want = append(want, paths...)
		}
		var got []string
		for z, err := range s.Sequential(ctx, "/q") {
			must(t, err)
			got = append(got, z.Path)
		}
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("the tree has %d znodes for %d acknowledged creates", len(got), len(want))
		}
	})
}

// A refused write leaves no record. If its reply is lost and a later write is
// applied, the caller still learns why it was refused (RS-5).
func TestRemoteLearnsARefusalWhoseReplyWasLost(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MaxDataBytes: 10_000}}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := remoteSession(t, ctx, c, "client")
		half := make([]byte, 6000) // a large write would wait for acknowledgements, which the cut holds back (RS-14)
		_, err := s.Create(ctx, "/full", half, zk.Persistent)
		must(t, err)
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		var writes sync.WaitGroup
		var refused, later error
		writes.Go(func() { _, refused = s.Create(ctx, "/more", half, zk.Persistent) })
		synctest.Wait()
		writes.Go(func() { _, later = s.Create(ctx, "/later", nil, zk.Persistent) })
		other := session(t, ctx, c.Member(0))
		eventually(t, "the later write is applied", func() bool {
			_, applied, _ := other.Exists(ctx, "/later")
			return applied
		})
		c.ClientNetwork().Reset(zktest.Name(0), "client")
		c.Heal()
		writes.Wait()
		must(t, later)
		wants(t, refused, zk.ErrNoSpace)
	})
}

// The late function of a write that was refused is told that nothing was applied
// (RS-6). Such a write is not sent again, because it could overwrite a later one.
func TestRemoteLateRefusalIsCertain(t *testing.T) {
	for name, tc := range map[string]struct {
		overtaken bool
		want      error
	}{
		"alone":     {false, zk.ErrNoSpace},
		"overtaken": {true, zk.ErrUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := zktest.Config{Base: zk.Config{MaxDataBytes: 10_000}}
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := remoteSession(t, ctx, c, "client")
				half := make([]byte, 6000)
				_, err := s.Create(ctx, "/full", half, zk.Persistent)
				must(t, err)
				c.ClientNetwork().Cut(zktest.Name(0), "client")
				brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				late := make(chan error, 1)
				_, err = s.TxnLate(brief, func(_ []zk.Result, err error) { late <- err }, zk.OpCreate("/more", half, 0))
				if !zk.MaybeApplied(err) {
					t.Fatalf("without a reply: %v, want an unknown outcome", err)
				}
				var writes sync.WaitGroup
				if tc.overtaken {
					writes.Go(func() { s.Delete(ctx, "/full", zk.AnyVersion) })
					other := session(t, ctx, c.Member(0))
					eventually(t, "the later write has made room", func() bool {
						_, exists, err := other.Exists(ctx, "/full")
						return err == nil && !exists
					})
				}
				c.ClientNetwork().Reset(zktest.Name(0), "client")
				c.Heal()
				writes.Wait()
				if err := <-late; !errors.Is(err, tc.want) || zk.MaybeApplied(err) {
					t.Errorf("late got %v, want %v, certainly not applied", err, tc.want)
				}
				if _, exists, err := s.Exists(ctx, "/more"); exists || err != nil {
					t.Errorf("/more exists: %v, %v, want false", exists, err)
				}
			})
		})
	}
}

// The outcome of a write is unknown only if it has left the process, and then
// late gets it (RS-6).
func TestCanceledRemoteWriteIsUnknownOnlyIfSent(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := remoteSession(t, ctx, c, "client", 0)
		outcomes := make(chan error, 2)
		try := func(path string) error {
			brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			defer cancel()
			_, err := s.TxnLate(brief, func(_ []zk.Result, err error) { outcomes <- err }, zk.OpCreate(path, nil, 0))
			return err
		}
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		if err := try("/sent"); !zk.MaybeApplied(err) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without a reply: %v; want context.DeadlineExceeded, maybe applied", err)
		}
		c.ClientNetwork().Isolate("client")
		c.ClientNetwork().Crash("client")
		synctest.Wait()
		if err := try("/unsent"); err == nil || zk.MaybeApplied(err) {
			t.Errorf("without a connection: %v, want an error that is certainly not applied", err)
		}
		c.Heal()
		must(t, <-outcomes) // and not ErrNodeExists
		if names, _, err := s.Children(ctx, "/"); !slices.Equal(names, []string{"sent", "zookeeper"}) || len(outcomes) > 0 {
			t.Errorf("got %q, %v, want sent and zookeeper, and no further outcome", names, err)
		}
	})
}

// When a session expires, a write is unknown only if a member may have taken it
// (RS-6).
func TestRemoteWriteWhenSessionExpires(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.Session(ctx)
		must(t, err)
		sent, unsent := make(chan error), make(chan error)
		write := func(done chan error) {
			_, err := s.Txn(ctx)
			done <- err
		}
		c.ClientNetwork().Cut(zktest.Name(0), "client")
		go write(sent)
		synctest.Wait()
		c.ClientNetwork().Isolate("client")
		c.ClientNetwork().Crash("client")
		synctest.Wait()
		go write(unsent)
		eventually(t, "no expiry", func() bool { return c.Member(0).Stats().Sessions == 0 })
		c.Heal()
		if err := <-sent; !errors.Is(err, zk.ErrSessionExpired) || !zk.MaybeApplied(err) {
			t.Errorf("sent: %v; want ErrSessionExpired, maybe applied", err)
		}
		if err := <-unsent; !errors.Is(err, zk.ErrSessionExpired) || zk.MaybeApplied(err) {
			t.Errorf("unsent: %v; want ErrSessionExpired, certainly not applied", err)
		}
		if again, err := r.Session(ctx); err != nil || again.ID() == s.ID() || s.State() != zk.StateExpired {
			t.Errorf("the next shared session: %v; want a new one, and the old one expired", err)
		}
	})
}

// Whatever separates a client from the leader, its lease ends before its
// ephemeral does (RS-3).
func TestRemoteLeaseEndsBeforeItsEphemerals(t *testing.T) {
	for name, fault := range map[string]func(c *zktest.Cluster, at int){
		"client partitioned": func(c *zktest.Cluster, _ int) { c.ClientNetwork().Isolate("client") },
		"replies lost":       func(c *zktest.Cluster, at int) { c.ClientNetwork().Cut(zktest.Name(at), "client") },
		"replies slow":       func(c *zktest.Cluster, at int) { c.ClientNetwork().Slow(zktest.Name(at), "client", time.Minute) },
		"member partitioned": func(c *zktest.Cluster, at int) { c.Isolate(at) },
		"member paused":      func(c *zktest.Cluster, at int) { c.Pause(at) },
	} {
		for _, onLeader := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", onLeader), func(t *testing.T) {
				bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					at := leader(t, ctx, c)
					if !onLeader {
						at = (at + 1) % 3
					}
					s, other := remoteSession(t, ctx, c, "client", at), session(t, ctx, c.Member((at+1)%3))
					z := create(t, ctx, s, "/held", zk.Ephemeral)
					held, cancel, err := s.ContextWhile(ctx, z.Path, zk.Token(z.Stat.Czxid))
					must(t, err)
					defer cancel()
					must(t, other.Sync(ctx))
					_, _, gone, err := other.GetW(ctx, z.Path)
					must(t, err)
					time.Sleep(s.Timeout() * 3 / 2)
					must(t, held.Err())
					fault(c, at)
					select {
					case <-held.Done():
					case <-gone:
						t.Fatal("the ephemeral went first")
					}
					lost := time.Now()
					next(t, gone)
					if time.Since(lost) < s.Timeout()/10 || context.Cause(held) != zk.ErrSuspended {
						t.Errorf("the holder knew %v ahead, with %v; want at least %v and ErrSuspended", time.Since(lost), context.Cause(held), s.Timeout()/10)
					}
					c.Heal()
					c.Resume(at)
					<-s.Done()
					wants(t, s.Err(), zk.ErrSessionExpired)
				})
			})
		}
	}
}

// A killed session is suspended first, and expires with its ephemerals, whether
// or not its client reconnects (RS-3).
func TestRemoteSessionIsKilled(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for _, reconnects := range []bool{false, true} {
			s, other := remoteSession(t, ctx, c, "client"), session(t, ctx, c.Member(0))
			create(t, ctx, s, "/e", zk.Ephemeral)
			lease := s.Context()
			must(t, c.Member(0).KillSession(ctx, s.ID()))
			if reconnects {
				c.ClientNetwork().Crash("client")
			}
			<-s.Done()
			_, there, err := other.Exists(ctx, "/e", zk.Linearizable)
			must(t, err)
			if there || context.Cause(lease) != zk.ErrSuspended || s.State() != zk.StateExpired {
				t.Errorf("reconnects is %v: the ephemeral is there: %v; %v, %v; want false, ErrSuspended and expired", reconnects, there, context.Cause(lease), s.State())
			}
		}
	})
}

// A client leaves a member that fails in any way, soon enough to keep its lease
// (RS-4).
func TestRemoteFailsOverInTime(t *testing.T) {
	for name, fault := range map[string]func(ctx context.Context, c *zktest.Cluster, at int) error{
		"crash":     func(_ context.Context, c *zktest.Cluster, at int) error { return c.Crash(at) },
		"shutdown":  func(ctx context.Context, c *zktest.Cluster, at int) error { return c.Member(at).Shutdown(ctx) },
		"partition": func(_ context.Context, c *zktest.Cluster, at int) error { c.Isolate(at); return nil },
		"pause":     func(_ context.Context, c *zktest.Cluster, at int) error { c.Pause(at); return nil },
	} {
		for phase := range 6 { // of the client's renewals and the member's heartbeats
			t.Run(fmt.Sprint(name, " ", phase), func(t *testing.T) {
				bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					s := remoteSession(t, ctx, c, "client")
					lease, at := s.Context(), hostOf(t, ctx, c, s)
					time.Sleep(s.Timeout() * time.Duration(12+phase) / 12)
					must(t, fault(ctx, c, at))
					time.Sleep(s.Timeout() * 3 / 2)
					if lease.Err() != nil || hostOf(t, ctx, c, s) == at {
						t.Errorf("the lease: %v; want it to hold, on another member", context.Cause(lease))
					}
				})
			})
		}
	}
}

// An idle client costs no log entry, and keeps its session (RS-3).
func TestIdleRemoteCostsNoLogEntry(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := remoteSession(t, ctx, c, "client")
		must(t, c.Quiesce(ctx))
		lease, before := s.Context(), c.Member(0).Applied()
		time.Sleep(4 * s.Timeout())
		if lease.Err() != nil || c.Member(0).Applied() != before {
			t.Errorf("%v, and %d requests; want a live lease and no request", context.Cause(lease), c.Member(0).Applied()-before)
		}
	})
}

// After a reconnect a watch reports what it has missed, or says that it has.
// Otherwise it stays quiet and still works (RS-7).
func TestRemoteWatchesResume(t *testing.T) {
	const (
		created, deleted, changed = zk.EventCreated, zk.EventDeleted, zk.EventChanged
		children, overflow        = zk.EventChildren, zk.EventOverflow
	)
	add := func(path string) zk.Op { return zk.OpCreate(path, nil, 0) }
	remove := func(path string) zk.Op { return zk.OpDelete(path, zk.AnyVersion) }
	for name, row := range map[string]struct {
		missed []zk.Op
		want   [8]zk.EventType // data, exists, absent, children, node, subtree, child set, context
	}{
		"nothing":       {},
		"elsewhere":     {missed: []zk.Op{add("/other")}},
		"data":          {[]zk.Op{zk.OpSet("/d/a", nil, 0)}, [8]zk.EventType{changed, changed, 0, 0, overflow, overflow}},
		"child":         {[]zk.Op{add("/d/a/new")}, [8]zk.EventType{0, 0, 0, children, overflow, overflow, overflow}},
		"deep":          {[]zk.Op{zk.OpSet("/d/a/b", nil, 0)}, [8]zk.EventType{5: overflow}},
		"created":       {[]zk.Op{add("/d/x")}, [8]zk.EventType{2: created}},
		"came and went": {[]zk.Op{add("/d/x"), remove("/d/x")}, [8]zk.EventType{2: overflow}},
		"deleted": {[]zk.Op{remove("/d/a/b"), remove("/d/a")},
			[8]zk.EventType{deleted, deleted, overflow, deleted, overflow, overflow, overflow, deleted}},
		"replaced": {[]zk.Op{remove("/d/a/b"), remove("/d/a"), add("/d/a")},
			[8]zk.EventType{deleted, deleted, overflow, deleted, overflow, overflow, overflow, deleted}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, other := remoteSession(t, ctx, c, "client"), session(t, ctx, c.Member(0))
				create(t, ctx, s, "/d/a/b", zk.Parents)
				var events [8]<-chan zk.Event
				_, st, data, err := s.GetW(ctx, "/d/a")
				must(t, err)
				_, _, exists, _ := s.ExistsW(ctx, "/d/a")
				_, _, absent, _ := s.ExistsW(ctx, "/d/x")
				_, _, names, _ := s.ChildrenW(ctx, "/d/a")
				copy(events[:], []<-chan zk.Event{data, exists, absent, names})
				for i, kind := range []zk.WatchKind{zk.WatchNode, zk.WatchSubtree, zk.WatchChildSet} {
					w, err := s.Watch(ctx, "/d/a", kind)
					must(t, err)
					events[4+i] = w.Events()
				}
				held, cancel, err := s.ContextWhile(ctx, "/d/a", zk.Token(st.Czxid))
				must(t, err)
				defer cancel()
				received := func() (got [8]zk.EventType) {
					for i, ch := range events[:7] {
						if len(ch) > 0 {
							got[i] = (<-ch).Type
						}
					}
					if context.Cause(held) == zk.ErrNoNode {
						got[7] = deleted
					}
					return got
				}
				offline(t, ctx, c, "client", s, func() {
					_, err := other.Txn(ctx, row.missed...)
					must(t, err)
				})
				if got := received(); got != row.want {
					t.Errorf("%v, want %v", got, row.want)
				}
				if row.want == [8]zk.EventType{} {
					_, err := s.Txn(ctx, remove("/d/a/b"), remove("/d/a"), add("/d/x"))
					must(t, err)
					want := [8]zk.EventType{deleted, deleted, created, children, children, deleted, children, deleted}
					if got := received(); got != want {
						t.Errorf("afterwards %v, want %v", got, want)
					}
				}
			})
		})
	}
}

// A client that takes no events costs its member a bounded buffer, and learns
// that it has missed some (RS-8).
func TestSlowRemoteGetsAnOverflow(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := remoteSession(t, ctx, c, "client"), session(t, ctx, c.Member(0))
		z := create(t, ctx, s, "/"+strings.Repeat("x", 4000), 0)
		var got []zk.EventType
		must(t, s.WatchFunc(ctx, z.Path, zk.WatchNode, func(ev zk.Event) { got = append(got, ev.Type) }))
		c.ClientNetwork().Hold("client")
		const writes = 4000
		for range writes / 200 {
			_, err := other.Txn(ctx, slices.Repeat([]zk.Op{zk.OpSet(z.Path, nil, zk.AnyVersion)}, 200)...)
			must(t, err)
		}
		c.ClientNetwork().Release("client")
		must(t, s.Sync(ctx))
		if len(got) == 0 || len(got) >= writes || got[len(got)-1] != zk.EventOverflow {
			t.Errorf("%d events, the last of them %v; want fewer than %d, ending in an overflow", len(got), got[max(len(got)-1, 0):], writes)
		}
	})
}

// waitedForContext counts the functions that wait for it.
type waitedForContext struct {
	context.Context
	waiting atomic.Int32
}

func (*waitedForContext) Value(any) any { return nil } // or package context would bypass AfterFunc

func (c *waitedForContext) AfterFunc(f func()) func() bool {
	c.waiting.Add(1)
	stop := context.AfterFunc(c.Context, f)
	return func() bool {
		c.waiting.Add(-1)
		return stop()
	}
}

// Each function that waits for a context becomes a goroutine, so a client's
// watches share one, as a member's do (WT-44).
func TestRemoteWatchesOfOneContextEndTogether(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.Session(ctx)
		must(t, err)
		inner, cancel := context.WithCancel(ctx)
		watching := &waitedForContext{Context: inner}
		for i := range 300 {
			_, err := s.Watch(watching, fmt.Sprint("/", i), zk.WatchNode)
			must(t, err)
		}
		if n := watching.waiting.Load(); n != 1 {
			t.Errorf("%d functions wait, want 1", n)
		}
		cancel()
		synctest.Wait()
		if n := c.Member(0).Stats().Watches; n != 0 {
			t.Errorf("%d watches are left, want 0", n)
		}
	})
}

// Views and watches are limited for each client, and the member frees them when
// they end or the client goes (RS-10).
func TestRemoteViewsAndWatchesAreBounded(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.NewSession(ctx, zk.SessionConfig{MaxWatches: 1})
		must(t, err)
		for range 2 {
			watching, cancel := context.WithCancel(ctx)
			_, _, ch, err := s.ExistsW(watching, "/a")
			must(t, err)
			_, _, _, err = s.ExistsW(watching, "/b")
			wants(t, err, zk.ErrThrottled)
			cancel()
			if _, ok := <-ch; ok {
				t.Error("an event came, want the channel closed")
			}
			synctest.Wait()
		}

		var nest func(depth int, innermost func(*zk.View) error) error
		nest = func(depth int, innermost func(*zk.View) error) error {
			return s.View(ctx, func(v *zk.View) error {
				if depth == 1 {
					return innermost(v)
				}
				return nest(depth-1, innermost)
			})
		}
		wants(t, nest(1025, func(*zk.View) error { return nil }), zk.ErrThrottled) // no room will come
		create(t, ctx, s, "/a", 0)
		wants(t, nest(1024, func(v *zk.View) error {
			offline(t, ctx, c, "client", s, func() {})
			must(t, s.Delete(ctx, "/a", 0))
			_, err := v.Get("/a")
			return err
		}), zk.ErrViewExpired)
		synctest.Wait()
		if st := c.Member(0).Stats(); st.Watches != 0 || st.KeptBytes != 0 {
			t.Errorf("%d watches and %d bytes of views are left, want none", st.Watches, st.KeptBytes)
		}

		_, err = s.Txn(ctx, slices.Repeat([]zk.Op{zk.OpSet("/", make([]byte, 1<<19), 0)}, 3)...)
		wants(t, err, zk.ErrTooLarge)
		_, err = s.Txn(ctx, slices.Repeat([]zk.Op{zk.OpSet("/", make([]byte, 1<<19), 0)}, 5)...)
		wants(t, err, zk.ErrTooLarge)

		for _, err := range s.ChildrenSeq(ctx, "/", strings.Repeat("x", 2<<20)) {
			wants(t, err, zk.ErrTooLarge)
		}

		// More callers than the session's record has room for wait for their
		// turn.
		var writers sync.WaitGroup
		for range 3000 {
			writers.Go(func() {
				if _, err := s.Create(ctx, "/n-", nil, zk.Sequential); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
	})
}

// A client proves its own digests, and can claim nothing else (RS-2).
func TestRemoteClaimsOnlyItsOwnDigests(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		alice, err := r.NewSession(ctx, zk.SessionConfig{Name: "shared", Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("alice:pw")}}})
		must(t, err)
		_, err = alice.Do(ctx, zk.OpCreate("/secret", nil, 0).WithACL(zk.CreatorACL()...))
		must(t, err)
		offline(t, ctx, c, "client", alice, func() {})
		_, _, err = alice.Get(ctx, "/secret")
		must(t, err)
		anonymous, err := r.Session(ctx)
		must(t, err)
		_, _, err = anonymous.Get(ctx, "/secret")
		wants(t, err, zk.ErrNoAuth)
		for _, scheme := range []string{"super", "x509", "sasl", "ip"} {
			_, err = r.NewSession(ctx, zk.SessionConfig{Auth: []zk.Auth{{Scheme: scheme}}})
			wants(t, err, zk.ErrAuthFailed)
		}
		for _, cfg := range []zk.SessionConfig{{External: true}, {Timeout: -1}, {Name: strings.Repeat("x", 257)}} {
			_, err = r.NewSession(ctx, cfg)
			wants(t, err, zk.ErrBadArguments)
		}

		// A member closes its own shared sessions when it restarts, and never a
		// client's of that name.
		at := hostOf(t, ctx, c, alice)
		c.ClientNetwork().Isolate("client")
		must(t, c.Crash(at))
		must(t, c.Restart(ctx, at))
		_, err = c.Member(at).Session(ctx)
		must(t, err)
		c.Heal()
		must(t, alice.Sync(ctx))
	})
}

// Close ends the lease first, then deletes the ephemerals. Without a member it
// says that the session may live on (RS-11).
func TestRemoteCloseEndsTheLeaseFirst(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.Session(ctx)
		must(t, err)
		create(t, ctx, s, "/e", zk.Ephemeral)
		w, err := s.Watch(ctx, "/other", zk.WatchNode)
		must(t, err)
		lease, other := s.Context(), session(t, ctx, c.Member(0))
		must(t, other.WatchFunc(ctx, "/e", zk.WatchNode, func(ev zk.Event) {
			if ev.Type == zk.EventDeleted && lease.Err() == nil {
				t.Error("the ephemeral was deleted while its lease was valid, want the lease to end first")
			}
		}))
		c.ClientNetwork().Cut(zktest.Name(0), "client") // the first reply is lost
		time.AfterFunc(time.Second, c.Heal)
		must(t, r.Close())
		must(t, r.Close())
		if _, there, _ := other.Exists(ctx, "/e"); there || next(t, w.Events()).State != zk.StateClosed {
			t.Error("the session lives on")
		}
		_, _, err = s.Get(ctx, "/")
		wants(t, err, zk.ErrClosed)
		_, err = r.Session(ctx)
		wants(t, err, zk.ErrClosed)

		s = remoteSession(t, ctx, c, "partitioned")
		c.ClientNetwork().Isolate("partitioned")
		_, _, err = s.Get(ctx, "/", zk.Fresh(time.Second))
		wants(t, err, zk.ErrStale)
		if err := s.Close(); !zk.MaybeApplied(err) || s.State() != zk.StateClosed || s.Close() == nil {
			t.Errorf("%v in state %v; want an error that is maybe applied, a closed session, and an error from a second Close", err, s.State())
		}
	})
}

// A feed on a client has no gap across a move, and says when the client has
// lost its lease.
func TestRemoteFeedHasNoGapAcrossAMove(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := remoteSession(t, ctx, c, "client"), session(t, ctx, c.Member(0))
		create(t, ctx, s, "/f", 0)
		f, err := s.Feed(ctx, "/f", zk.FeedOptions{Snapshot: true})
		must(t, err)
		defer f.Close()
		if u := <-f.Updates(); !u.Snapshot || len(u.Changes) != 1 {
			t.Fatalf("got %+v, want a snapshot with one change", u)
		}
		var z zk.Znode
		offline(t, ctx, c, "client", s, func() {
			z, err = other.Create(ctx, "/f/a", []byte("data"), 0)
			must(t, err)
			if u := <-f.Updates(); !u.Stale || s.State() != zk.StateSuspended {
				t.Errorf("got %+v, want a stale update of a suspended session", u)
			}
		})
		if u := <-f.Updates(); u.Stale || len(u.Changes) != 1 || u.Changes[0].Znode != z {
			t.Errorf("%+v, want %+v", u, z)
		}
	})
}

func TestRemoteHasNoListener(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := remoteSession(t, ctx, c, "client")
		l := s.Listener()
		l.Touch()
		l.Detach()
		l.Audit("op", nil)
		last := func(results ...any) error { return results[len(results)-1].(error) }
		for i, err := range []error{
			l.Renew(ctx), l.Upgrade(ctx), l.Go(ctx, nil).Error, l.AddWatch("/", true), l.AddAuth(ctx),
			l.RemoveWatches("/", zk.WatchTypeAny), l.SetWatches(0, zk.WatchSet{}), l.Allowed(ctx, "/", zk.PermRead),
			last(l.Read(ctx, "/", true)), last(l.Stat(ctx, "/", false)), last(l.List(ctx, "/", false)), last(l.ACL(ctx, "/")),
			last(l.Ephemerals(ctx, "/")), last(l.Descendants(ctx, "/")), last(l.MultiRead(ctx)),
		} {
			if !errors.Is(err, zk.ErrUnimplemented) {
				t.Errorf("call %d: %v, want ErrUnimplemented", i, err)
			}
		}
		must(t, s.Sync(ctx))
		if s.Member() != nil {
			t.Error("a client's session has a Member, want nil")
		}
	})
}

// More callers than a member has room for wait for their turn, even if that takes
// longer than the session's timeout (RS-10).
func TestRemoteViewsAndSyncsWaitForRoom(t *testing.T) {
	testsize.SkipByDefault(t, "it fills the limits of a client")
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := remoteSession(t, ctx, c, "client")
		c.Network().Latency(10*time.Millisecond, 0)
		var callers sync.WaitGroup
		for range 2100 {
			callers.Go(func() {
				err := s.Sync(ctx)
				if err == nil {
					err = s.View(ctx, func(*zk.View) error { time.Sleep(s.Timeout() * 2 / 3); return nil })
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	})
}

// Connections that keep breaking do not make a client slow to leave a member
// that fails later (RS-4).
func TestMovesLeaveFailoverQuick(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.MoveClients(true)
		s := remoteSession(t, ctx, c, "client")
		lease, began, before := s.Context(), time.Now(), s.LastZxid()
		for range 200 {
			must(t, s.Sync(ctx))
		}
		if attaches := s.LastZxid() - before; attaches < 10 || time.Since(began) > time.Second {
			t.Fatalf("%d moves took %v, want at least 10 in at most 1s", attaches, time.Since(began))
		}
		c.MoveClients(false)
		c.Pause(hostOf(t, ctx, c, s))
		time.Sleep(s.Timeout() * 3 / 2)
		must(t, context.Cause(lease))
	})
}
