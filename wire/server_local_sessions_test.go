// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

func localSessions(upgrade bool) func(*Server) {
	return func(s *Server) {
		s.LocalSessions, s.UpgradeLocalSessions, s.ReadOnly, s.Words = true, upgrade, true, []string{"*"}
	}
}

// wantExpired fails unless the session is answered as expired at the port of member i.
func (e *ensemble) wantExpired(i int, r *rawClient) {
	e.t.Helper()
	d := e.dial(i)
	if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: r.session, Password: r.password,
		HasReadOnly: true}) || d.session != 0 || d.timeout != 0 {
		e.t.Errorf("session %#x is not answered as expired: %+v", r.session, d)
	}
	d.wantClosed()
}

// sessionCounts returns the numbers of local sessions and of the ensemble's, as
// mntr reports them.
func (e *ensemble) sessionCounts(i int) string {
	e.t.Helper()
	var local, global int
	for line := range strings.Lines(e.dial(i).word("mntr")) {
		fmt.Sscanf(line, "zk_local_sessions\t%d", &local)
		fmt.Sscanf(line, "zk_global_sessions\t%d", &global)
	}
	return fmt.Sprint(local, "+", global)
}

// step appends an operation of a multi.
func (r multiRequest) step(op zkproto.Opcode, body []byte) multiRequest {
	return append(zkproto.MultiHeader{Op: op, Code: -1}.Append(r), body...)
}

type multiRequest []byte

// codes reads a multi's answer: each operation's error, or 0.
func codes(t *testing.T, p *reply) string {
	t.Helper()
	var list []string
	for {
		var h zkproto.MultiHeader
		h.Decode(p.Decoder)
		if h.Done || p.Err() != nil {
			must(t, p.Err())
			return strings.Join(list, " ")
		}
		code := int32(0)
		switch h.Op {
		case zkproto.OpError:
			code = p.Int()
		case zkproto.OpCreate:
			p.Text()
		case zkproto.OpSetData:
			p.Stat()
		}
		list = append(list, fmt.Sprint(code))
	}
}

