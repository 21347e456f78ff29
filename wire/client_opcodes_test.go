// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// recorder is a dialer that records the opcodes of requests.
type recorder struct {
	mu   sync.Mutex
	ops  []zkproto.Opcode // of requests, each followed by those of its operations
	conn net.Conn         // the newest
}

// recordedConn is a connection of a recorder. The client writes whole frames;
// the first has no header.
type recordedConn struct {
	net.Conn
	r         *recorder
	connected bool
}

func (r *recorder) dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	nc, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conn = nc
	return &recordedConn{Conn: nc, r: r}, nil
}

func (c *recordedConn) Write(b []byte) (int, error) {
	c.r.mu.Lock()
	for rest := b; len(rest) > 4; {
		n := 4 + int(binary.BigEndian.Uint32(rest))
		if c.connected {
			c.r.ops = append(c.r.ops, opcodesOf(rest[4:n])...)
		}
		c.connected = true
		rest = rest[n:]
	}
	c.r.mu.Unlock()
	return c.Conn.Write(b)
}

// opcodesOf returns the opcodes of a request and of its operations.
func opcodesOf(frame []byte) []zkproto.Opcode {
	d := zkproto.NewFrameDecoder(frame)
	var h zkproto.RequestHeader
	h.Decode(d)
	ops := []zkproto.Opcode{h.Op}
	if h.Op != zkproto.OpMulti && h.Op != zkproto.OpMultiRead {
		return ops
	}
	for {
		var step zkproto.MultiHeader
		step.Decode(d)
		if d.Err() != nil || step.Done {
			return ops
		}
		ops = append(ops, step.Op)
		switch step.Op {
		case zkproto.OpCreate, zkproto.OpCreate2, zkproto.OpCreateContainer, zkproto.OpCreateTTL:
			new(zkproto.CreateRequest).Decode(d, step.Op)
		case zkproto.OpSetData:
			d.Text()
			d.Buffer()
			d.Int()
		case zkproto.OpDelete, zkproto.OpCheck:
			d.Text()
			d.Int()
		default: // a read
			d.Text()
			d.Bool()
		}
	}
}

// take returns the opcodes since the last call, without the client's own pings.
func (r *recorder) take(pings bool) []zkproto.Opcode {
	r.mu.Lock()
	defer r.mu.Unlock()
	ops := r.ops
	r.ops = nil
	return slices.DeleteFunc(ops, func(op zkproto.Opcode) bool { return op == zkproto.OpPing && !pings })
}

// cut breaks the current connection.
func (r *recorder) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conn.Close()
}

