// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/session/remote"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

func setValue(data string) zk.Op { return zk.OpSet("/v", []byte(data), zk.AnyVersion) }

func allowValue(p zk.Perm) zk.Op { return zk.OpSetACL("/v", []zk.ACL{rig.World(p)}, zk.AnyVersion) }

func transact(t *testing.T, ctx context.Context, s *zk.Session, ops ...zk.Op) {
	t.Helper()
	_, err := s.Txn(ctx, ops...)
	must(t, err)
}

// A small value comes with its event. A slow loop still gets the newest value,
// and none from the middle of a transaction (RS-20).
func TestWatchValueOfAClientNeedsNoRead(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/v", 0)
		next, stop := iter.Pull2(s.WatchValue(ctx, "/v"))
		defer stop()
		next()
		largest, remove := strings.Repeat("x", 4<<10), zk.OpDelete("/v", zk.AnyVersion)
		for i, step := range []struct {
			txns    [][]zk.Op
			offline bool
			want    string
			code    zk.Code
			reads   int64
		}{
			{txns: [][]zk.Op{{setValue("a")}}, want: "a"},
			{txns: [][]zk.Op{{setValue("b")}, {setValue("c")}}, want: "c"}, // the client merges these events
			{txns: [][]zk.Op{{setValue(largest)}}, want: largest},
			{txns: [][]zk.Op{{setValue("d")}, {setValue(largest + "x")}}, want: largest + "x", reads: 1},
			{txns: [][]zk.Op{{setValue("e"), setValue("f")}}, want: "f"},
			{txns: [][]zk.Op{{setValue("g"), remove}}, reads: 1},
			{txns: [][]zk.Op{{zk.OpCreate("/v", []byte("h"), 0)}}, want: "h"},
			{txns: [][]zk.Op{{setValue("i")}, {rig.OpCreate("/v/child")}}, want: "i", reads: 1}, // the Stat has changed
			{txns: [][]zk.Op{{setValue("j")}}, offline: true, want: "j", reads: 1},
			{txns: [][]zk.Op{{setValue("k")}}, want: "k"}, // the new connection has values too
			{txns: [][]zk.Op{{setValue("l")}, {allowValue(zk.PermAdmin)}}, code: zk.ErrNoAuth, reads: 1},
			{txns: [][]zk.Op{{allowValue(zk.PermAll)}}, want: "l", reads: 1},
		} {
			write := func() {
				for _, ops := range step.txns {
					transact(t, ctx, other, ops...)
				}
			}
			if step.offline {
				offline(t, ctx, c, "client", s, write)
			} else {
				write()
			}
			must(t, s.Sync(ctx))
			before := c.Member(0).Stats().Reads
			z, err, _ := next()
			reads := c.Member(0).Stats().Reads - before
			st, _, _ := other.Exists(ctx, "/v")
			if zk.CodeOf(err) != step.code || z.Data != step.want || z.Stat != st || reads != step.reads {
				t.Errorf("step %d: got %.9q, %+v, %v after %d reads; want %.9q, %+v, code %d after %d",
					i, z.Data, z.Stat, err, reads, step.want, st, step.code, step.reads)
			}
		}
	})
}

// The loops of one session get their values although their events are queued together.
func TestManyWatchersNeedNoReads(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
		rig.Create(t, ctx, s, "/app/v", zk.Parents)
		var loops []func() (zk.Znode, error, bool)
		for range 20 {
			next, stop := iter.Pull2(s.Sub("/app").WatchValue(ctx, "/v"))
			defer stop()
			next()
			loops = append(loops, next)
		}
		before := c.Member(0).Stats().Reads
		for i := range 50 {
			want := fmt.Sprint(i)
			rig.DoAll(t, ctx, other, zk.OpSet("/app/v", []byte(want), zk.AnyVersion))
			for _, next := range loops {
				if z, err, _ := next(); err != nil || z.Path != "/v" || z.Data != want {
					t.Fatalf("got %+v, %v; want %s at /v", z, err, want)
				}
			}
			synctest.Wait()
		}
		if reads := c.Member(0).Stats().Reads - before; reads != 0 {
			t.Errorf("the member has served %d reads, want 0", reads)
		}
	})
}

