// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// The traces, at a client of a stand-in listener: all its watches are one
// receiver.
func TestListenerFollowsTheWatchTraces(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		m := cl.Member(0)
		c := rig.Session(t, ctx, m)
		for _, tc := range []struct {
			name string // of the trace
			w    func(w *rig.Conn)
			c    []zk.Op
			want string
		}{
			{"TR-1", func(w *rig.Conn) {
				w.Read(t, ctx, "/x", zk.ErrNoNode)
				w.List(t, ctx, "/x", zk.ErrNoNode)
			}, []zk.Op{rig.OpCreate("/x"), rig.OpDelete("/x")}, ""},
			{"TR-2", func(w *rig.Conn) { w.Exists(t, ctx, "/x", false) }, []zk.Op{rig.OpCreate("/x"), rig.OpSet("/x")}, "1:/x"},
			{"TR-3", func(w *rig.Conn) {
				w.Exists(t, ctx, "/x", true)
				w.Read(t, ctx, "/x", 0)
			}, []zk.Op{rig.OpSet("/x"), rig.OpSet("/x")}, "3:/x"},
			{"TR-4", func(w *rig.Conn) {
				w.Read(t, ctx, "/x", 0)
				w.List(t, ctx, "/x", 0)
				w.List(t, ctx, "/", 0)
			}, []zk.Op{rig.OpDelete("/x"), rig.OpCreate("/x"), rig.OpCreate("/x/k")}, "2:/x 4:/"},
			{"TR-5", func(w *rig.Conn) { w.List(t, ctx, "/x", 0) }, []zk.Op{rig.OpSet("/x/k"), rig.OpSet("/x"), rig.OpDelete("/x/k"), rig.OpCreate("/x/k")}, "4:/x"},
			{"TR-6", func(w *rig.Conn) { w.Read(t, ctx, "/x", 0) }, []zk.Op{rig.OpCreate("/x/j"), rig.OpDelete("/x/j")}, ""},
			{"TR-7", func(w *rig.Conn) { must(t, w.Listener.AddWatch("/x", false)) }, []zk.Op{
				rig.OpSet("/x"), rig.OpDelete("/x/k"), rig.OpCreate("/x/k"), rig.OpDelete("/x/k"), rig.OpDelete("/x"), rig.OpCreate("/x"), rig.OpCreate("/x/k"), rig.OpCreate("/x/k/j"), rig.OpSet("/x/k"), rig.OpDelete("/x/k/j"),
			}, "3:/x 4:/x 4:/x 4:/x 2:/x 1:/x 4:/x"},
			{"TR-8", func(w *rig.Conn) { must(t, w.Listener.AddWatch("/x", true)) },
				[]zk.Op{rig.OpSet("/x"), rig.OpCreate("/x/k/z"), rig.OpSet("/x/k/z"), rig.OpDelete("/x/k/z")}, "3:/x 1:/x/k/z 3:/x/k/z 2:/x/k/z"},
			{"TR-9", func(w *rig.Conn) {
				must(t, w.Listener.AddWatch("/x", true))
				w.List(t, ctx, "/x/k", 0)
			}, []zk.Op{rig.OpCreate("/x/k/z"), rig.OpDelete("/x/k/z")}, "1:/x/k/z 4:/x/k 2:/x/k/z"},
			{"TR-10", func(w *rig.Conn) {
				must(t, w.Listener.AddWatch("/x", true))
				w.Read(t, ctx, "/x/k", 0)
			}, []zk.Op{rig.OpSet("/x/k"), rig.OpSet("/x/k")}, "3:/x/k 3:/x/k"},
			{"TR-11", func(w *rig.Conn) {
				must(t, w.Listener.AddWatch("/x", true))
				must(t, w.Listener.AddWatch("/x", false))
			}, []zk.Op{rig.OpSet("/x"), rig.OpCreate("/x/n"), rig.OpDelete("/x/n")}, "3:/x 1:/x/n 4:/x 2:/x/n 4:/x"},
			{"TR-13", func(w *rig.Conn) { must(t, w.Listener.AddWatch("/m", false)) }, []zk.Op{rig.OpCreate("/m")}, "1:/m"},
			{"TR-14", func(w *rig.Conn) {
				must(t, w.Listener.AddWatch("/m", false))
				must(t, w.Listener.RemoveWatches("/m", zk.WatchTypeAny))
				rig.Wants(t, w.Listener.RemoveWatches("/m", zk.WatchTypeAny), zk.ErrNoWatch)
				rig.Wants(t, w.Listener.CheckWatches("/m", zk.WatchTypeAny), zk.ErrNoWatch)
			}, []zk.Op{rig.OpSet("/m"), rig.OpDelete("/m")}, ""},
		} {
			w := rig.Connect(t, ctx, m, zk.SessionConfig{})
			tc.w(w)
			rig.DoAll(t, ctx, c, tc.c...)
			w.Expect(t, tc.name, tc.want)
			must(t, w.Session.Close())
			w.Expect(t, tc.name+", the end", "session:closed") // WT-36
		}
		if n := m.Stats().Watches; n != 0 {
			t.Errorf("%d entries are left, want 0", n)
		}
		// TR-12: a transaction.
		rig.DoAll(t, ctx, c, rig.OpCreate("/a"))
		w := rig.Connect(t, ctx, m, zk.SessionConfig{})
		w.Read(t, ctx, "/a", 0)
		w.Exists(t, ctx, "/n", false)
		w.List(t, ctx, "/", 0)
		must(t, w.Listener.AddWatch("/", true))
		_, err := c.Txn(ctx, rig.OpSet("/a"), rig.OpSet("/a"), rig.OpCreate("/n"), rig.OpDelete("/n"), rig.OpCreate("/n2"))
		must(t, err)
		w.Expect(t, "TR-12", "3:/a 3:/a 1:/n 4:/ 2:/n 1:/n2")
		// TR-18: ephemerals of a session that is closed.
		w = rig.Connect(t, ctx, m, zk.SessionConfig{})
		s := rig.Session(t, ctx, m)
		rig.Create(t, ctx, s, "/e1", zk.Ephemeral)
		rig.Create(t, ctx, s, "/e2", zk.Ephemeral)
		w.Exists(t, ctx, "/e1", true)
		must(t, w.Listener.AddWatch("/", true))
		must(t, s.Close())
		w.Expect(t, "TR-18", "2:/e1 2:/e2")
		// TR-20: the event, then the reply.
		w = rig.Connect(t, ctx, m, zk.SessionConfig{})
		w.Read(t, ctx, "/x", 0)
		call := w.Listener.Go(ctx, nil, rig.OpSet("/x"))
		<-call.Done
		w.Done <- call
		w.Expect(t, "TR-20", "3:/x ok")
	})
}

