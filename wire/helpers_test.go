// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/zkproto"
)

// waitLimit bounds every wait of these tests.
const waitLimit = 20 * time.Second

var must = testkit.Must

func member(t *testing.T, cfg zk.Config) *zk.Member {
	t.Helper()
	cfg.Logger = slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	m, err := zk.Open(ctx, cfg)
	must(t, err)
	t.Cleanup(func() { m.Close() })
	must(t, m.Ready(ctx))
	return m
}

// serve runs s on a loopback port and returns the address.
func serve(t *testing.T, s *Server) string {
	t.Helper()
	return serveOn(t, s, s.Serve)
}

func serveOn(t *testing.T, s *Server, serve func(net.Listener) error) string {
	t.Helper()
	if s.Logger == nil {
		s.Logger = slog.New(slog.DiscardHandler)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	ended := make(chan error, 1)
	go func() { ended <- serve(l) }()
	t.Cleanup(func() {
		s.Close()
		wantStopped(t, <-ended)
	})
	eventually(t, "serving", func() bool { return s.state.now() == servingAll })
	return l.Addr().String()
}

// wantStopped fails unless Serve has ended for something that a test does: closing
// the server, or closing, removing or crashing its member.
func wantStopped(t *testing.T, err error) {
	t.Helper()
	crashed := errors.Is(err, zk.ErrSystem) && strings.HasSuffix(err.Error(), "the member has crashed")
	if !crashed && !errors.Is(err, ErrServerClosed) && !errors.Is(err, zk.ErrClosed) && !errors.Is(err, zk.ErrNotMember) {
		t.Errorf("Serve: %v; want ErrServerClosed, ErrClosed or ErrNotMember", err)
	}
}

// rawClient is a client that sends and receives frames as they are. The methods whose
// names begin with try return errors, and need no t. The others fail
// the test.
type rawClient struct {
	t         *testing.T
	nc        net.Conn
	session   int64
	password  []byte
	timeout   int32
	readOnly  bool
	events    []string // "type:path" of those that came before what was waited for
	xid       int32
	zxid      int64         // the newest in an answer's header
	waitLimit time.Duration // of each wait; 0 for none
}

func dial(t *testing.T, addr string) *rawClient {
	t.Helper()
	nc, err := net.DialTimeout("tcp", addr, waitLimit)
	must(t, err)
	return newRawClient(t, nc)
}

func newRawClient(t *testing.T, nc net.Conn) *rawClient {
	t.Helper()
	t.Cleanup(func() { nc.Close() })
	return &rawClient{t: t, nc: nc, waitLimit: waitLimit}
}

// armDeadline bounds the next wait, not the connection's life.
func (r *rawClient) armDeadline() {
	if r.waitLimit > 0 {
		r.nc.SetDeadline(time.Now().Add(r.waitLimit))
	}
}

// open connects with a new session.
func open(t *testing.T, addr string) *rawClient {
	t.Helper()
	r := dial(t, addr)
	if !r.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) {
		t.Fatal("the connection was closed during the handshake")
	}
	if r.session == 0 {
		t.Fatal("the connect request got no session, want one")
	}
	return r
}

func (r *rawClient) tryWrite(b []byte) error {
	r.armDeadline()
	_, err := r.nc.Write(b)
	return err
}

func (r *rawClient) write(b []byte) {
	r.t.Helper()
	must(r.t, r.tryWrite(b))
}

func (r *rawClient) trySend(frame []byte) error {
	return r.tryWrite(append(zkproto.AppendInt(nil, int32(len(frame))), frame...))
}

func (r *rawClient) send(frame []byte) {
	r.t.Helper()
	must(r.t, r.trySend(frame))
}

var errConnClosed = errors.New("the connection was closed")

// tryReceive returns the next frame, or errEnded at the end of the connection.
func (r *rawClient) tryReceive() ([]byte, error) {
	r.armDeadline()
	var head [4]byte
	if _, err := io.ReadFull(r.nc, head[:]); err != nil {
		if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
			return nil, errors.New("timed out waiting for a frame")
		}
		return nil, errConnClosed
	}
	b := make([]byte, binary.BigEndian.Uint32(head[:]))
	_, err := io.ReadFull(r.nc, b)
	return b, err
}

// receive returns the next frame, or nil at the end of the connection.
func (r *rawClient) receive() []byte {
	r.t.Helper()
	b, err := r.tryReceive()
	if err != errConnClosed {
		must(r.t, err)
	}
	return b
}

// connect sends q and reads the response; it reports whether there was one.
func (r *rawClient) connect(q zkproto.ConnectRequest) bool {
	r.t.Helper()
	r.send(q.Append(nil))
	return r.connected()
}

// tryConnected reads the response to a connectRequest.
func (r *rawClient) tryConnected() error {
	b, err := r.tryReceive()
	if err != nil {
		return err
	}
	var res zkproto.ConnectResponse
	err = res.Decode(zkproto.NewFrameDecoder(b))
	r.session, r.password, r.timeout, r.readOnly = res.Session, append([]byte{}, res.Password...), res.Timeout,
		res.ReadOnly
	return err
}

