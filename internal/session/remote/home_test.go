// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// addresses is a client's network, in which the test decides where each address
// leads.
type addresses struct {
	mu        sync.Mutex
	leads     []func(net.Conn) // by address; nil refuses
	conns     []net.Conn
	lookUpErr error // of discovery
	log       strings.Builder
}

func (a *addresses) Write(b []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.log.Write(b)
}

func (a *addresses) logged(text string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return strings.Contains(a.log.String(), text)
}

// point breaks all connections, and says where new ones go.
func (a *addresses) point(leads ...func(net.Conn)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, nc := range a.conns {
		nc.Close()
	}
	a.leads, a.conns = leads, nil
}

func (a *addresses) open(t *testing.T, ctx context.Context) (*zk.Remote, *zk.Session) {
	t.Helper()
	r, err := zk.OpenRemote(ctx, zk.RemoteConfig{
		Logger: slog.New(slog.NewTextHandler(a, nil)),
		Servers: func(context.Context) ([]string, error) {
			a.mu.Lock()
			defer a.mu.Unlock()
			return []string{"0", "1", "2"}[:len(a.leads)], a.lookUpErr
		},
		Dial: func(_ context.Context, addr string) (net.Conn, error) {
			a.mu.Lock()
			defer a.mu.Unlock()
			serve := a.leads[addr[0]-'0']
			if serve == nil {
				return nil, errors.New("refused")
			}
			near, far := net.Pipe()
			a.conns = append(a.conns, near)
			go serve(far)
			return near, nil
		},
	})
	must(t, err)
	t.Cleanup(func() { r.Close() })
	s, err := r.Session(ctx)
	must(t, err)
	return r, s
}

func to(m *zk.Member) func(net.Conn) {
	return func(nc net.Conn) { m.ServeSession(context.Background(), nc, zk.SessionConfig{}) }
}

// alone opens an ensemble of one, whose /name says which it is.
func alone(t *testing.T, name string) *zk.Member {
	t.Helper()
	m, err := zk.Open(t.Context(), zk.Config{})
	must(t, err)
	t.Cleanup(func() { m.Close() })
	_, err = rig.Session(t, t.Context(), m).Create(t.Context(), "/name", []byte(name), zk.Persistent)
	must(t, err)
	return m
}

func reaches(t *testing.T, src zk.SessionSource, want string) {
	t.Helper()
	s, err := src.Session(t.Context())
	must(t, err)
	if got, _, err := s.GetString(t.Context(), "/name"); got != want || err != nil {
		t.Fatalf("it reads %q, %v; want %q", got, err, want)
	}
}

// after lets virtual time pass.
func after(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func wantsOtherHistory(t *testing.T, err error, code zk.Code) {
	t.Helper()
	if !errors.Is(err, zk.ErrOtherHistory) || zk.CodeOf(err) != code {
		t.Fatalf("%v, want another history and %v", err, code)
	}
}

// snapshotVolumes copies all disks. rollBack stops all members, and starts them
// from the copies.
func snapshotVolumes(t *testing.T, ctx context.Context, c *zktest.Cluster) (rollBack func()) {
	var restores []func() error
	for i := range c.Len() {
		restore, err := c.CopyDisk(i)
		must(t, err)
		restores = append(restores, restore)
	}
	return func() {
		for i, restore := range restores {
			must(t, c.Crash(i))
			must(t, restore())
		}
		after(time.Second)
		for i := range restores {
			must(t, c.Restart(ctx, i))
		}
		for i := range restores {
			must(t, c.Member(i).Ready(ctx))
		}
	}
}

func writeMany(t *testing.T, ctx context.Context, s *zk.Session, n int) (last zk.Zxid) {
	for range n {
		last = rig.Create(t, ctx, s, "/app/n-", zk.Sequential|zk.Parents).Stat.Czxid
	}
	return last
}

// A rollback ends the sessions that have seen a lost write (RS-12).
func TestRollbackEndsTheSessionsThatSawWhatIsLost(t *testing.T) {
	for _, since := range []int{0, 50} {
		t.Run(fmt.Sprint(since, " writes since"), func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				var readerNet, watcherNet, awayNet addresses
				point := func() {
					for _, a := range []*addresses{&readerNet, &watcherNet, &awayNet} {
						a.point(to(c.Member(0)))
					}
				}
				point()
				client, reader := readerNet.open(t, ctx)
				_, watcher := watcherNet.open(t, ctx)
				_, away := awayNet.open(t, ctx)
				watch, err := watcher.Watch(ctx, "/app", zk.WatchSubtree)
				must(t, err)
				must(t, c.Quiesce(ctx))
				rollBack := snapshotVolumes(t, ctx, c)
				awayNet.point(nil)
				writeMany(t, ctx, reader, 5)
				rig.Next(t, watch.Events()) // no reply has shown it the lost writes
				readerNet.point(nil)
				watcherNet.point(nil)

				rollBack()
				if since > 0 {
					writeMany(t, ctx, rig.Session(t, ctx, c.Member(1)), since)
				}
				point()
				_, _, err = reader.Get(ctx, "/")
				wantsOtherHistory(t, err, zk.ErrSessionExpired)
				if err := reader.Err(); err != zk.ErrSessionExpired { // programs may compare it
					t.Errorf("the session's error is %v, want ErrSessionExpired", err)
				}
				wantsOtherHistory(t, reader.Sync(ctx), zk.ErrSessionExpired)
				_, err = reader.Create(ctx, "/late", nil, zk.Persistent)
				wantsOtherHistory(t, err, zk.ErrSessionExpired)
				for range watch.Events() {
				}
				wantsOtherHistory(t, watch.Err(), zk.ErrSessionExpired)
				must(t, away.Sync(ctx))
				fresh, err := client.Session(ctx)
				must(t, err)
				if writeMany(t, ctx, fresh, 1) <= reader.LastZxid() || !readerNet.logged("put back to an older copy") {
					t.Error("zxids have gone back, or the log does not say why the session has ended")
				}
			})
		})
	}
}