// A client that reconnects registers its watches against the last zxid that it
// saw. A watch whose znode has changed since fires at once, with zxid -1 and
// without a permission check. The others are registered. Persistent watches
// never fire for the past (WT-25, WT-32 to WT-34).
func TestSetWatchesFiresWhatChangedAndRegistersTheRest(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		m := cl.Member(0)
		c := rig.Session(t, ctx, m)
		rig.DoAll(t, ctx, c, rig.OpCreate("/x"), rig.OpCreate("/t"))
		const far = 1 << 60
		for _, tc := range []struct {
			name   string
			before []zk.Op // then the client leaves
			away   []zk.Op // while it is away
			since  zk.Zxid // 0: what it has seen
			set    zk.WatchSet
			want   string
			after  []zk.Op
			then   string
		}{
			{"TR-15", nil, []zk.Op{rig.OpSet("/x")}, -1, zk.WatchSet{
				Data: []string{"/x", "/none"}, Exist: []string{"/x", "/none2"}, Child: []string{"/x", "/none3"},
			}, "3:/x 2:/none 1:/x 4:/x 2:/none3", []zk.Op{rig.OpSet("/x"), rig.OpCreate("/x/k"), rig.OpCreate("/none2"), rig.OpCreate("/none"), rig.OpCreate("/none3")}, "1:/none2"},
			{"TR-16", nil, nil, far, zk.WatchSet{Data: []string{"/x"}, Child: []string{"/x"}}, "", []zk.Op{rig.OpSet("/x"), rig.OpCreate("/x/j")}, "3:/x 4:/x"},
			{"TR-17", nil, []zk.Op{rig.OpSet("/x"), rig.OpSet("/t")}, -1, zk.WatchSet{Persistent: []string{"/x", "/np"}, Recursive: []string{"/t"}}, "",
				[]zk.Op{rig.OpCreate("/np"), rig.OpSet("/x"), rig.OpCreate("/t/1")}, "1:/np 3:/x 1:/t/1"},
			{"nothing changed", nil, nil, 0, zk.WatchSet{Data: []string{"/x"}, Exist: []string{"/e"}, Child: []string{"/x"}}, "",
				[]zk.Op{rig.OpCreate("/e"), rig.OpSet("/e"), rig.OpSet("/x"), rig.OpCreate("/x/i")}, "1:/e 3:/x 4:/x"},
			{"nothing changed since it was set", []zk.Op{rig.OpSet("/x")}, nil, 0, zk.WatchSet{Data: []string{"/x"}}, "", []zk.Op{rig.OpSet("/x")}, "3:/x"},
			{"nothing changed since it had a child", []zk.Op{rig.OpCreate("/x/h")}, nil, 0, zk.WatchSet{Child: []string{"/x"}}, "", []zk.Op{rig.OpCreate("/x/g")}, "4:/x"},
			// WT-34
			{"deleted and created again", []zk.Op{rig.OpCreate("/again")}, []zk.Op{rig.OpDelete("/again"), rig.OpCreate("/again")}, 0, zk.WatchSet{Data: []string{"/again"}}, "3:/again", nil, ""},
			{"created and deleted", nil, []zk.Op{rig.OpCreate("/brief"), rig.OpDelete("/brief")}, 0, zk.WatchSet{Exist: []string{"/brief"}}, "", []zk.Op{rig.OpCreate("/brief")}, "1:/brief"},
			{"a child created and deleted", nil, []zk.Op{rig.OpCreate("/t/k"), rig.OpDelete("/t/k")}, 0, zk.WatchSet{Child: []string{"/t"}, Data: []string{"/t"}}, "4:/t", []zk.Op{rig.OpSet("/t")}, "3:/t"},
			{"set often", nil, []zk.Op{rig.OpSet("/t"), rig.OpSet("/t"), rig.OpSet("/t")}, 0, zk.WatchSet{Data: []string{"/t"}}, "3:/t", []zk.Op{rig.OpSet("/t")}, ""},
		} {
			w := rig.Connect(t, ctx, m, zk.SessionConfig{})
			rig.DoAll(t, ctx, c, tc.before...)
			for _, p := range slices.Concat(tc.set.Data, tc.set.Exist) {
				_, _, _, err := w.Listener.Stat(ctx, p, true)
				must(t, err)
			}
			seen := w.Session.LastZxid()
			w.Listener.Detach()
			w.Expect(t, tc.name+", leaving", "session:closed")
			rig.DoAll(t, ctx, c, tc.away...)
			back, err := rig.Attach(ctx, m, w.Session.ID(), w.Listener.Password(), zk.SessionConfig{})
			must(t, err)
			w.Expect(t, tc.name+", away", "") // WT-2, WT-25
			back.Expect(t, tc.name+", back", "")
			if tc.since != 0 {
				seen = tc.since
			}
			must(t, back.Listener.SetWatches(seen, tc.set))
			for _, ev := range back.Events {
				if ev.Zxid != -1 { // WT-18
					t.Errorf("%s: catch-up event %+v, want zxid -1", tc.name, ev)
				}
			}
			back.Expect(t, tc.name, tc.want) // WT-32
			rig.DoAll(t, ctx, c, tc.after...)
			back.Expect(t, tc.name+", afterwards", tc.then)
			must(t, back.Session.Close())
		}
		if n := m.Stats().Watches; n != 0 {
			t.Errorf("%d entries are left, want 0", n)
		}
		// WT-33, WT-24: catch-up asks for no permission; later events do.
		_, err := c.Do(ctx, rig.OpCreate("/secret").WithACL(zk.ACL{Perm: zk.PermAll &^ zk.PermRead, Scheme: "world", ID: "anyone"}))
		must(t, err)
		w := rig.Connect(t, ctx, m, zk.SessionConfig{})
		must(t, w.Listener.SetWatches(0, zk.WatchSet{Data: []string{"/secret"}, Persistent: []string{"/secret"}}))
		rig.DoAll(t, ctx, c, rig.OpSet("/secret"))
		w.Expect(t, "secret", "3:/secret")
		// WT-24: a one-shot watch is consumed even if its event is filtered.
		must(t, w.Listener.SetWatches(1<<60, zk.WatchSet{Data: []string{"/secret"}}))
		must(t, w.Listener.CheckWatches("/secret", zk.WatchTypeData))
		rig.DoAll(t, ctx, c, rig.OpSet("/secret"))
		w.Expect(t, "secret", "")
		rig.Wants(t, w.Listener.CheckWatches("/secret", zk.WatchTypeData), zk.ErrNoWatch)
		// After the session has ended, nothing fires and nothing is registered.
		must(t, w.Session.Close())
		w.Expect(t, "closed", "session:closed")
		rig.Wants(t, w.Listener.SetWatches(0, zk.WatchSet{Data: []string{"/secret"}}), zk.ErrClosed)
		rig.Wants(t, w.Listener.AddWatch("/x", false), zk.ErrClosed)
		w.Expect(t, "closed", "")
	})
}

