// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"fmt"
	"io"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// do makes one change of the traces: "+" creates, "-" deletes, "=" sets, "a"
// sets the ACL.
func (r *rawClient) do(changes ...string) {
	r.t.Helper()
	for _, ch := range changes {
		switch p := ch[1:]; ch[0] {
		case '+':
			r.want(0, zkproto.OpCreate, createBody(p, "", 0))
		case '-':
			r.want(0, zkproto.OpDelete, pathVersion(p, -1))
		case '=':
			r.want(0, zkproto.OpSetData, setBody(p, "", -1))
		case 'a':
			r.want(0, zkproto.OpSetACL, setACLBody(p, openACL, -1))
		}
	}
}

// The traces of docs/internals/spec/watches-sessions.md hold between two connections
// (WT-1 to WT-11, WT-13 to WT-15, DM-34, WT-17, WT-20 to WT-23, WT-27).
func TestWatchTracesMatchTheSpec(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	get := func(r *rawClient, p string, code zk.Code) {
		r.t.Helper()
		r.want(code, zkproto.OpGetData, pathWatch(p, true))
	}
	list := func(r *rawClient, p string, code zk.Code) {
		r.t.Helper()
		r.want(code, zkproto.OpGetChildren2, pathWatch(p, true))
	}
	exists := func(r *rawClient, p string, code zk.Code) {
		r.t.Helper()
		r.want(code, zkproto.OpExists, pathWatch(p, true))
	}
	add := func(r *rawClient, p string, mode int32) {
		r.t.Helper()
		r.want(0, zkproto.OpAddWatch, pathVersion(p, mode))
	}
	c := open(t, addr)
	for _, tc := range []struct {
		name  string
		setup []string
		w     func(w *rawClient)
		c     []string
		want  string
	}{
		{"TR-1", nil, func(w *rawClient) {
			get(w, "/x", zk.ErrNoNode)
			list(w, "/x", zk.ErrNoNode)
		}, []string{"+/x"}, ""},
		{"TR-2", []string{"-/x"}, func(w *rawClient) { exists(w, "/x", zk.ErrNoNode) }, []string{"+/x", "=/x"}, "1:/x"},
		{"TR-3", nil, func(w *rawClient) { exists(w, "/x", 0); get(w, "/x", 0) }, []string{"=/x", "=/x"}, "3:/x"},
		{"TR-4", nil, func(w *rawClient) {
			get(w, "/x", 0)
			list(w, "/x", 0)
			list(w, "/", 0)
		}, []string{"-/x"}, "2:/x 4:/"},
		{"TR-5", []string{"+/x", "+/x/k"}, func(w *rawClient) { list(w, "/x", 0) }, []string{"=/x/k", "=/x", "a/x"},
			""},
		{"TR-5, then", nil, func(w *rawClient) { list(w, "/x", 0) }, []string{"-/x/k"}, "4:/x"},
		{"TR-6", nil, func(w *rawClient) { get(w, "/x", 0) }, []string{"+/x/k", "a/x"}, ""},
		{"TR-7", nil, func(w *rawClient) { add(w, "/x", 0) }, []string{
			"=/x", "-/x/k", "+/x/k", "-/x/k", "-/x", "+/x", "+/x/k", "+/x/k/j", "=/x/k",
		},
			"3:/x 4:/x 4:/x 4:/x 2:/x 1:/x 4:/x"},
		{"TR-8", nil, func(w *rawClient) { add(w, "/x", 1) }, []string{"=/x", "+/x/k/z", "=/x/k/z", "-/x/k/z"},
			"3:/x 1:/x/k/z 3:/x/k/z 2:/x/k/z"},
		{"TR-9", nil, func(w *rawClient) { add(w, "/x", 1); list(w, "/x/k", 0) }, []string{"+/x/k/z"},
			"1:/x/k/z 4:/x/k"},
		{"TR-10", nil, func(w *rawClient) { add(w, "/x", 1); get(w, "/x/k", 0) }, []string{"=/x/k"}, "3:/x/k"},
		{"TR-11", nil, func(w *rawClient) { add(w, "/x", 1); add(w, "/x", 0) }, []string{"=/x", "+/x/n"},
			"3:/x 1:/x/n 4:/x"},
		{"TR-13", nil, func(w *rawClient) { add(w, "/m", 0) }, []string{"+/m"}, "1:/m"},
		{"TR-14", nil, func(w *rawClient) {
			add(w, "/m", 0)
			w.want(0, zkproto.OpRemoveWatches, pathVersion("/m", 3))
			w.want(zk.ErrNoWatch, zkproto.OpRemoveWatches, pathVersion("/m", 3))
			w.want(zk.ErrNoWatch, zkproto.OpCheckWatches, pathVersion("/m", 3))
		}, []string{"=/m"}, ""},
		// WT-11
		{"recursive on the root", nil, func(w *rawClient) { add(w, "/", 1) },
			[]string{"+/zookeeper/foo", "-/zookeeper/foo"}, "1:/zookeeper/foo 2:/zookeeper/foo"},
		{"a removal elsewhere", nil, func(w *rawClient) { // WT-29
			add(w, "/x", 1)
			w.want(zk.ErrNoWatch, zkproto.OpRemoveWatches, pathVersion("/x/k", 3))
		}, []string{"=/x/k"}, "3:/x/k"},
	} {
		c.do(tc.setup...)
		w := open(t, addr)
		tc.w(w)
		c.do(tc.c...)
		if got := w.takeEvents(); got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
		w.want(0, zkproto.OpCloseSession, nil)
	}

	// TR-12: one transaction.
	c.do("+/a")
	w := open(t, addr)
	get(w, "/a", 0)
	exists(w, "/n", zk.ErrNoNode)
	list(w, "/", 0)
	add(w, "/", 1)
	var b []byte
	for _, s := range []struct {
		op   zkproto.Opcode
		body []byte
	}{
		{zkproto.OpSetData, setBody("/a", "", -1)}, {zkproto.OpSetData, setBody("/a", "", -1)},
		{zkproto.OpCreate, createBody("/n", "", 0)}, {zkproto.OpDelete, pathVersion("/n", -1)},
		{zkproto.OpCreate, createBody("/n2", "", 0)},
	} {
		b = append(zkproto.MultiHeader{Op: s.op, Code: -1}.Append(b), s.body...)
	}
	c.want(0, zkproto.OpMulti, zkproto.MultiEnd.Append(b))
	if got := w.takeEvents(); got != "3:/a 3:/a 1:/n 4:/ 2:/n 1:/n2" { // DM-63
		t.Errorf("TR-12: %q, want %q", got, "3:/a 3:/a 1:/n 4:/ 2:/n 1:/n2")
	}
	// TR-15 to TR-17.
	s := open(t, addr)
	s.want(0, zkproto.OpSetWatches,
		watchesBody(0, []string{"/x", "/none"}, []string{"/x", "/none2"}, []string{"/x", "/none3"}))
	if got := fmt.Sprint(s.events); got != "[3:/x 2:/none 1:/x 4:/x 2:/none3]" {
		t.Errorf("TR-15: %s, want %q", got, "[3:/x 2:/none 1:/x 4:/x 2:/none3]")
	}
	s = open(t, addr)
	s.want(0, zkproto.OpSetWatches, watchesBody(1<<62, []string{"/x"}, nil, []string{"/x"}))
	c.do("=/x", "+/x/tr16")
	if got := s.takeEvents(); got != "3:/x 4:/x" {
		t.Errorf("TR-16: %q, want %q", got, "3:/x 4:/x")
	}
	s = open(t, addr)
	s.want(0, zkproto.OpSetWatches2, watchesBody(0, nil, nil, nil, []string{"/x", "/np"}, []string{"/x/k"}))
	c.do("+/np", "=/x/k")
	if s.takeEvents() != "1:/np 3:/x/k" {
		t.Error("TR-17: other events came, want \"1:/np 3:/x/k\"")
	}
	// TR-18.
	e := open(t, addr)
	e.want(0, zkproto.OpCreate, createBody("/e1", "", 1))
	e.want(0, zkproto.OpCreate, createBody("/e2", "", 1))
	w.events = nil
	exists(w, "/e1", 0)
	w.takeEvents()
	e.want(0, zkproto.OpCloseSession, nil)
	e.wantClosed()
	if got := w.takeEvents(); got != "2:/e1 2:/e2" {
		t.Errorf("TR-18: %q, want %q", got, "2:/e1 2:/e2")
	}
	// TR-20, WT-21: the event, then the answer.
	w = open(t, addr)
	get(w, "/x", 0)
	w.send(append(zkproto.RequestHeader{Xid: 77, Op: zkproto.OpSetData}.Append(nil), setBody("/x", "", -1)...))
	for _, want := range []int32{zkproto.XidEvent, 77} {
		d := zkproto.NewFrameDecoder(w.receive())
		if xid, zxid := d.Int(), d.Long(); xid != want || zxid != int64(m.Applied()) { // WT-18
			t.Errorf("TR-20: xid %d, zxid %d; want %d and %d", xid, zxid, want, int64(m.Applied()))
		}
	}
}