// Only its own server knows a local session. No log entry opens, renews,
// expires or closes it, no other server attaches it, and it owns no ephemerals.
// Otherwise it is like any session (SS-22, SS-23, SS-25, DM-67).
func TestLocalSessionsStayOutOfTheLog(t *testing.T) {
	bubble(t, 3, zktest.Config{}, localSessions(false), func(t *testing.T, e *ensemble) {
		m := e.Member(0)
		before := m.Stats()
		c := e.open(0)
		o := e.open(1)
		for range 10 {
			time.Sleep(3 * time.Second)
			c.want(0, zkproto.OpPing, nil)
			o.want(0, zkproto.OpPing, nil)
		}
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "u:p"))
		silent := e.open(0)
		silent.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/p", true))
		if got := e.sessionCounts(0); got != "2+0" {
			t.Errorf("sessions %s, want %q", got, "2+0")
		}
		for range 5 {
			time.Sleep(3 * time.Second)
			c.want(0, zkproto.OpPing, nil)
			o.want(0, zkproto.OpPing, nil)
		}
		silent.wantClosed()
		if got := e.sessionCounts(0); got != "1+0" {
			t.Errorf("sessions %s, want %q", got, "1+0")
		}
		q := e.open(0)
		q.want(0, zkproto.OpCloseSession, nil)
		q.wantClosed()
		if st := m.Stats(); st.Applied != before.Applied || st.Watches != 0 {
			t.Errorf("%v applied, and before %v; %d watches; want no change and no watch", st.Applied, before.Applied, st.Watches)
		}

		c.want(0, zkproto.OpCreate, createBody("/p", "", 0))
		o.want(0, zkproto.OpSync, path("/"))
		o.want(0, zkproto.OpGetData, pathWatch("/p", true))
		c.want(0, zkproto.OpCreateContainer, createBody("/p/c", "", 4))
		c.want(0, zkproto.OpCreateTTL, createTTL("/p/t", 5, 100_000))
		c.want(0, zkproto.OpCreate2, createBody("/p/s", "", 2))
		c.want(0, zkproto.OpSetACL, setACLBody("/p/s0000000002", []zk.ACL{{Perm: zk.PermAll, Scheme: "auth"}}, 0))
		p := c.want(0, zkproto.OpMulti,
			zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCheck, pathVersion("/p", 0)).step(zkproto.OpSetData,
				setBody("/p", "x", 0))))
		if p.Zxid != int64(m.Applied()) {
			t.Errorf("zxid %d, want %d", p.Zxid, int64(m.Applied()))
		}
		o.want(0, zkproto.OpSync, path("/"))
		if ev := o.takeEvents(); ev != "3:/p" {
			t.Errorf("events %q, want %q", ev, "3:/p")
		}
		o.want(zk.ErrNoAuth, zkproto.OpGetData, pathWatch("/p/s0000000002", false))
		for op, body := range map[zkproto.Opcode][]byte{
			zkproto.OpCreate: createBody("/e", "", 1), zkproto.OpCreate2: createBody("/e-", "", 3),
		} {
			c.want(zk.ErrEphemeralOnLocalSession, op, body)
		}
		p = c.want(0, zkproto.OpMulti,
			zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCreate,
				createBody("/x", "", 0)).step(zkproto.OpCreate, createBody("/x/e", "", 1)).step(zkproto.OpDelete,
				pathVersion("/p", -1))))
		if got := codes(t, &p); got != "0 -120 -2" {
			t.Errorf("multi: %s, want %q", got, "0 -120 -2")
		}
		c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/x", false))
		if p := c.want(0, zkproto.OpGetEphemerals, path("/")); p.Count(4) != 0 {
			t.Error("a local session has ephemerals")
		}
		applied := m.Applied()

		// It is attached again on its own server, after a break, or by a
		// connection that replaces another.
		c.want(0, zkproto.OpGetData, pathWatch("/p", true))
		c.nc.Close()
		eventually(t, "the watch is gone", func() bool { return m.Stats().Watches == 0 })
		time.Sleep(8 * time.Second)
		d := e.attach(0, c, int64(applied))
		d.want(zk.ErrNoAuth, zkproto.OpGetData, pathWatch("/p/s0000000002", false)) // it has to authenticate again
		again := e.attach(0, c, int64(applied))
		d.wantClosed()
		d = e.dial(0)
		// SS-14
		if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: c.session,
			Password: make([]byte, zkproto.PasswordSize), HasReadOnly: true}) || d.session != 0 {
			t.Error("attached with a wrong password")
		}
		again.want(0, zkproto.OpSetWatches, watchesBody(int64(applied), []string{"/p"}, nil, nil))
		if m.Applied() != applied {
			t.Errorf("attaching took %v, want no zxid", m.Applied()-applied)
		}
		again.want(0, zkproto.OpSetData, setBody("/p", "", -1))
		if ev := again.takeEvents(); ev != "3:/p" {
			t.Errorf("events %q, want %q", ev, "3:/p")
		}
		e.wantExpired(1, again)
		again.want(0, zkproto.OpPing, nil) // and continues here
		again.nc.Close()
		time.Sleep(14 * time.Second)
		e.wantExpired(0, again)
	})
}