// Watches are removed and checked by type, at their exact path, and each by
// itself (WT-4, WT-27, WT-29).
func TestWatchesAreRemovedByTypeAndPath(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		m := cl.Member(0)
		c := rig.Session(t, ctx, m)
		rig.DoAll(t, ctx, c, rig.OpCreate("/a"), rig.OpCreate("/a/b"))
		other := rig.Connect(t, ctx, m, zk.SessionConfig{})
		must(t, other.Listener.AddWatch("/a", false))
		types := []zk.WatchType{zk.WatchTypeChildren, zk.WatchTypeData, zk.WatchTypeAny, zk.WatchTypePersistent, zk.WatchTypePersistentRecursive}
		for i, remove := range types {
			if int(remove) != i+1 {
				t.Errorf("type %d has the number %d", i+1, remove)
			}
			w := rig.Connect(t, ctx, m, zk.SessionConfig{})
			w.Read(t, ctx, "/a", 0)
			w.Exists(t, ctx, "/a", true)
			w.List(t, ctx, "/a", 0)
			must(t, w.Listener.AddWatch("/a", false))
			must(t, w.Listener.AddWatch("/a", true))
			if n := m.Stats().Watches; n != 2+5 { // WT-3, WT-39
				t.Errorf("%d entries, want %d", n, 2+5)
			}
			rig.Wants(t, w.Listener.RemoveWatches("/a/b", remove), zk.ErrNoWatch) // WT-29
			must(t, w.Listener.CheckWatches("/a", remove))
			must(t, w.Listener.RemoveWatches("/a", remove))
			rig.Wants(t, w.Listener.RemoveWatches("/a", remove), zk.ErrNoWatch)
			for _, check := range types {
				gone := check == remove || remove == zk.WatchTypeAny
				if err := w.Listener.CheckWatches("/a", check); gone != errors.Is(err, zk.ErrNoWatch) || !gone && err != nil { // WT-4, WT-27
					t.Errorf("without %d, %d: %v; want ErrNoWatch: %t", remove, check, err, gone)
				}
			}
			rig.DoAll(t, ctx, c, rig.OpSet("/a"), rig.OpCreate("/a/c"), rig.OpDelete("/a/c"))
			w.Expect(t, fmt.Sprint("without ", remove), []string{
				"3:/a 1:/a/c 4:/a 2:/a/c 4:/a", "3:/a 1:/a/c 4:/a 2:/a/c 4:/a", "", "3:/a 1:/a/c 4:/a 2:/a/c", "3:/a 4:/a 4:/a",
			}[i])
			rig.Wants(t, w.Listener.RemoveWatches("/a", 9), zk.ErrMarshalling) // WT-27
			must(t, w.Session.Close())
		}
		other.Expect(t, "the other connection", strings.TrimSpace(strings.Repeat("3:/a 4:/a 4:/a ", 5))) // WT-29
		must(t, other.Listener.AddWatch("no path", false))                                               // WT-5
		// Without SessionConfig.Events there is no receiver.
		rig.Wants(t, c.Listener().AddWatch("/a", false), zk.ErrBadArguments)
		_, _, _, err := c.Listener().Read(ctx, "/a", true)
		rig.Wants(t, err, zk.ErrBadArguments)
		rig.Wants(t, c.Listener().CheckWatches("/a", zk.WatchTypeAny), zk.ErrNoWatch)
	})
}