// Zxids of a history that a rollback has lost are refused (WT-49, SS-17).
func TestZxidsOfALostHistoryAreRefused(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		kept := writeMany(t, ctx, s, 1)
		must(t, c.Quiesce(ctx))
		rollBack := snapshotVolumes(t, ctx, c)
		lost := writeMany(t, ctx, s, 5)
		rollBack()
		m := c.Member(0)
		wantsOtherHistory(t, m.CheckZxid(ctx, lost), zk.ErrOtherHistory) // which is still ahead
		writeMany(t, ctx, rig.Session(t, ctx, m), 20)
		wantsOtherHistory(t, m.CheckZxid(ctx, lost), zk.ErrOtherHistory)
		wantsOtherHistory(t, m.WaitZxid(ctx, lost), zk.ErrOtherHistory)
		must(t, m.CheckZxid(ctx, kept))
		must(t, m.WaitZxid(ctx, kept))

		for _, s := range []*zk.Session{rig.Session(t, ctx, m), rig.RemoteSession(t, ctx, c, "client", 0)} {
			_, err := s.Feed(ctx, "/app", zk.FeedOptions{After: lost})
			wantsOtherHistory(t, err, zk.ErrCompacted)
			f, err := s.Feed(ctx, "/app", zk.FeedOptions{After: lost, Snapshot: true})
			must(t, err)
			if u := <-f.Updates(); !u.Snapshot || len(u.Changes) != 22 {
				t.Errorf("snapshot %v, with %d znodes; want a snapshot with 22", u.Snapshot, len(u.Changes))
			}
			f.Close()
			f, err = s.Feed(ctx, "/app", zk.FeedOptions{After: kept})
			must(t, err)
			if u := <-f.Updates(); u.Changes[0].Path != "/app/n-0000000001" {
				t.Errorf("after a cursor that was kept: %+v, want /app/n-0000000001 first", u)
			}
			f.Close()
		}

		events := make(chan zk.Event, 2)
		listener, err := m.NewSession(ctx, zk.SessionConfig{External: true, Events: func(ev zk.Event) { events <- ev }})
		must(t, err)
		must(t, listener.Listener().SetWatches(lost, zk.WatchSet{Data: []string{"/app"}}))
		if ev := rig.Next(t, events); ev.Type != zk.EventChanged {
			t.Errorf("%+v for a watch that is set again after a lost zxid, want EventChanged", ev)
		}
	})
}

// A member that is partitioned cannot tell a lost zxid from one that it lacks.
// It judges once it has caught up (WT-49).
func TestLaggardWaitsBeforeItJudgesAZxid(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{SessionTimeout: 30 * time.Second}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		behind := rig.Session(t, ctx, c.Member(l))
		lost := behind.LastZxid() + 100 // the next leader passes it
		c.Isolate(l)
		after(5 * time.Second)
		s := rig.Session(t, ctx, c.Member((l+1)%3))
		ahead := writeMany(t, ctx, s, 1)
		last := writeMany(t, ctx, s, 1)

		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := c.Member(l).CheckZxid(short, ahead); zk.CodeOf(err) != zk.ErrUnavailable {
			t.Fatal(err)
		}
		good, err := behind.Feed(ctx, "/app", zk.FeedOptions{After: ahead})
		must(t, err)
		defer good.Close()
		bad, err := behind.Feed(ctx, "/app", zk.FeedOptions{After: lost})
		must(t, err)
		if u := <-bad.Updates(); !u.Stale || u.Zxid != lost {
			t.Fatalf("%+v before the member can tell, want a stale update at %v", u, lost)
		}
		c.DropForwards(l, 1000) // it catches up, and cannot ask the leader
		c.Heal()
		must(t, c.Member(l).WaitZxid(ctx, last))
		c.DropForwards(l, 0)
		must(t, c.Member(l).CheckZxid(ctx, ahead))
		for u, err := range good.All() {
			must(t, err)
			if len(u.Changes) > 0 {
				if u.Zxid != last {
					t.Errorf("%+v, want %v", u, last)
				}
				break
			}
		}
		for u := range bad.Updates() {
			if len(u.Changes) > 0 {
				t.Fatalf("%+v after a cursor of another history, want no changes", u)
			}
		}
		wantsOtherHistory(t, bad.Err(), zk.ErrCompacted)
	})
}