// With UpgradeLocalSessions the first ephemeral makes a local session global.
// No request is lost or reordered, and the session can then move (SS-23, SS-24,
// SS-25, DM-67).
func TestLocalSessionsAreUpgraded(t *testing.T) {
	bubble(t, 3, zktest.Config{}, localSessions(true), func(t *testing.T, e *ensemble) {
		c, o := e.open(0), e.open(0)
		c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/e", true))
		c.want(0, zkproto.OpAddWatch, pathVersion("/w", 1))
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "u:p"))
		o.want(0, zkproto.OpCreate, createBody("/w", "", 0))
		for op, body := range map[zkproto.Opcode][]byte{
			// SS-23: these upgrade nothing
			zkproto.OpCreateTTL: createTTL("/t", 1, -1), zkproto.OpCreateContainer: createBody("/c", "", 1),
		} {
			if p := o.call(op, body); p.Code != zk.ErrBadArguments && p.Code != zk.ErrEphemeralOnLocalSession {
				t.Errorf("request of type %d: %v, want ErrBadArguments or ErrEphemeralOnLocalSession", op, p.Code)
			}
		}
		o.want(0, zkproto.OpMulti,
			zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCreate,
				createBody("/w/o", "", 0)).step(zkproto.OpSetData, setBody("/w", "", 0))))
		if got := e.sessionCounts(0); got != "2+0" {
			t.Errorf("sessions %s, want %q", got, "2+0")
		}
		before := e.Member(0).Applied()
		requests := []struct {
			op   zkproto.Opcode
			body []byte
		}{
			{zkproto.OpSetData, setBody("/w", "", 1)}, {zkproto.OpGetData, pathWatch("/w", false)},
			{zkproto.OpCreate, createBody("/w/s", "", 2)},
			{zkproto.OpCreate2, createBody("/e", "", 1)}, {zkproto.OpCreate, createBody("/w/s", "", 3)},
			{zkproto.OpGetEphemerals, path("/")}, {zkproto.OpSetData, setBody("/w", "", 2)},
		}
		for i, q := range requests {
			c.send(append(zkproto.RequestHeader{Xid: int32(i), Op: q.op}.Append(nil), q.body...))
		}
		last := int64(0)
		for i := range requests {
			p := c.reply()
			if p.Xid != int32(i) || p.Code != 0 || p.Zxid < last {
				t.Fatalf("answer %d: %x; want that xid, code 0, and a zxid of at least %d", i, p.raw, last)
			}
			last = p.Zxid
			if i == 5 {
				if got := strings.Join(p.Texts(), " "); got != "/e /w/s0000000002" {
					t.Errorf("ephemerals %q, want %q", got, "/e /w/s0000000002")
				}
			}
		}
		if last != int64(before)+6 { // five writes and the upgrade
			t.Errorf("zxid %d, and before %v; want %d", last, before, int64(before)+6)
		}
		if got := strings.Join(c.events,
			" "); got != "1:/w 1:/w/o 3:/w 3:/w 1:/w/s0000000001 1:/e 1:/w/s0000000002 3:/w" {
			t.Errorf("events %q, want %q", got, "1:/w 1:/w/o 3:/w 3:/w 1:/w/s0000000001 1:/e 1:/w/s0000000002 3:/w")
		}
		if got := e.sessionCounts(0); got != "1+1" {
			t.Errorf("sessions %s, want %q", got, "1+1")
		}
		list, err := e.Member(0).Sessions(e.ctx)
		if err != nil || len(list) != 1 || list[0].ID != zk.SessionID(c.session) || list[0].Timeout != 10*time.Second {
			t.Errorf("sessions %+v, %v; want only %#x, with 10s", list, err, c.session)
		}
		p := o.want(0, zkproto.OpMulti,
			zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCreate,
				createBody("/m", "", 0)).step(zkproto.OpCreate, createBody("/m/e", "", 1))))
		if got := codes(t, &p); got != "0 0" {
			t.Errorf("multi: %s, want %q", got, "0 0")
		}
		p = o.want(0, zkproto.OpMulti,
			zkproto.MultiEnd.Append(multiRequest{}.step(zkproto.OpCreate, createBody("/m/e", "", 1))))
		if got := codes(t, &p); got != "-110" {
			t.Errorf("multi: %s, want %q", got, "-110")
		}
		e.wantExpired(1, e.open(0)) // a session without ephemerals stays local
		for range 10 {
			time.Sleep(3 * time.Second)
			c.want(0, zkproto.OpPing, nil)
		}
		o.wantClosed() // it fell silent, and the leader expired it
		c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/m/e", false))

		d := e.attach(1, c, last)
		c.events = nil
		for b := c.receive(); b != nil; b = c.receive() {
		}
		if p := d.want(0, zkproto.OpGetEphemerals, path("/")); strings.Join(p.Texts(), " ") != "/e /w/s0000000002" {
			t.Error("got other ephemerals after a move, want the same two")
		}
		must(t, e.Crash(0))
		d.want(0, zkproto.OpSync, path("/"))
		f := e.attach(2, d, 0)
		f.want(0, zkproto.OpExists, pathWatch("/e", false))
		f.want(0, zkproto.OpCloseSession, nil)
		l := e.open(1)
		l.want(0, zkproto.OpSync, path("/"))
		l.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/e", false))
	})
}