// One connection receives everything in zxid order, while others write on every
// member. Each event precedes the reply of its zxid and the first read that
// shows it. Replies keep their order (CG-2, CG-9, WT-20 to WT-22, TR-20).
func TestListenerClientReceivesInZxidOrder(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		host := (rig.Leader(t, ctx, cl) + 1) % 3
		cl.Network().Latency(0, 3*time.Millisecond)
		setup := rig.Session(t, ctx, cl.Member(host))
		rig.DoAll(t, ctx, setup, rig.OpCreate("/x"), rig.OpCreate("/x/mine"), rig.OpCreate("/x/other"))
		w := rig.Connect(t, ctx, cl.Member(host), zk.SessionConfig{})
		must(t, w.Listener.AddWatch("/x", true))
		var all sync.WaitGroup
		var stop sync.Once
		writing, cancel := context.WithCancel(ctx)
		for i := range 3 {
			s := rig.Session(t, ctx, cl.Member(i))
			all.Go(func() {
				for writing.Err() == nil {
					s.Set(writing, "/x/other", nil, zk.AnyVersion)
				}
			})
		}
		defer all.Wait()
		defer stop.Do(cancel)
		const rounds, batch = 40, 5
		asked, version := 0, int32(0)
		for range rounds {
			for range batch {
				w.Listener.Go(ctx, w.Done, zk.OpSet("/x/mine", fmt.Append(nil, asked), zk.AnyVersion))
				asked++
			}
			// A connection's read waits for the writes before it, and runs
			// where the messages are put in order.
			rig.Eventually(t, "a write was not acknowledged", func() bool {
				w.Pump()
				answers := 0
				for _, f := range w.Sent {
					if !f.Event && f.Text == "ok" {
						answers++
					}
				}
				return answers == asked
			})
			data, st, z, err := w.Listener.Read(ctx, "/x/mine", true)
			must(t, err)
			w.Pump()
			w.Sent = append(w.Sent, rig.Message{Zxid: z, Text: "read " + string(data)})
			version += batch
			if string(data) != fmt.Sprint(asked-1) || st.Version != version { // CG-2
				t.Fatalf("read %q, version %d, after %d writes; want %d at version %d", data, st.Version, asked, asked-1, version)
			}
		}
		stop.Do(cancel)
		all.Wait()
		synctest.Wait()
		w.Pump()
		last, events, own := zk.Zxid(0), 0, 0
		for i, f := range w.Sent {
			if f.Zxid < last { // CG-9, WT-22
				t.Fatalf("message %d, %+v, after zxid %v; want no lower zxid", i, f, last)
			}
			last = f.Zxid
			switch {
			case f.Event:
				events++
				if f.Text == "3:/x/mine" {
					own++
				}
			case f.Text == "ok" && !slices.Contains(w.Sent[max(0, i-3):i], rig.Message{Zxid: f.Zxid, Event: true, Text: "3:/x/mine"}): // WT-20, WT-21, TR-20
				t.Fatalf("message %d: the reply of %v came before its event", i, f.Zxid)
			}
		}
		if own != asked || events < 2*own {
			t.Errorf("%d events, %d of them its own, of %d writes; want one of its own for each write, and at least as many others", events, own, asked)
		}
	})
}