// A client gets an event at once, without sending a request (WT-25).
func TestIdleClientGetsEventAtOnce(t *testing.T) {
	addr := serve(t, &Server{Member: member(t, zk.Config{})})
	w, c := open(t, addr), open(t, addr)
	w.want(0, zkproto.OpAddWatch, pathVersion("/", 1))
	for _, change := range []string{"+/x", "=/x", "-/x"} {
		c.do(change)
		var e zkproto.WatcherEvent
		d := zkproto.NewFrameDecoder(w.receive())
		if xid := d.Int(); xid != zkproto.XidEvent {
			t.Errorf("xid %d, want %d", xid, zkproto.XidEvent)
		}
		d.Take(12)
		e.Decode(d)
		if e.Path != "/x" || d.Err() != nil {
			t.Errorf("got %+v, want an event for /x", e)
		}
	}
}

// A client gets no events of znodes that it may not read, except those that
// setWatches asks for (WT-24, DM-115).
func TestEventsNeedReadPermission(t *testing.T) {
	addr := serve(t, &Server{Member: member(t, zk.Config{})})
	owner, stranger, friend := open(t, addr), open(t, addr), open(t, addr)
	for _, c := range []*rawClient{owner, friend} {
		c.want(0, zkproto.OpAuth, authBodyOf("digest", "u:p"))
	}
	mine := []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("u:p")}}
	owner.want(0, zkproto.OpCreate, createACL("/s", mine, 0))
	for _, c := range []*rawClient{stranger, friend} {
		c.want(0, zkproto.OpAddWatch, pathVersion("/", 1))
		c.want(0, zkproto.OpAddWatch, pathVersion("/s", 0))
	}
	stranger.want(zk.ErrNoAuth, zkproto.OpGetData, pathWatch("/s", true))
	stranger.want(zk.ErrNoAuth, zkproto.OpExists, pathWatch("/s", true)) // DM-45
	stranger.want(zk.ErrNoAuth, zkproto.OpGetChildren, pathWatch("/s", true))
	stranger.want(zk.ErrNoAuth, zkproto.OpCountChildren, path("/s"))
	stranger.want(zk.ErrNoAuth, zkproto.OpGetACL, path("/s"))
	owner.want(0, zkproto.OpSetData, setBody("/s", "", -1))
	owner.want(0, zkproto.OpCreate, createACL("/s/k", openACL, 0))
	owner.want(0, zkproto.OpDelete, pathVersion("/s/k", -1))
	owner.want(0, zkproto.OpDelete, pathVersion("/s", -1))
	if got := friend.takeEvents(); got != "3:/s 1:/s/k 4:/s 2:/s/k 4:/s 2:/s" {
		t.Errorf("the client that may read got %q, want %q", got, "3:/s 1:/s/k 4:/s 2:/s/k 4:/s 2:/s")
	}
	if got := stranger.takeEvents(); got != "1:/s/k 2:/s/k" {
		t.Errorf("the client that may not read got %q, want %q", got, "1:/s/k 2:/s/k")
	}
	stranger.want(0, zkproto.OpSetWatches, watchesBody(0, []string{"/s"}, nil, nil))
	if got := stranger.takeEvents(); got != "2:/s" {
		t.Errorf("catching up: %q, want %q", got, "2:/s")
	}
	// DM-103, DM-104
	stranger.want(zk.ErrInvalidACL, zkproto.OpCreate, createACL("/auth", []zk.ACL{{Perm: 31, Scheme: "auth"}}, 0))
	// DM-108
	stranger.want(0, zkproto.OpCreate, createACL("/ip", []zk.ACL{{Perm: 31, Scheme: "ip", ID: "127.0.0.1/8"}}, 0))
	friend.want(0, zkproto.OpSetData, setBody("/ip", "", -1))
	stranger.want(0, zkproto.OpSetACL, setACLBody("/ip", []zk.ACL{{Perm: 31, Scheme: "ip", ID: "10.0.0.1"}}, -1))
	stranger.want(zk.ErrNoAuth, zkproto.OpGetData, pathWatch("/ip", false))
}

