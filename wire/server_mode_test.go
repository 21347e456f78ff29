// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// A member without a leader refuses a new client at once, so that it tries the
// next one. Clients do not notice a leadership transfer (WP-16).
func TestNewClientsAreRefusedWithoutLeader(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		l := e.leader()
		asked := make(chan *rawClient)
		go func() {
			r := e.dial(l)
			r.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true})
			asked <- r
		}()
		must(t, e.Member(l).TransferLeadership(e.ctx, ""))
		if r := <-asked; r.session == 0 {
			t.Error("no session during a leadership transfer")
		}
		l = e.leader()
		for _, i := range []int{l, (l + 1) % 3} {
			e.Isolate(i)
			for since := time.Duration(0); since < 4*time.Second; since += 500 * time.Millisecond {
				began := time.Now()
				r := e.dial(i)
				if r.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) {
					t.Fatal("got a session without a quorum, want a refusal")
				}
				// a follower may take 3 s to notice
				if took := time.Since(began); took > 3*time.Second+catchUp || since > 3*time.Second && took > 0 {
					t.Errorf("%v after the partition, the refusal took %v; want at most %v, and at once from 3s on", since, took, 3*time.Second+catchUp)
				}
				time.Sleep(500 * time.Millisecond)
			}
			e.Heal()
			eventually(t, "serving", func() bool { return e.servers[i].state.now() == servingAll })
		}
	})
}

// Without a quorum the server closes connections and refuses new ones, and the
// words say so. It resumes when the quorum is back (WP-16, WP-63, OP-60, P8).
func TestServerClosesConnectionsWithoutQuorum(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(s *Server) { s.Words = []string{"*"} }, func(t *testing.T, e *ensemble) {
		c, d := e.open(0), e.open(1)
		c.want(0, zkproto.OpCreate, createBody("/e", "", 1))
		seen := c.call(zkproto.OpPing, nil).Zxid
		for i := range 3 {
			e.Isolate(i)
		}
		began := time.Now()
		c.wantClosed()
		d.wantClosed()
		if took := time.Since(began); took > 6*time.Second { // before the sessions' timeout, which closes them too
			t.Errorf("it took %v, want at most 6s", took)
		}
		n := e.dial(0)
		if n.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) {
			t.Error("got a session without a quorum, want a refusal")
		}
		n = e.dial(0)
		if n.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true, ReadOnly: true}) { // SS-26: disabled
			t.Error("got a read-only session without Server.ReadOnly")
		}
		for w, want := range map[string]string{
			"srvr": notServing + "\n", "isro": "null", "ruok": "imok", "mntr": notServing + "\n", "hash": notServing,
			"gtmk": "306",
		} {
			if got := e.dial(0).word(w); got != want {
				t.Errorf("%s: got %q, want %q", w, got, want)
			}
		}
		e.Heal()
		for _, s := range e.servers {
			eventually(t, "serving again", func() bool { return s.state.now() == servingAll })
		}
		again := e.attach(0, c, seen) // SS-11
		again.want(0, zkproto.OpExists, pathWatch("/e", false))
	})
}