// A connection keeps its session alive by touching it, and moves it to another
// member with the password alone. It is dropped when another connection takes
// the session (WT-2, SS-6, SS-14 to SS-19, TR-22).
func TestListenerClientMovesItsSession(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		l := rig.Leader(t, ctx, cl)
		a, b := cl.Member((l+1)%3), cl.Member((l+2)%3)
		x := rig.Connect(t, ctx, a, zk.SessionConfig{External: true, Timeout: 6 * time.Second, Name: "x"})
		id, password := x.Session.ID(), x.Listener.Password()
		rig.Create(t, ctx, x.Session, "/e", zk.Ephemeral)
		rig.Create(t, ctx, x.Session, "/x", zk.Persistent)
		must(t, x.Listener.AddWatch("/x", false))
		for range 10 { // SS-6: one touch within each timeout is enough
			time.Sleep(3 * time.Second)
			x.Listener.Touch()
		}
		must(t, x.Session.Err())

		// A wrong password, or a session that is not there, harms nobody.
		for _, m := range []*zk.Member{a, b} { // SS-14, SS-16
			_, err := rig.Attach(ctx, m, id, []byte("no"), zk.SessionConfig{})
			rig.Wants(t, err, zk.ErrAuthFailed)
			_, err = rig.Attach(ctx, m, id+1, password, zk.SessionConfig{})
			rig.Wants(t, err, zk.ErrSessionExpired)
		}
		rig.DoAll(t, ctx, x.Session, rig.OpSet("/x"))
		x.Expect(t, "after refused attempts", "3:/x")

		// SS-17: the member waits for the zxid that the client has seen.
		cl.Network().Stall(zktest.Name(l), b.ID())
		rig.DoAll(t, ctx, x.Session, rig.OpSet("/x"))
		seen := x.Session.LastZxid()
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		if err := b.WaitZxid(short, seen); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a member that lags has seen %v: %v, want context.DeadlineExceeded", seen, err)
		}
		cl.Heal()
		must(t, b.WaitZxid(ctx, seen))
		y, err := rig.Attach(ctx, b, id, password, zk.SessionConfig{External: true, Timeout: time.Hour})
		must(t, err)
		if st := y.Session.Timeout(); st != 2*time.Minute { // SS-4
			t.Errorf("timeout %v, want 2m", st)
		}
		list, err := b.Sessions(ctx)
		must(t, err)
		for _, info := range list {
			if info.ID == id && (info.Member != b.ID() || info.Timeout != 2*time.Minute || info.Ephemerals != 1) { // SS-15
				t.Errorf("got %+v, want a session on %v with a timeout of 2m and one ephemeral", info, b.ID())
			}
		}
		// TR-22: a write through the old Session is refused, by its lease or by
		// the state. One through the new Session succeeds.
		_, err = x.Session.Set(ctx, "/x", nil, zk.AnyVersion)
		rig.Wants(t, err, zk.ErrSessionMoved) // SS-18
		rig.DoAll(t, ctx, y.Session, rig.OpSet("/x"))
		<-x.Session.Done()
		rig.Wants(t, x.Session.Err(), zk.ErrSessionMoved)
		x.Expect(t, "the old connection", "3:/x session:closed")
		y.Expect(t, "the new connection", "")
		rig.Wants(t, y.Listener.CheckWatches("/x", zk.WatchTypeAny), zk.ErrNoWatch) // WT-2
		if n := a.Stats().Watches; n != 0 {
			t.Errorf("%d entries are left, want 0", n)
		}

		// SS-16: on the same member, too; SS-19: as often as they like.
		for i := range 6 {
			z, err := rig.Attach(ctx, []*zk.Member{b, b, a}[i%3], id, password, zk.SessionConfig{External: true})
			must(t, err)
			<-y.Session.Done()
			rig.Wants(t, y.Session.Err(), zk.ErrSessionMoved)
			rig.DoAll(t, ctx, z.Session, rig.OpSet("/x"))
			y = z
		}

		// SS-5: between connections it lives on, until its timeout.
		y.Listener.Detach()
		y.Listener.Detach()
		rig.Wants(t, y.Session.Err(), zk.ErrClosed)
		rig.Wants(t, y.Session.Close(), zk.ErrClosed) // it is not closed
		time.Sleep(y.Session.Timeout() / 2)
		o := rig.Session(t, ctx, cl.Member(l))
		if _, ok, _ := o.Exists(ctx, "/e"); !ok {
			t.Error("the ephemeral went with the connection")
		}
		y, err = rig.Attach(ctx, b, id, password, zk.SessionConfig{External: true})
		must(t, err)
		y.Listener.Detach()
		rig.Wants(t, y.Listener.AddWatch("/x", false), zk.ErrClosed) // it has not expired yet
		rig.Wants(t, y.Listener.SetWatches(0, zk.WatchSet{}), zk.ErrClosed)
		_, _, gone, err := o.ExistsW(ctx, "/e")
		must(t, err)
		began := time.Now()
		if ev := rig.Next(t, gone); ev.Type != zk.EventDeleted {
			t.Errorf("got %+v, want EventDeleted", ev)
		}
		if took := time.Since(began); took < y.Session.Timeout()/2 || took > 2*y.Session.Timeout() {
			t.Errorf("it went %v after the last connection, want %v to %v", took, y.Session.Timeout()/2, 2*y.Session.Timeout())
		}
		_, err = rig.Attach(ctx, b, id, password, zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrSessionExpired)
	})
}