// The ensemble cannot vouch for a cursor from before the ranges that it
// remembers (DM-39).
func TestCursorOlderThanAThousandLeadersIsNotTrusted(t *testing.T) {
	testsize.LongOnly(t, "it changes the leader a thousand times")
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		var cursors []zk.Zxid
		for range 1030 {
			cursors = append(cursors, writeMany(t, ctx, s, 1))
			after(time.Millisecond)
			must(t, c.Member(0).TransferLeadership(ctx, ""))
		}
		_, err := s.Feed(ctx, "/app", zk.FeedOptions{After: cursors[0]})
		rig.Wants(t, err, zk.ErrCompacted)
		f, err := s.Feed(ctx, "/app", zk.FeedOptions{After: cursors[10]})
		must(t, err)
		f.Close()
	})
}

// A client moves to the ensemble that has replaced its own (RS-13).
func TestClientFollowsAnEnsembleThatWasReplaced(t *testing.T) {
	for name, row := range map[string]struct {
		silent    bool
		min, most time.Duration
	}{"all addresses": {false, 0, time.Second}, "most addresses": {true, time.Minute, 70 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, second := to(alone(t, "first")), to(alone(t, "second"))
				var a addresses
				a.point(first, first, first)
				client, s := a.open(t, t.Context())
				live, err := recipes.NewValue[string](client, "/name").Live(t.Context())
				must(t, err)
				third, began := to(alone(t, "third")), time.Now()
				if row.silent {
					third = nil
				}
				a.point(second, third, second)
				<-s.Done()
				wantsOtherHistory(t, s.Sync(t.Context()), zk.ErrSessionExpired)
				if took := time.Since(began); took < row.min || took > row.most || !a.logged("another ensemble now") {
					t.Errorf("it took %v, or the log is silent; want %v to %v, and \"another ensemble now\" in the log", took, row.min, row.most)
				}
				reaches(t, client, "second")
				rig.Eventually(t, "Live follows", func() bool { return live.Get() == "second" })
			})
		})
	}
}

// The procedure of docs/recovery.md, on files (DM-39).
func TestRestoreOfAllVolumes(t *testing.T) {
	testsize.SkipByDefault(t, "it restarts members on disks, in real time")
	ctx, dir, copies := t.Context(), t.TempDir(), t.TempDir()
	c, err := zktest.Open(ctx, 3, zktest.Config{OnDisk: dir})
	must(t, err)
	defer c.Close()
	all := func(do func(i int) error) {
		for i := range 3 {
			must(t, do(i))
		}
	}
	lock := func() zk.Token {
		held, err := recipes.NewLock(c.Member(0), "/lock").Acquire(ctx)
		must(t, err)
		must(t, held.Release(ctx))
		return held.Token()
	}
	start := func(i int) error { return c.Restart(ctx, i) }
	kept := writeMany(t, ctx, rig.Session(t, ctx, c.Member(0)), 1)
	all(c.Crash)
	must(t, os.CopyFS(copies, os.DirFS(dir)))
	all(start)
	lost, token := writeMany(t, ctx, rig.Session(t, ctx, c.Member(0)), 3), lock()
	all(c.Crash)
	all(func(i int) error {
		name := zktest.Name(i)
		return errors.Join(os.RemoveAll(filepath.Join(dir, name)), os.CopyFS(filepath.Join(dir, name), os.DirFS(filepath.Join(copies, name))))
	})
	all(start)
	if next := lock(); next <= token {
		t.Errorf("token %v after %v, want a greater one", next, token)
	}
	all(func(i int) error {
		wantsOtherHistory(t, c.Member(i).CheckZxid(ctx, lost), zk.ErrOtherHistory)
		return c.Member(i).CheckZxid(ctx, kept)
	})
	if names, _, err := rig.Session(t, ctx, c.Member(1)).Children(ctx, "/app"); len(names) != 1 {
		t.Errorf("got %q, %v, want one child", names, err)
	}
}

// After Restore the ensemble has its own zxids and the backup's. What followed
// the backup elsewhere is lost (DM-39).
func TestRestoreKeepsOwnAndBackupZxids(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, from := t.Context(), alone(t, "from")
		var backup bytes.Buffer
		saved, err := from.Backup(ctx, &backup)
		must(t, err)
		lost := writeMany(t, ctx, rig.Session(t, ctx, from), 1)
		after(time.Second)
		m := alone(t, "to")
		before := m.Applied()
		must(t, m.Restore(ctx, &backup))
		must(t, m.CheckZxid(ctx, saved))
		must(t, m.CheckZxid(ctx, before))
		wantsOtherHistory(t, m.CheckZxid(ctx, lost), zk.ErrOtherHistory)
	})
}