// everyOpcode sends every request of the protocol that a client may send
// (section 4 of docs/internals/spec/wire-protocol.md), by the call that is for it, and
// looks at the frames.
func everyOpcode(t *testing.T, servers []string) {
	way := map[bool]*recorder{false: {}, true: {}}
	clients := map[bool]*Client{}
	var ctx context.Context
	for legacy, r := range way {
		ctx, clients[legacy] = newTestClient(t, ClientConfig{
			Servers: servers, Legacy: legacy, Dial: r.dial, Timeout: time.Minute,
		})
	}
	_, err := clients[false].Txn(ctx, OpCreate("/ops", nil, zk.Persistent), OpCreate("/ops/d", nil, zk.Persistent))
	must(t, err)
	way[false].take(false)

	const modern, legacy = false, true
	// again breaks the connection under a watch and returns when the client has
	// another: a ping that is lost is repeated.
	again := func(c *Client, r *recorder) error {
		r.cut()
		return c.Ping(ctx)
	}
	named := map[zkproto.Opcode]bool{}
	for _, tt := range []struct {
		sent   []zkproto.Opcode // by call, in this order
		legacy bool
		call   func(c *Client) error
		codes  []zk.Code // what the server may answer, other than 0
	}{
		{[]zkproto.Opcode{zkproto.OpCreate}, legacy, func(c *Client) error {
			z, err := c.Create(ctx, "/ops/a", nil, zk.Persistent)
			if z.Path != "/ops/a" || z.Stat != (zk.Stat{}) { // WP-25
				t.Errorf("create returned %+v, want /ops/a without a stat", z)
			}
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpMulti, zkproto.OpCreate, zkproto.OpSetData, zkproto.OpCheck, zkproto.OpDelete},
			legacy, func(c *Client) error {
				results, err := c.Txn(ctx, OpCreate("/ops/t-", nil, zk.Sequential), OpSet("/ops/a", nil, 0),
					OpCheck("/ops/a", 1), OpDelete("/ops/a", 1))
				if err == nil && results[0].Path != "/ops/t-0000000002" {
					t.Errorf("results %+v, want /ops/t-0000000002 first", results)
				}
				return err
			}, nil},
		{[]zkproto.Opcode{zkproto.OpGetChildren}, legacy, func(c *Client) error {
			names, st, err := c.Children(ctx, "/ops")
			if !slices.Equal(names, []string{"d", "t-0000000002"}) || st != (zk.Stat{}) {
				t.Errorf("children %q, %+v; want d and t-0000000002, without a stat", names, st)
			}
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpGetChildren, zkproto.OpDelete, zkproto.OpGetData, zkproto.OpExists,
			zkproto.OpSetData, zkproto.OpSync}, legacy, func(c *Client) error {
			_, _, children, err := c.ChildrenW(ctx, "/ops")
			must(t, err)
			must(t, c.Delete(ctx, "/ops/t-0000000002", 0))
			wantEvent(t, ctx, children, zk.EventChildren, "/ops")
			_, _, err = c.Get(ctx, "/ops/d")
			must(t, err)
			_, _, err = c.Exists(ctx, "/ops/d")
			must(t, err)
			_, err = c.Set(ctx, "/ops/d", nil, 0)
			must(t, err)
			return c.Sync(ctx)
		}, nil},
		{nil, legacy, func(c *Client) error { // no opcode that an old server lacks
			none := func(err error) {
				t.Helper()
				want(t, err, zk.ErrUnimplemented)
				if zk.MaybeApplied(err) {
					t.Errorf("it was never sent: %v, want an error that is certainly not applied", err)
				}
			}
			_, err := c.Create(ctx, "/ops/box", nil, zk.Container)
			none(err)
			_, err = c.Txn(ctx, OpCreate("/ops/t", nil, zk.Persistent),
				OpCreate("/ops/ttl", nil, zk.Persistent).WithTTL(time.Hour))
			none(err)
			_, err = c.Watch(ctx, "/ops", zk.WatchNode)
			none(err)
			_, err = c.MultiRead(ctx, zk.ReadRequest{Path: "/ops"})
			none(err)
			_, err = c.Descendants(ctx, "/ops")
			none(err)
			_, err = c.Ephemerals(ctx, "/ops")
			none(err)
			_, err = c.Identities(ctx)
			none(err)
			none(c.CheckWatches(ctx, "/ops", zk.WatchTypeAny))
			none(c.RemoveWatches(ctx, "/ops", zk.WatchTypeAny))
			_, _, err = c.Reconfig(ctx, nil, []string{"9"}, nil, -1)
			none(err)
			return nil
		}, nil},
		// not even to remove a watch
		{[]zkproto.Opcode{zkproto.OpGetData, zkproto.OpExists}, legacy, func(c *Client) error {
			watching, stop := context.WithCancel(ctx)
			_, _, data, err := c.GetW(watching, "/ops/d")
			must(t, err)
			stop()
			if ev, open := <-data; open {
				t.Errorf("a closed watch yields %v", ev)
			}
			_, _, err = c.Exists(ctx, "/ops")
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpCreate2}, modern, func(c *Client) error {
			z, err := c.Create(ctx, "/ops/b", nil, zk.Persistent)
			if z.Stat.Czxid == 0 {
				t.Errorf("create returned %+v, want a Czxid", z)
			}
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpCreateContainer}, modern, func(c *Client) error {
			_, err := c.Create(ctx, "/ops/box", nil, zk.Container)
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpCreateTTL}, modern, func(c *Client) error {
			_, err := c.Do(ctx, OpCreate("/ops/ttl", nil, zk.Persistent).WithTTL(time.Hour))
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpDelete}, modern, func(c *Client) error { return c.Delete(ctx, "/ops/ttl", 0) },
			nil},
		{[]zkproto.Opcode{zkproto.OpExists}, modern, func(c *Client) error {
			_, _, err := c.Exists(ctx, "/ops")
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpGetData}, modern, func(c *Client) error {
			_, _, err := c.Get(ctx, "/ops")
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpSetData}, modern, func(c *Client) error {
			_, err := c.Set(ctx, "/ops/b", nil, 0)
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpGetACL}, modern, func(c *Client) error {
			_, _, err := c.GetACL(ctx, "/ops/b")
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpSetACL}, modern, func(c *Client) error {
			_, err := c.SetACL(ctx, "/ops/b", zk.OpenACL(), 0)
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpGetChildren2}, modern, func(c *Client) error {
			_, st, err := c.Children(ctx, "/ops")
			if st.NumChildren != 3 {
				t.Errorf("stat %+v, want 3 children", st)
			}
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpSync}, modern, func(c *Client) error { return c.Sync(ctx) }, nil},
		{[]zkproto.Opcode{zkproto.OpPing}, modern, func(c *Client) error { return c.Ping(ctx) }, nil},
		// alone it is no request (WP-23)
		{[]zkproto.Opcode{zkproto.OpMulti, zkproto.OpCheck}, modern, func(c *Client) error {
			_, err := c.Do(ctx, OpCheck("/ops", 0))
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpMulti, zkproto.OpCreate2, zkproto.OpCreateContainer, zkproto.OpCreateTTL}, modern,
			func(c *Client) error {
				_, err := c.Txn(ctx, OpCreate("/ops/1", nil, zk.Persistent), OpCreate("/ops/2", nil, zk.Container),
					OpCreate("/ops/3", nil, zk.Sequential).WithTTL(time.Hour))
				return err
			}, nil},
		{[]zkproto.Opcode{zkproto.OpMultiRead, zkproto.OpGetData, zkproto.OpGetChildren}, modern,
			func(c *Client) error {
				_, err := c.MultiRead(ctx, zk.ReadRequest{Path: "/ops"}, zk.ReadRequest{Path: "/ops", Children: true})
				return err
			}, nil},
		{[]zkproto.Opcode{zkproto.OpReconfig}, modern, func(c *Client) error {
			_, _, err := c.Reconfig(ctx, nil, []string{"9"}, nil, -1)
			return err
		}, []zk.Code{zk.ErrReconfigDisabled}},
		{[]zkproto.Opcode{zkproto.OpGetEphemerals}, modern, func(c *Client) error {
			_, err := c.Ephemerals(ctx, "/")
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpCountChildren}, modern, func(c *Client) error {
			_, err := c.Descendants(ctx, "/ops")
			return err
		}, nil},
		{[]zkproto.Opcode{zkproto.OpWhoAmI}, modern, func(c *Client) error { _, err := c.Identities(ctx); return err },
			nil},
		{[]zkproto.Opcode{zkproto.OpAuth}, modern, func(c *Client) error {
			return c.AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("ann:1")})
		}, nil},
		{[]zkproto.Opcode{zkproto.OpGetData, zkproto.OpCheckWatches, zkproto.OpRemoveWatches}, modern,
			func(c *Client) error {
				_, _, _, err := c.GetW(ctx, "/ops")
				must(t, err)
				must(t, c.CheckWatches(ctx, "/ops", zk.WatchTypeData))
				return c.RemoveWatches(ctx, "/ops", zk.WatchTypeAny)
			}, nil},
		// WT-30
		{[]zkproto.Opcode{zkproto.OpGetData, zkproto.OpAuth, zkproto.OpSetWatches}, modern, func(c *Client) error {
			_, _, _, err := c.GetW(ctx, "/ops")
			must(t, err)
			return again(c, way[modern])
		}, nil},
		{[]zkproto.Opcode{zkproto.OpAddWatch, zkproto.OpAuth, zkproto.OpSetWatches2}, modern, func(c *Client) error {
			_, err := c.Watch(ctx, "/ops", zk.WatchSubtree)
			must(t, err)
			return again(c, way[modern])
		}, nil},
		{[]zkproto.Opcode{zkproto.OpCloseSession}, modern, func(c *Client) error { return c.Close() }, nil},
	} {
		err := tt.call(clients[tt.legacy])
		if code := clientCode(err); err != nil && !slices.Contains(tt.codes, code) {
			t.Errorf("%v: got %v, want one of %v", tt.sent, err, tt.codes)
		}
		if sent := way[tt.legacy].take(slices.Contains(tt.sent, zkproto.OpPing)); !slices.Equal(sent, tt.sent) {
			t.Errorf("the client sent %v, want %v", sent, tt.sent)
		}
		for _, op := range tt.sent {
			named[op] = true
		}
	}
	r := &recorder{} // a separate client, because the server closes the connection
	_, c := newTestClient(t, ClientConfig{Servers: servers, Dial: r.dial})
	_, err = c.SASL(ctx, nil)
	if err != nil && !errors.Is(err, zk.ErrAuthFailed) { // ZooKeeper answers with nothing
		t.Errorf("SASL: %v, want success or ErrAuthFailed", err)
	}
	if sent := r.take(false); !slices.Equal(sent, []zkproto.Opcode{zkproto.OpSASL}) {
		t.Errorf("the client sent %v for SASL, want %v", sent, []zkproto.Opcode{zkproto.OpSASL})
	}
	named[zkproto.OpSASL] = true
	all := map[zkproto.Opcode]bool{zkproto.OpCheck: true}
	for op := range operations {
		all[op] = true
	}
	if !maps.Equal(named, all) {
		t.Errorf("sent %v, but the protocol has %v", slices.Sorted(maps.Keys(named)), slices.Sorted(maps.Keys(all)))
	}
}