// With ReadOnly and no quorum, clients that ask for it can read, watch, ping
// and close, and nothing else (SS-25 to SS-30).
func TestReadOnlyServerServesReadsWithoutQuorum(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(s *Server) {
		s.ReadOnly, s.Words = true, []string{"*"}
	}, func(t *testing.T, e *ensemble) {
		c := e.open(0)
		c.want(0, zkproto.OpCreate, createBody("/x", "data", 0))
		if got := e.dial(0).word("isro"); got != "rw" {
			t.Errorf("isro: %q, want %q", got, "rw")
		}
		for i := range 3 {
			e.Isolate(i)
		}
		c.wantClosed()
		s := e.servers[0]
		eventually(t, "read-only service", func() bool { return s.state.now() == servingReadOnly })
		for what, q := range map[string]zkproto.ConnectRequest{ // SS-27, SS-29
			"does not ask for it": {Timeout: 10_000, HasReadOnly: true},
			"cannot ask for it":   {Timeout: 10_000},
			"has a session": {Timeout: 10_000, Session: c.session, Password: c.password, ReadOnly: true,
				HasReadOnly: true},
		} {
			if e.dial(0).connect(q) {
				t.Errorf("a client that %s was accepted", what)
			}
		}
		r := e.dial(0)
		if !r.connect(zkproto.ConnectRequest{Timeout: 10_000, ReadOnly: true, HasReadOnly: true}) || !r.readOnly ||
			r.session == 0 || r.timeout != 10_000 {
			t.Fatalf("no read-only session: %+v", r)
		}
		if p := r.want(0, zkproto.OpGetData, pathWatch("/x", true)); string(p.Buffer()) != "data" {
			t.Error("the read-only session reads other data, want \"data\"")
		}
		r.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/none", true))
		r.want(0, zkproto.OpPing, nil)
		r.want(0, zkproto.OpAddWatch, pathVersion("/x", 0))
		r.want(0, zkproto.OpSetWatches, watchesBody(1<<62, []string{"/x"}, nil, nil))
		r.want(0, zkproto.OpAuth, authBodyOf("digest", "u:p"))
		if p := r.want(0, zkproto.OpGetEphemerals, path("/")); p.Count(4) != 0 {
			t.Error("a local session has ephemerals")
		}
		multi := append(zkproto.MultiHeader{Op: zkproto.OpDelete, Code: -1}.Append(nil), pathVersion("/x", -1)...)
		for op, body := range map[zkproto.Opcode][]byte{
			zkproto.OpCreate: createBody("/y", "", 0), zkproto.OpCreate2: createBody("/y", "", 1),
			zkproto.OpCreateContainer: createBody("/y", "", 4), zkproto.OpCreateTTL: createTTL("/y", 5, 100),
			zkproto.OpDelete: pathVersion("/x", -1), zkproto.OpSetData: setBody("/x", "", -1),
			zkproto.OpSetACL: setACLBody("/x", openACL, -1),
			zkproto.OpMulti:  zkproto.MultiEnd.Append(multi), zkproto.OpSync: path("/x"),
		} {
			r.want(zk.ErrNotReadOnly, op, body)
		}
		if text := e.dial(0).word("isro"); text != "ro" {
			t.Errorf("isro: %q, want %q", text, "ro")
		}
		if text := e.dial(0).word("srvr"); !strings.Contains(text,
			"\nREAD-ONLY mode; serving only read-only clients\n") || !strings.Contains(text, "\nMode: read-only\n") {
			t.Errorf("srvr: %q, want it to say that it is read-only", text)
		}
		if text := e.dial(0).word("mntr"); !strings.Contains(text, "zk_local_sessions\t1\n") { // SS-25
			t.Errorf("mntr: %q, want zk_local_sessions 1", text)
		}
		q := e.dial(0)
		if !q.connect(zkproto.ConnectRequest{Timeout: 10_000, ReadOnly: true, HasReadOnly: true}) {
			t.Fatal("a read-only client was not accepted")
		}
		q.want(0, zkproto.OpCloseSession, nil)
		q.wantClosed()
		e.Heal()
		r.wantClosed() // SS-30
		eventually(t, "serving again", func() bool { return s.state.now() == servingAll })
		eventually(t, "its watches are gone", func() bool { return s.Member.Stats().Watches == 0 }) // WT-2
		again := e.attach(0, c, 0)
		again.want(0, zkproto.OpSetData, setBody("/x", "", -1))
		n := e.dial(0)
		if !n.connect(zkproto.ConnectRequest{Timeout: 10_000, Session: r.session, Password: r.password, ReadOnly: true,
			HasReadOnly: true}) || n.session != 0 {
			t.Error("a local session survived")
		}
	})
}

// Ready returns when the server serves, or when the context, the server or the
// member ends.
func TestReadyWaitsForLeader(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		s := &Server{Member: e.Member(0)}
		must(t, s.Ready(e.ctx)) // without a port yet
		must(t, s.Close())
		want(t, s.Ready(e.ctx), ErrServerClosed)
		must(t, e.Crash(1))
		must(t, e.Crash(2))
		eventually(t, "no leader", func() bool { _, known := e.Member(0).Leader(); return !known })
		alone := &Server{Member: e.Member(0)}
		defer alone.Close()
		short, cancel := context.WithTimeout(e.ctx, 50*time.Millisecond)
		defer cancel()
		want(t, alone.Ready(short), context.DeadlineExceeded)
		ended := make(chan error, 1)
		go func() { ended <- alone.Ready(e.ctx) }()
		must(t, e.Crash(0))
		want(t, <-ended, zk.ErrClosed)
	})
}