// A write that was in flight when its session moved was applied before, or is
// refused by the state (SS-18, SS-21, CG-10).
func TestWriteDuringAMoveIsAppliedOrRefused(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		l := rig.Leader(t, ctx, cl)
		a, b := (l+1)%3, (l+2)%3
		x := rig.Connect(t, ctx, cl.Member(a), zk.SessionConfig{})
		rig.DoAll(t, ctx, x.Session, rig.OpCreate("/x"))
		before := x.Listener.Go(ctx, nil, rig.OpSet("/x"))
		<-before.Done
		must(t, before.Error)
		cl.Isolate(a)
		late := x.Listener.Go(ctx, nil, rig.OpCreate("/late"))
		y, err := rig.Attach(ctx, cl.Member(b), x.Session.ID(), x.Listener.Password(), zk.SessionConfig{})
		must(t, err)
		rig.DoAll(t, ctx, y.Session, rig.OpSet("/x"))
		cl.Heal()
		<-late.Done
		rig.Wants(t, late.Error, zk.ErrSessionMoved) // SS-21
		if zk.MaybeApplied(late.Error) {
			t.Error("the outcome is called unknown")
		}
		must(t, y.Session.Sync(ctx))
		if _, ok, _ := y.Session.Exists(ctx, "/late"); ok {
			t.Error("it was applied all the same")
		}
	})
}