func (r *rawClient) connected() bool {
	r.t.Helper()
	err := r.tryConnected()
	if err != errConnClosed {
		must(r.t, err)
	}
	return err == nil
}

// wantClosed fails unless the connection is closed without another frame.
func (r *rawClient) wantClosed() {
	r.t.Helper()
	if b := r.receive(); b != nil {
		r.t.Fatalf("got %x, want a closed connection", b)
	}
}

type reply struct {
	zkproto.ReplyHeader
	*zkproto.Decoder
	raw []byte
}

// rawEvent is an event as it was received, with the code of its header.
type rawEvent struct {
	zkproto.WatcherEvent
	code zk.Code
}

func (e rawEvent) String() string {
	return fmt.Sprintf("event(%d,%d,%s,%d)", e.Kind, e.State, e.Path, e.code)
}

// tryReply returns the next answer and the events before it.
func (r *rawClient) tryReply() (p reply, events []rawEvent, err error) {
	for {
		b, err := r.tryReceive()
		if err != nil {
			return reply{}, events, err
		}
		p = reply{raw: b, Decoder: zkproto.NewFrameDecoder(b)}
		p.ReplyHeader.Decode(p.Decoder)
		if p.Xid != zkproto.XidEvent {
			if p.Zxid > 0 {
				r.zxid = p.Zxid
			}
			return p, events, p.Err()
		}
		e := rawEvent{code: p.Code}
		e.Decode(p.Decoder)
		if p.Err() != nil {
			return p, events, p.Err()
		}
		events = append(events, e)
	}
}

// reply returns the next answer and notes the events before it.
func (r *rawClient) reply() reply {
	r.t.Helper()
	p, events, err := r.tryReply()
	for _, e := range events {
		r.events = append(r.events, fmt.Sprintf("%d:%s", e.Kind, e.Path))
		if e.code != 0 || e.State != zkproto.StateConnected {
			r.t.Errorf("got %v, want an event of a connected session, without a code", e)
		}
	}
	must(r.t, err)
	return p
}

// tryCall sends a request and returns its answer, and the events before it.
func (r *rawClient) tryCall(xid int32, op zkproto.Opcode, body []byte) (reply, []rawEvent, error) {
	if err := r.trySend(append(zkproto.RequestHeader{Xid: xid, Op: op}.Append(nil), body...)); err != nil {
		return reply{}, nil, err
	}
	return r.tryReply()
}

// tryPing returns the events that are under way: the answer comes after them (WP-26).
func (r *rawClient) tryPing() ([]rawEvent, error) {
	_, events, err := r.tryCall(zkproto.XidPing, zkproto.OpPing, nil)
	return events, err
}

func (r *rawClient) nextXid() int32 {
	r.xid++
	return r.xid
}

// call sends one request and returns its answer.
func (r *rawClient) call(op zkproto.Opcode, body []byte) reply {
	r.t.Helper()
	r.send(append(zkproto.RequestHeader{Xid: r.nextXid(), Op: op}.Append(nil), body...))
	p := r.reply()
	if want := r.xid; p.Xid != want && op != zkproto.OpPing {
		r.t.Fatalf("got a reply to xid %d, want %d", p.Xid, want)
	}
	return p
}

// want calls and checks the code.
func (r *rawClient) want(code zk.Code, op zkproto.Opcode, body []byte) reply {
	r.t.Helper()
	p := r.call(op, body)
	if p.Code != code {
		r.t.Fatalf("request of type %d: code %d, want %d", op, int32(p.Code), int32(code))
	}
	if code != 0 && len(p.Rest()) > 0 && op != zkproto.OpMulti && zkproto.FindRefusal(p.Rest()) == nil { // WP-20, WP-29
		r.t.Fatalf("request of type %d: an error with a body: %x", op, p.raw)
	}
	return p
}

// word sends a four-letter word and returns the answer.
func (r *rawClient) word(w string) string {
	r.t.Helper()
	r.write([]byte(w))
	b, err := io.ReadAll(r.nc)
	if err != nil {
		r.t.Fatalf("%s: %v", w, err)
	}
	r.nc.Close()
	return string(b)
}

// takeEvents pings, and returns the events that have arrived since the last call.
func (r *rawClient) takeEvents() string {
	r.t.Helper()
	r.call(zkproto.OpPing, nil)
	got := strings.Join(r.events, " ")
	r.events = nil
	return got
}

func unhex(t *testing.T, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.Join(strings.Fields(s), ""))
	must(t, err)
	return b
}

func path(p string) []byte { return zkproto.AppendString(nil, p) }

func pathWatch(p string, watch bool) []byte { return zkproto.AppendBool(path(p), watch) }

func pathVersion(p string, v int32) []byte { return zkproto.AppendInt(path(p), v) }

func createBody(p, data string, flags int32) []byte {
	q := zkproto.CreateRequest{Path: p, Data: []byte(data), ACL: zk.OpenACL(), Flags: flags}
	return q.Append(nil, zkproto.OpCreate)
}

func setBody(p, data string, version int32) []byte {
	return zkproto.AppendInt(zkproto.AppendBuffer(path(p), []byte(data)), version)
}

var eventually = testkit.Poll(2*time.Millisecond, waitLimit)