// With Legacy the client can do what ZooKeeper could before 3.5. It sends no
// later opcode, because such a server would close the connection (WP-23,
// WP-83).
func TestLegacyClientSendsOnlyOldOpcodes(t *testing.T) {
	addr := serve(t, &Server{Member: member(t, zk.Config{})})
	r := &recorder{}
	ctx, c := newTestClient(t, ClientConfig{Servers: []string{addr}, Legacy: true, Dial: r.dial})
	_, err := c.Create(ctx, "/old", nil, zk.Persistent)
	must(t, err)
	for _, mode := range [...]zk.CreateMode{zk.Ephemeral, zk.Sequential, zk.Ephemeral | zk.Sequential} {
		_, err := c.Create(ctx, "/old/n-", nil, mode)
		must(t, err)
		_, err = c.Txn(ctx, OpCreate("/old/t-", nil, mode|zk.Sequential))
		must(t, err)
	}
	if names, _, err := c.Children(ctx, "/old"); err != nil || len(names) != 6 {
		t.Errorf("children %q, %v; want 6", names, err)
	}
	_, err = c.Txn(ctx, OpCreate("/old/x", nil, zk.Persistent), OpCreate("/old", nil, zk.Persistent))
	if failed, ok := errors.AsType[*zk.TxnError](err); !ok || failed.Index != 1 {
		t.Errorf("error %v, want a TxnError at step 1", err)
	}
	must(t, c.Close())
	for _, op := range r.take(true) {
		if op > zkproto.OpMulti && op != zkproto.OpAuth && op != zkproto.OpSetWatches && op != zkproto.OpSASL {
			t.Errorf("sent %d, want only opcodes that an old server knows", op)
		}
	}
}