// While the member cannot reach the leader, requests and the upgrade wait, and
// are applied later. A full queue refuses the request but keeps the session
// (SS-24).
func TestLocalSessionUpgradeWaitsForLeader(t *testing.T) {
	bubble(t, 3, zktest.Config{Base: zk.Config{MaxQueuedWrites: 8}}, func(s *Server) {
		localSessions(true)(s)
		s.LeaderGrace = time.Hour
	}, func(t *testing.T, e *ensemble) {
		i := (e.leader() + 1) % 3
		c, o := e.open(i), e.open(i)
		o.want(0, zkproto.OpCreate, createBody("/o", "", 0))
		e.Isolate(i)
		c.send(append(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpCreate}.Append(nil), createBody("/e", "", 1)...))
		synctest.Wait()
		const n = 20
		for k := range int32(n) {
			o.send(append(zkproto.RequestHeader{Xid: k, Op: zkproto.OpSetData}.Append(nil), setBody("/o", "", -1)...))
		}
		synctest.Wait()
		o.send(append(zkproto.RequestHeader{Xid: n, Op: zkproto.OpCreate}.Append(nil), createBody("/o/e", "", 1)...))
		synctest.Wait()
		e.Heal()
		if p := c.reply(); p.Xid != 1 || p.Code != 0 {
			t.Errorf("answer %x, want xid 1 and code 0", p.raw)
		}
		throttled := 0
		for k := range int32(n + 1) {
			p := o.reply()
			if p.Xid != k || p.Code != 0 && p.Code != zk.ErrBadArguments {
				t.Errorf("answer %d: %x; want that xid, with success or ErrBadArguments", k, p.raw)
			}
			if p.Code == zk.ErrBadArguments {
				throttled++
			}
			if k == n && p.Code != zk.ErrBadArguments {
				t.Errorf("the ephemeral: %v, want ErrBadArguments", p.Code)
			}
		}
		if throttled == 0 || throttled == n+1 {
			t.Errorf("%d requests refused; want some, but not all %d", throttled, n+1)
		}
		o.want(0, zkproto.OpCreate, createBody("/oe", "", 1))
		c.want(0, zkproto.OpExists, pathWatch("/e", false))
	})
}

// Local sessions lose their connections without a leader. In read-only mode
// their own member attaches them for reading. Other members call them expired,
// so that their clients open new ones (SS-26 to SS-30, OP-60).
func TestLocalSessionsAreReadOnlyWithoutQuorum(t *testing.T) {
	bubble(t, 3, zktest.Config{}, localSessions(false), func(t *testing.T, e *ensemble) {
		c, late, foreign := e.open(0), e.open(0), e.open(1)
		c.want(0, zkproto.OpCreate, createBody("/x", "data", 0))
		e.Isolate(0)
		c.wantClosed()
		late.wantClosed()
		s := e.servers[0]
		eventually(t, "read-only service", func() bool { return s.state.now() == servingReadOnly })
		d := e.dial(0)
		if d.connect(zkproto.ConnectRequest{
			Timeout: 10_000, Session: c.session, Password: c.password, HasReadOnly: true,
		}) {
			t.Error("attached for reading, which it did not ask for")
		}
		d = e.dial(0)
		if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: foreign.session, Password: foreign.password,
			ReadOnly: true, HasReadOnly: true}) || d.session != 0 {
			t.Error("another member's local session is not answered as expired")
		}
		d = e.dial(0)
		if d.connect(zkproto.ConnectRequest{
			Timeout: 10_000, Session: 1<<56 | 99, Password: c.password, ReadOnly: true, HasReadOnly: true,
		}) {
			t.Error("a session that the ensemble may have is answered")
		}
		d = e.dial(0)
		if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: c.session, Password: c.password, ReadOnly: true,
			HasReadOnly: true}) || !d.readOnly || d.session != c.session {
			t.Fatal("a local session's own member does not attach it")
		}
		for range 5 {
			time.Sleep(3 * time.Second)
			d.want(0, zkproto.OpGetData, pathWatch("/x", false))
			d.want(zk.ErrNotReadOnly, zkproto.OpSetData, setBody("/x", "", -1))
			d.want(zk.ErrNotReadOnly, zkproto.OpSync, path("/"))
		}
		r := e.dial(0)
		if !r.connect(zkproto.ConnectRequest{Timeout: 10_000, ReadOnly: true, HasReadOnly: true}) || !r.readOnly {
			t.Fatal("no read-only session")
		}
		r.want(0, zkproto.OpGetData, pathWatch("/x", false))
		r.want(zk.ErrNotReadOnly, zkproto.OpCreate, createBody("/e", "", 1))
		if got := e.sessionCounts(0); got != "2+0" { // late has expired
			t.Errorf("sessions %s, want %q", got, "2+0")
		}
		e.Heal()
		r.wantClosed()
		d.wantClosed()
		eventually(t, "serving again", func() bool { return s.state.now() == servingAll })
		again := e.attach(0, c, 0)
		again.want(0, zkproto.OpSetData, setBody("/x", "", -1))
		for range 5 {
			time.Sleep(3 * time.Second)
			again.want(0, zkproto.OpPing, nil)
		}
		e.wantExpired(0, late)
	})
}