// rawWatch sets a watch on /v with the given flags, for a client that reads only
// while the returned function runs. That function returns the events that have
// been waiting, and the size of their messages.
func rawWatch(t *testing.T, ctx context.Context, m *zk.Member, flags int64) func() ([]*remote.Event, int) {
	near, far := net.Pipe()
	conn, messages := remote.NewConn(near), make(chan []byte)
	var running sync.WaitGroup
	running.Go(func() { m.ServeSession(ctx, far, zk.SessionConfig{}) })
	conn.Send(&remote.Hello{})
	_, err := conn.Read(remote.MaxReply)
	must(t, err)
	conn.Pace(time.Minute)
	conn.Send(&remote.Request{Kind: remote.KindWatch, ID: 1, Path: "/v", Watch: remote.WatchNode, N: flags})
	_, err = conn.Read(remote.MaxReply)
	must(t, err)
	running.Go(func() {
		defer close(messages)
		for b, err := conn.Read(remote.MaxReply); err == nil; b, err = conn.Read(remote.MaxReply) {
			messages <- bytes.Clone(b)
		}
	})
	t.Cleanup(func() {
		conn.Close()
		for range messages {
		}
		running.Wait()
	})
	return func() (events []*remote.Event, size int) {
		for {
			synctest.Wait()
			select {
			case b := <-messages:
				if b == nil {
					return events, size
				}
				m, err := remote.ReadResponse(b, func(uint64) bool { return false })
				must(t, err)
				if ev, ok := m.(*remote.Event); ok {
					events, size = append(events, ev), size+len(b)
				}
			default:
				return events, size
			}
		}
	}
}

// A client that has stopped reading costs its member less than if it had not
// asked for values, and then learns that it must read the znode (RS-20).
func TestValuesDoNotPileUpBehindASlowClient(t *testing.T) {
	for _, size := range []int{1, 4 << 10, 5 << 10} {
		rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := rig.Session(t, ctx, c.Member(0))
			rig.Create(t, ctx, s, "/v", 0)
			plain, valued := rawWatch(t, ctx, c.Member(0), 0), rawWatch(t, ctx, c.Member(0), remote.WatchValues)
			for range 40 {
				transact(t, ctx, s, slices.Repeat([]zk.Op{setValue(strings.Repeat("x", size))}, 100)...)
			}
			_, without := plain()
			events, with := valued()
			if last := events[len(events)-1]; with > min(without, 17<<10) || last.Type != watch.EventOverflow || last.Value != nil {
				t.Errorf("values of %d bytes: %d bytes were waiting, ending in %+v; want at most 17 KiB and %d, ending in an overflow",
					size, with, last, without)
			}
			rig.DoAll(t, ctx, s, setValue("a"))
			if events, _ := valued(); len(events) != 1 || events[0].Value == nil {
				t.Errorf("after catching up: got %+v, want one event with a value", events)
			}
		})
	}
}

// The member itself withholds a value, whatever the client would do with it (RS-20).
func TestValueGoesOnlyToASessionThatMayReadIt(t *testing.T) {
	const unreadable = zk.PermAll &^ zk.PermRead
	for name, row := range map[string]struct {
		flags int64
		ops   []zk.Op // nil for a restore
		want  bool
	}{
		"readable":          {remote.WatchValues, []zk.Op{setValue("a")}, true},
		"not asked for":     {0, []zk.Op{setValue("a")}, false},
		"closed afterwards": {remote.WatchValues, []zk.Op{setValue("a"), allowValue(unreadable)}, false},
		"closed in between": {remote.WatchValues, []zk.Op{setValue("a"), allowValue(unreadable), setValue("secret")}, false},
		"replaced": {remote.WatchValues, []zk.Op{setValue("a"), rig.OpDelete("/v"),
			zk.OpCreate("/v", []byte("secret"), 0).WithACL(rig.World(unreadable))}, false},
		"ended by a restore": {remote.WatchValues, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				m := c.Member(0)
				rig.Create(t, ctx, rig.Session(t, ctx, m), "/v", 0)
				var backup bytes.Buffer
				_, err := m.Backup(ctx, &backup)
				must(t, err)
				rig.DoAll(t, ctx, rig.Session(t, ctx, m), setValue("after the backup"))
				received := rawWatch(t, ctx, m, row.flags)
				if row.ops != nil {
					transact(t, ctx, rig.Session(t, ctx, m), row.ops...)
				} else {
					must(t, m.Restore(ctx, &backup))
				}
				events, _ := received()
				mayEndFirst := row.ops == nil
				if !mayEndFirst && !slices.ContainsFunc(events, func(ev *remote.Event) bool { return ev.Path == "/v" }) {
					t.Error("got no event for /v")
				}
				if got := slices.ContainsFunc(events, func(ev *remote.Event) bool { return ev.Value != nil }); got != row.want {
					t.Errorf("a value was sent: %v, want %v", got, row.want)
				}
			})
		})
	}
}