// In a connection's replies null data differs from empty data, each operation
// of a refused transaction has its code, and the reads of a batch come from one
// state (DM-8, DM-24, DM-48, DM-49, DM-58, DM-66).
func TestListenerRepliesMatchZooKeeper(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		w := rig.Connect(t, ctx, cl.Member(0), zk.SessionConfig{})
		rig.DoAll(t, ctx, w.Session, zk.OpCreate("/null", nil, zk.Persistent), zk.OpCreate("/empty", []byte{}, zk.Persistent),
			rig.OpCreate("/d"), rig.OpCreate("/d/2"), rig.OpCreate("/d/1"), rig.OpCreate("/d/1/x"),
			zk.OpCreate("/eph", nil, zk.Ephemeral), zk.OpCreate("/d/eph", nil, zk.Ephemeral), zk.OpCreate("/ep", nil, zk.Ephemeral))
		for path, null := range map[string]bool{"/null": true, "/empty": false} {
			data, st, z, err := w.Listener.Read(ctx, path, false)
			if (data == nil) != null || len(data) != 0 || st.Czxid == 0 || z != w.Session.LastZxid() || err != nil { // DM-24
				t.Errorf("%s: got %v %+v %v %v, want empty data (null: %v) and a Stat, at the session's last zxid", path, data, st, z, err, null)
			}
		}
		for prefix, want := range map[string]string{"": "[/d/eph /ep /eph]", "/ep": "[/ep /eph]", "/d/": "[/d/eph]", "/x": "[]"} {
			if paths, _, err := w.Listener.Ephemerals(ctx, prefix); fmt.Sprint(paths) != want || err != nil { // DM-49
				t.Errorf("ephemerals of %q: %v, %v; want %v", prefix, paths, err, want)
			}
		}
		if n, _, err := w.Listener.Descendants(ctx, "/d"); n != 4 || err != nil { // DM-48
			t.Errorf("%d descendants, %v; want 4", n, err)
		}
		_, _, err := w.Listener.Descendants(ctx, "/none")
		rig.Wants(t, err, zk.ErrNoNode)
		// DM-8: a client's empty path is the root.
		if names, st, _, err := w.Listener.List(ctx, "", true); err != nil || len(names) != 6 || st.NumChildren != 6 {
			t.Errorf("the empty path: %v %+v %v, want 6 children", names, st, err)
		}
		if n, _, err := w.Listener.Descendants(ctx, ""); n != 12 || err != nil {
			t.Errorf("%d descendants of the empty path, %v; want 12", n, err)
		}
		rig.DoAll(t, ctx, w.Session, rig.OpCreate("/top"))
		w.Expect(t, "a child of the empty path", "4:/")

		call := <-w.Listener.Go(ctx, nil, rig.OpSet("/d"), rig.OpCreate("/d/3"), rig.OpDelete("/none"), rig.OpCreate("/d/4")).Done
		if !slices.Equal(call.Codes, []zk.Code{0, 0, zk.ErrNoNode, zk.ErrInconsistent}) || call.Zxid != w.Session.LastZxid() || call.Results != nil { // DM-58
			t.Errorf("got %+v, want ErrNoNode at the third step, the session's last zxid and no results", call)
		}
		rig.Wants(t, call.Error, zk.ErrNoNode)
		call = <-w.Listener.Go(ctx, nil).Done
		if call.Error != nil || len(call.Codes) != 0 || call.Zxid != w.Session.LastZxid() { // DM-60
			t.Errorf("got %+v, want success at the session's last zxid", call)
		}
		results, z, err := w.Listener.MultiRead(ctx, zk.ReadRequest{Path: "/null"}, zk.ReadRequest{Path: "/none"}, zk.ReadRequest{Path: "/d", Children: true}, zk.ReadRequest{Path: "/empty"})
		must(t, err)
		if results[0].Data != nil || results[0].Code != 0 || results[1].Code != zk.ErrNoNode || fmt.Sprint(results[2].Names) != "[1 2 eph]" || results[3].Data == nil || z != w.Session.LastZxid() { // DM-66
			t.Errorf("%+v at %v; want null data, ErrNoNode, [1 2 eph] and data, at %v", results, z, w.Session.LastZxid())
		}
		// A request that cannot be sent fails at once. A notification for which
		// there is no room is dropped.
		call = <-w.Listener.Go(ctx, nil, zk.OpSet("/d", make([]byte, 2<<20), zk.AnyVersion)).Done
		rig.Wants(t, call.Error, zk.ErrTooLarge)
		nobody := make(chan *zk.Call)
		w.Listener.Go(ctx, nobody, rig.OpSet("/d"))
		<-w.Listener.Go(ctx, nil, rig.OpSet("/d")).Done
		// SS-13, SS-32: nothing is executed after a close.
		closing := make(chan error, 1)
		first := w.Listener.Go(ctx, nil, rig.OpCreate("/before"))
		go func() { closing <- w.Session.Close() }()
		must(t, <-closing)
		call = <-w.Listener.Go(ctx, nil, rig.OpCreate("/behind")).Done
		rig.Wants(t, call.Error, zk.ErrClosed)
		must(t, (<-first.Done).Error)
	})
}