// A server that shuts down replies to its local sessions. Another server of the
// same member can attach them, and no other member can. A member that cannot
// reach its leader disconnects their clients (SS-22, D15).
func TestLocalSessionsSurviveServerShutdown(t *testing.T) {
	bubble(t, 3, zktest.Config{}, localSessions(true), func(t *testing.T, e *ensemble) {
		c, up := e.open(0), e.open(0)
		c.want(0, zkproto.OpCreate, createBody("/p", "", 0))
		const n = 50
		for i := range int32(n) {
			c.send(append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpSetData}.Append(nil), setBody("/p", "", -1)...))
			up.send(append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpCreate}.Append(nil),
				createBody(fmt.Sprint("/p/", i), "", 1)...))
		}
		synctest.Wait()
		must(t, e.servers[0].Shutdown(e.ctx))
		for _, r := range []*rawClient{c, up} {
			for i := range int32(n) {
				if p := r.reply(); p.Xid != i || p.Code != 0 {
					t.Fatalf("answer %x, want xid %d and code 0", p.raw, i)
				}
			}
			r.wantClosed()
		}
		e.wantExpired(1, c)
		moved := e.attach(1, up, 0)
		if p := moved.want(0, zkproto.OpGetEphemerals, path("/")); len(p.Texts()) != n {
			t.Error("ephemerals are missing")
		}
		s := &Server{Member: e.Member(0), Logger: slog.New(slog.DiscardHandler), LocalSessions: true}
		ended := make(chan error, 1)
		go func() { ended <- s.Serve(memListener{e.net.Host("another")}) }()
		eventually(t, "serving", func() bool { return s.state.now() == servingAll })
		nc, err := e.net.Host("client").Dial(e.ctx, "another")
		must(t, err)
		d := newRawClient(t, nc)
		if !d.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: c.session, Password: c.password,
			HasReadOnly: true}) || d.session != c.session {
			t.Error("not attached at another server of its member")
		}
		d.want(0, zkproto.OpSetData, setBody("/p", "", n))
		must(t, s.Shutdown(e.ctx))
		if err := <-ended; err != ErrServerClosed {
			t.Errorf("Serve: %v, want ErrServerClosed", err)
		}

		l := e.leader()
		f := (l + 1) % 3
		if f == 0 {
			f = (l + 2) % 3
		}
		u := e.open(f)
		e.Network().Cut(zktest.Name(f), zktest.Name(l))
		e.Network().Cut(zktest.Name(f), zktest.Name(3-l-f)) // or that one would take over
		began := time.Now()
		for b := []byte{}; b != nil && time.Since(began) < time.Minute; b = u.receive() {
			time.Sleep(500 * time.Millisecond)
			u.nc.Write([]byte{0, 0, 0, 8, 0xff, 0xff, 0xff, 0xfe, 0, 0, 0, 11})
		}
		if took := time.Since(began); took > 12*time.Second {
			t.Errorf("its client was disconnected after %v, want at most 12s", took)
		}
		e.Heal()
	})
}
