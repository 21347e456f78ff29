// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"context"
	"encoding/hex"
	"flag"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// Untrusted input is decoded without a panic, and takes memory in proportion to
// its length, not to the lengths it claims (WP-2, WP-5, WP-6, DM-91):
//
//	go test ./wire -fuzz FuzzRequest -fuzztime 1m

// allocated returns how many bytes fn allocates.
func allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// allocLimit is what decoding n bytes may allocate: an operation of a multi
// takes 17 bytes at least, and becomes a zk.Op in a list that grows.
func allocLimit(n int) uint64 { return 64*uint64(n) + 1<<16 }

func FuzzConnectRequest(f *testing.F) {
	f.Add((&zkproto.ConnectRequest{Timeout: 4000, Password: make([]byte, 16), HasReadOnly: true}).Append(nil))
	f.Add((&zkproto.ConnectRequest{Timeout: 4000, Password: make([]byte, 16)}).Append(nil))
	f.Add((&zkproto.ConnectRequest{Session: -1, LastZxid: 1 << 62}).Append(nil))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		var q zkproto.ConnectRequest
		var err error
		if n := allocated(func() { err = q.Decode(zkproto.NewFrameDecoder(b)) }); n > allocLimit(len(b)) {
			t.Fatalf("%d bytes allocated for %d, want at most %d", n, len(b), allocLimit(len(b)))
		}
		if err != nil {
			return
		}
		again := q.Append(nil)
		if len(again) > len(b) || !bytes.Equal(again[:len(again)-1], b[:len(again)-1]) { // a boolean may be any byte
			t.Fatalf("%x became %x; want the same, but for the last byte", b, again)
		}
	})
}

func FuzzRequest(f *testing.F) {
	for _, g := range golden {
		if g.send != "" {
			b, err := hex.DecodeString(strings.Join(strings.Fields(g.send), ""))
			if err != nil {
				f.Fatal(err)
			}
			f.Add(b)
		}
	}
	for op, body := range map[zkproto.Opcode][]byte{
		zkproto.OpCreateTTL: createTTL("/a", 5, 10), zkproto.OpCreateContainer: createBody("/a", "", 4),
		zkproto.OpSetACL: setACLBody("/a", openACL, 1), zkproto.OpGetACL: path("/a"),
		zkproto.OpDelete: pathVersion("/a", 1), zkproto.OpSetWatches: watchesBody(1, []string{"/a"}, nil,
			[]string{"/b"}), zkproto.OpAuth: authBodyOf("digest", "a:b"),
		zkproto.OpSetWatches2: watchesBody(1, nil, nil, nil, []string{"/a"}, []string{"/b"}),
		zkproto.OpAddWatch:    pathVersion("/a", 1), zkproto.OpReconfig: reconfigBody("a", "b", "c", 1),
		zkproto.OpGetEphemerals: zkproto.AppendInt(nil, -1), zkproto.OpRemoveWatches: pathVersion("/a", 3),
		zkproto.OpSASL: zkproto.AppendBuffer(nil, nil), zkproto.OpWhoAmI: nil, 13: pathVersion("/a", 1),
		zkproto.OpMultiRead: zkproto.MultiEnd.Append(append(zkproto.MultiHeader{Op: zkproto.OpGetData,
			Code: -1}.Append(nil), pathWatch("/", true)...)),
	} {
		f.Add(append(zkproto.RequestHeader{Xid: 1, Op: op}.Append(nil), body...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) < 8 {
			return
		}
		var r request
		if n := allocated(func() { r = decodeRequest(b) }); n > allocLimit(len(b)) {
			t.Fatalf("%d bytes allocated for %d, want at most %d", n, len(b), allocLimit(len(b)))
		}
		switch known := operations[r.op] != nil; {
		case !known && (r.code != zk.ErrUnimplemented || !r.last):
			t.Fatalf("an unknown opcode is answered with %v, want ErrUnimplemented as the last answer", r.code)
		case known && r.code != 0 && r.code != zk.ErrMarshalling:
			t.Fatalf("opcode %d is answered with %v, want success or ErrMarshalling", r.op, r.code)
		case r.code != 0 && (r.ops != nil || r.kind != kindPlain):
			t.Fatalf("%+v is both refused and executable", r)
		case r.code == 0 && r.kind == kindWrite && r.op != zkproto.OpMulti && len(r.ops) != 1:
			t.Fatalf("%d steps, want 1", len(r.ops))
		}
	})
}

func FuzzMulti(f *testing.F) {
	step := func(b []byte, op zkproto.Opcode, body []byte) []byte {
		return append(zkproto.MultiHeader{Op: op, Code: -1}.Append(b), body...)
	}
	b := step(nil, zkproto.OpCreate, createBody("/a", "x", 0))
	b = step(b, zkproto.OpCreateTTL, createTTL("/t", 5, 1))
	b = step(b, zkproto.OpSetData, setBody("/a", "y", 0))
	b = step(b, zkproto.OpCheck, pathVersion("/a", 1))
	b = step(b, zkproto.OpDelete, pathVersion("/a", 1))
	f.Add(zkproto.MultiEnd.Append(b))
	f.Add(b)
	f.Add(zkproto.MultiEnd.Append(nil))
	f.Add(zkproto.MultiEnd.Append(step(nil, zkproto.OpGetData, pathWatch("/", false))))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, op := range [...]zkproto.Opcode{zkproto.OpMulti, zkproto.OpMultiRead} {
			frame := append(zkproto.RequestHeader{Xid: 1, Op: op}.Append(nil), b...)
			var r request
			if n := allocated(func() { r = decodeRequest(frame) }); n > allocLimit(len(b)) {
				t.Fatalf("%d bytes allocated for %d, want at most %d", n, len(b), allocLimit(len(b)))
			}
			if r.code != 0 {
				continue
			}
			if kinds, ok := r.body.([]zkproto.Opcode); ok && len(kinds) != len(r.ops) {
				t.Fatalf("%d steps of %d kinds, want a kind for each", len(r.ops), len(kinds))
			}
			// Both success and failure can be encoded.
			if op == zkproto.OpMulti {
				appendMulti(nil, &r, make([]zk.Result, len(r.ops)))
				appendFailedMulti(nil, &r, make([]zk.Code, len(r.ops)))
			}
		}
	})
}