// A client that watches and writes gets everything in zxid order. It never
// reads a change before it gets the event (WT-20, WT-22, CG-9, CG-13, DM-64).
func TestEventsAndRepliesAreInZxidOrder(t *testing.T) {
	for name, window := range map[string]int{"one by one": 1, "pipelined": 2000} {
		t.Run(name, func(t *testing.T) { eventOrder(t, window) })
	}
}

func eventOrder(t *testing.T, window int) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m})
	a, b := open(t, addr), open(t, addr)
	a.do("+/r", "+/w")
	a.want(0, zkproto.OpAddWatch, pathVersion("/", 1))
	const n = 2000
	tokens := make(chan struct{}, window)
	write := func(c *rawClient, p string, read bool) {
		for i := range int32(n) {
			if read {
				tokens <- struct{}{}
			}
			f := append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpSetData}.Append(nil), setBody(p, "", -1)...)
			if read && i%16 == 3 {
				f = append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpGetData}.Append(nil), pathWatch("/r", false)...)
			}
			if read && i%4 == 1 {
				f = zkproto.RequestHeader{Xid: i, Op: zkproto.OpPing}.Append(nil)
			}
			c.nc.Write(append(zkproto.AppendInt(nil, int32(len(f))), f...))
		}
	}
	go write(a, "/w", true)
	go write(b, "/r", false)
	go io.Copy(io.Discard, b.nc) // its answers, until the test closes it
	events, last, heard, version := int32(0), int64(0), int64(0), int32(0)
	for answers := int32(0); answers < n; {
		p := reply{Decoder: zkproto.NewFrameDecoder(a.receive())}
		p.ReplyHeader.Decode(p.Decoder)
		if p.Zxid < last {
			t.Fatalf("zxid %d after %d, want no lower one", p.Zxid, last)
		}
		last = p.Zxid
		if p.Xid == zkproto.XidEvent {
			var e zkproto.WatcherEvent
			e.Decode(p.Decoder)
			if e.Path == "/r" {
				events++
			}
			heard = p.Zxid
			continue
		}
		switch i := answers; {
		case p.Code != 0 || p.Xid != i && !(i%4 == 1 && p.Xid == zkproto.XidPing):
			t.Fatalf("answer %d: xid %d, code %d; want that xid and code 0", i, p.Xid, p.Code)
		case i%4 == 1:
		case i%16 == 3:
			p.Buffer()
			version = p.Stat().Version
			if version > events {
				t.Fatalf("version %d was read after %d events, want the events first", version, events)
			}
		default:
			if own := int64(p.Stat().Mzxid); own < heard {
				t.Fatalf("the answer of %d came after an event of %d", own, heard)
			}
		}
		answers++
		<-tokens
	}
}