// Of the writes that a closing member fails, only those in a batch may have
// been applied.
func TestListenerWritesAtCloseAreUnknownOnlyIfSent(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		host := (rig.Leader(t, ctx, cl) + 1) % 3
		w := rig.Connect(t, ctx, cl.Member(host), zk.SessionConfig{})
		cl.Isolate(host)
		first := w.Listener.Go(ctx, nil, rig.OpCreate("/first"))
		synctest.Wait() // it is in a batch
		second := w.Listener.Go(ctx, nil, rig.OpCreate("/second"))
		must(t, cl.Crash(host))
		for _, tc := range []struct {
			call  *zk.Call
			maybe bool
		}{{first, true}, {second, false}} {
			<-tc.call.Done
			rig.Wants(t, tc.call.Error, zk.ErrClosed)
			if zk.MaybeApplied(tc.call.Error) != tc.maybe {
				t.Errorf("%v: got %v, want MaybeApplied to be %v", tc.call.Ops, tc.call.Error, tc.maybe)
			}
		}
		w.Expect(t, "the end", "session:closed") // WT-36
	})
}

// A session of a listener is told of its end even if it never watched anything
// (WT-36).
func TestListenerClientWithoutWatchesLearnsOfItsEnd(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, cl *zktest.Cluster) {
		w := rig.Connect(t, ctx, cl.Member(0), zk.SessionConfig{})
		must(t, cl.Expire(ctx, w.Session))
		w.Expect(t, "the end", "session:expired")
	})
}