// newFuzzServer is a server for whole connections.
func newFuzzServer(f *testing.F) *Server {
	f.Helper()
	timeout := waitLimit
	if flag.Lookup("test.fuzz").Value.String() != "" {
		timeout = time.Second // or abandoned sessions would pile up
	}
	m, err := zk.Open(context.Background(), zk.Config{
		SessionTimeout: timeout, MaxTimeout: timeout, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		f.Fatal(err)
	}
	s := &Server{
		Member: m, Words: []string{"*"}, Reconfig: true, Logger: slog.New(slog.DiscardHandler),
		Limits: Limits{Frame: 1 << 16},
	}
	s.start()
	for s.state.now() != servingAll {
		time.Sleep(time.Millisecond)
	}
	f.Cleanup(func() {
		s.Close()
		m.Close()
	})
	return s
}

// exchangeBytes sends bytes to a server and hangs up once they are read; it
// returns what came back.
func exchangeBytes(t *testing.T, s *Server, b []byte) []byte {
	t.Helper()
	client, server := net.Pipe()
	if s.registry.acquireSlot(netip.Addr{}, &s.limits) != nil {
		t.Fatal("the connection was not admitted")
	}
	c := newConn(s, server, netip.Addr{}, portPlain)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer s.registry.releaseSlot(netip.Addr{})
		c.serve()
	}()
	got := make(chan []byte)
	go func() {
		b, _ := io.ReadAll(client)
		got <- b
	}()
	client.SetWriteDeadline(time.Now().Add(waitLimit))
	client.Write(b)
	client.Close()
	<-ended
	if st := s.Stats(); st.Panics > 0 || st.Outstanding != 0 {
		t.Fatalf("after %q: %+v, want no panic and nothing outstanding", b, st)
	}
	return <-got
}

// checkStillServes fails unless a client that follows the rules is served.
func checkStillServes(t *testing.T, s *Server) {
	t.Helper()
	client, server := net.Pipe()
	c := newConn(s, server, netip.Addr{}, portPlain)
	ended := make(chan struct{})
	s.registry.acquireSlot(netip.Addr{}, &s.limits)
	go func() {
		defer close(ended)
		defer s.registry.releaseSlot(netip.Addr{})
		c.serve()
	}()
	r := newRawClient(t, client)
	if !r.connect(zkproto.ConnectRequest{Timeout: int32(waitLimit.Milliseconds()), HasReadOnly: true}) || r.session == 0 {
		t.Fatal("the connect request got no session, want one")
	}
	r.want(0, zkproto.OpExists, pathWatch("/", false))
	r.want(0, zkproto.OpCloseSession, nil)
	r.wantClosed()
	<-ended
}

func FuzzWords(f *testing.F) {
	s := newFuzzServer(f)
	for w := range words {
		f.Add([]byte(w))
	}
	f.Add([]byte("stmk\x00\x00\x00\x00\x00\x00\x00\x01"))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Add([]byte(telnetInterrupt))
	f.Fuzz(func(t *testing.T, b []byte) {
		got := exchangeBytes(t, s, b)
		if !isWord(b[:min(4, len(b))]) && len(b) < 48 && len(got) > 0 {
			t.Fatalf("%q was answered with %q, want no answer", b, got)
		}
		checkStillServes(t, s)
	})
}

func FuzzConnection(f *testing.F) {
	s := newFuzzServer(f)
	frame := func(b []byte) []byte { return append(zkproto.AppendInt(nil, int32(len(b))), b...) }
	connect := frame((&zkproto.ConnectRequest{Timeout: 1000, Password: make([]byte, 16),
		HasReadOnly: true}).Append(nil))
	all := []byte{}
	for _, g := range golden {
		b, err := hex.DecodeString(strings.Join(strings.Fields(g.send), ""))
		if err != nil {
			f.Fatal(err)
		}
		if len(b) > 0 {
			all = append(all, frame(b)...)
			f.Add(false, frame(b))
		}
	}
	f.Add(false, all)
	f.Add(true, append(connect, all...))
	f.Add(true, connect[:30])
	f.Add(false, frame(zkproto.RequestHeader{Xid: 1, Op: 20}.Append(nil)))
	f.Add(false, frame(append(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpAuth}.Append(nil),
		authBodyOf("sasl", "x")...)))
	f.Add(false, frame([]byte{1, 2, 3}))
	f.Add(false, []byte{0x7f, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, bare bool, b []byte) {
		if !bare {
			b = append(connect[:len(connect):len(connect)], b...)
		}
		exchangeBytes(t, s, b)
		checkStillServes(t, s)
	})
}
