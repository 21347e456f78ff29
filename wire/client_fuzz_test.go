// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// cannedConn discards all writes, and returns fixed bytes.
type cannedConn struct{ bytes.Reader }

func (s *cannedConn) Write(b []byte) (int, error)      { return len(b), nil }
func (s *cannedConn) Close() error                     { return nil }
func (s *cannedConn) LocalAddr() net.Addr              { return nil }
func (s *cannedConn) RemoteAddr() net.Addr             { return nil }
func (s *cannedConn) SetDeadline(time.Time) error      { return nil }
func (s *cannedConn) SetReadDeadline(time.Time) error  { return nil }
func (s *cannedConn) SetWriteDeadline(time.Time) error { return nil }

// FuzzClientReplies gives a client that waits for an answer of every kind
// whatever bytes a server may send: it must neither panic nor take memory out
// of proportion to the bytes, and every caller must get an answer.
func FuzzClientReplies(f *testing.F) {
	c, err := newClient(ClientConfig{Servers: []string{"none:1"}})
	if err != nil {
		f.Fatal(err)
	}
	ctx := context.Background()
	stat := zkproto.AppendStat(nil, zk.Stat{})
	header := func(op zkproto.Opcode) []byte { return zkproto.MultiHeader{Op: op}.Append(nil) }
	multi := func(parts ...[]byte) []byte { return zkproto.MultiEnd.Append(slices.Concat(parts...)) }
	// Each kind of request with a good answer's body.
	kinds := []struct {
		do   func(c *Client) error
		body []byte
	}{
		{func(c *Client) error {
			_, err := c.Create(ctx, "/a", nil, 0)
			return err
		}, append(zkproto.AppendString(nil, "/a"), stat...)},
		{func(c *Client) error {
			_, _, _, err := c.GetW(ctx, "/a")
			return err
		}, append(zkproto.AppendBuffer(nil, []byte("x")), stat...)},
		{func(c *Client) error { _, _, _, err := c.ExistsW(ctx, "/a"); return err }, stat},
		{func(c *Client) error {
			_, _, _, err := c.ChildrenW(ctx, "/a")
			return err
		}, append(zkproto.AppendStrings(nil, []string{"b", "c"}), stat...)},
		{func(c *Client) error {
			_, _, err := c.GetACL(ctx, "/a")
			return err
		}, append(zkproto.AppendACL(nil, zk.OpenACL()), stat...)},
		{func(c *Client) error {
			_, err := c.Ephemerals(ctx, "/a")
			return err
		}, zkproto.AppendStrings(nil, []string{"/a"})},
		{func(c *Client) error { _, err := c.Identities(ctx); return err },
			zkproto.AppendString(zkproto.AppendString(zkproto.AppendInt(nil, 1), "ip"), "::")},
		{func(c *Client) error { _, _, err := c.Config(ctx); return err },
			append(zkproto.AppendString(nil, "version=0"), stat...)},
		{func(c *Client) error {
			_, err := c.Watch(ctx, "/a", zk.WatchSubtree)
			return err
		}, zkproto.AppendInt(nil, 0)},
		{func(c *Client) error { _, err := c.Descendants(ctx, "/a"); return err }, zkproto.AppendInt(nil, 3)},
		{func(c *Client) error { return c.Sync(ctx) }, zkproto.AppendString(nil, "/")},
		{func(c *Client) error { _, err := c.SASL(ctx, nil); return err }, zkproto.AppendBuffer(nil, nil)},
		{func(c *Client) error { _, err := c.Txn(ctx, OpCreate("/a", nil, 0), OpDelete("/a", -1)); return err },
			multi(header(zkproto.OpCreate2), path("/a"), stat, header(zkproto.OpDelete))},
		{func(c *Client) error { _, err := c.Txn(ctx, OpDelete("/a", -1)); return err },
			zkproto.MultiEnd.Append(zkproto.AppendInt(zkproto.MultiHeader{Op: zkproto.OpError, Code: -101}.Append(nil),
				-101))},
		{func(c *Client) error {
			_, err := c.MultiRead(ctx, zk.ReadRequest{Path: "/a"}, zk.ReadRequest{Path: "/a", Children: true})
			return err
		}, multi(header(zkproto.OpGetData), zkproto.AppendBuffer(nil, nil), stat,
			header(zkproto.OpGetChildren), zkproto.AppendStrings(nil, []string{"b"}))},
	}
	for i, k := range kinds {
		frame := append(zkproto.ReplyHeader{Xid: 1, Zxid: 5}.Append(nil), k.body...)
		f.Add(byte(i), append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
	}
	event := (&zkproto.WatcherEvent{Kind: 4, State: zkproto.StateConnected,
		Path: "/a"}).Append(zkproto.ReplyHeader{Xid: zkproto.XidEvent, Zxid: 5}.Append(nil))
	f.Add(byte(0), append(binary.BigEndian.AppendUint32(nil, uint32(len(event))), event...))
	f.Add(byte(0), []byte{0x7f, 0xff, 0xff, 0xff, 1, 2, 3})

	f.Fuzz(func(t *testing.T, kind byte, sent []byte) {
		k := kinds[int(kind)%len(kinds)]
		fresh, err := newClient(c.cfg)
		must(t, err)
		cn := &clientConn{nc: &cannedConn{*bytes.NewReader(sent)}, timeout: time.Hour, wake: make(chan struct{}, 1)}
		fresh.state, fresh.conn = zk.StateActive, cn
		answered := make(chan error, 1)
		go func() { answered <- k.do(fresh) }()
		for {
			fresh.mu.Lock()
			waits := len(cn.replies) > 0
			fresh.mu.Unlock()
			if waits {
				break
			}
			runtime.Gosched()
		}
		fresh.serve(cn)
		fresh.finish(zk.StateClosed, zk.ErrClosed, nil)
		<-answered
		if fresh.window.calls != fresh.cfg.MaxOutstanding || fresh.window.bytes != fresh.cfg.MaxOutstandingBytes {
			t.Errorf("the window is left with %d requests and %d bytes, want %d and %d", fresh.window.calls, fresh.window.bytes, fresh.cfg.MaxOutstanding, fresh.cfg.MaxOutstandingBytes)
		}
	})
}

func frameOf(text string) []byte {
	b, _ := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	return b
}

// FuzzConnectResponse decodes the first frame of a server.
func FuzzConnectResponse(f *testing.F) {
	f.Add(frameOf("00000000 00000fa0 010000219d440000 00000010 7ef36fab33122b1c8c5db55934e5f65e 00"))
	f.Add(frameOf("00000000 00000000 0000000000000000 00000010 00000000000000000000000000000000 00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		var r zkproto.ConnectResponse
		if r.Decode(zkproto.NewFrameDecoder(b)) != nil {
			return
		}
		var again zkproto.ConnectResponse
		must(t, again.Decode(zkproto.NewFrameDecoder(r.Append(nil))))
		if again.Session != r.Session || again.Timeout != r.Timeout || !bytes.Equal(again.Password, r.Password) ||
			again.ReadOnly != r.ReadOnly {
			t.Errorf("%+v became %+v, want the same", r, again)
		}
	})
}
