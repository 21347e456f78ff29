// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// tcpEnsemble is an ensemble with a port on each member.
type tcpEnsemble struct {
	*zktest.Cluster
	servers []*Server
	addrs   []string
}

func newTCPEnsemble(t *testing.T, members int, base zk.Config) *tcpEnsemble {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	c, err := zktest.Open(ctx, members, zktest.Config{Base: base})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	p := &tcpEnsemble{Cluster: c}
	for i := range members {
		s := &Server{Member: c.Member(i)}
		p.servers = append(p.servers, s)
		p.addrs = append(p.addrs, serve(t, s))
	}
	return p
}

// memberAt returns the member that serves addr.
func (p *tcpEnsemble) memberAt(addr string) int {
	for i, a := range p.addrs {
		if a == addr {
			return i
		}
	}
	return -1
}

// awaitSuspended waits until the client has noticed that its connection is gone.
func awaitSuspended(t *testing.T, ctx context.Context, c *Client) {
	t.Helper()
	for st, err := range c.States(ctx) {
		must(t, err)
		if st == zk.StateSuspended {
			return
		}
	}
	t.Fatalf("the session is over: %v", c.Err())
}

// gate is a dialer that can be blocked.
type gate struct {
	open chan chan struct{} // holds the channel that is closed while the gate is open
}

func newGate() *gate {
	g := &gate{make(chan chan struct{}, 1)}
	open := make(chan struct{})
	close(open)
	g.open <- open
	return g
}

func (g *gate) block() {
	<-g.open
	g.open <- make(chan struct{})
}

func (g *gate) unblock() {
	ch := <-g.open
	close(ch)
	g.open <- ch
}

// wait waits until the gate is open.
func (g *gate) wait(ctx context.Context) error {
	ch := <-g.open
	g.open <- ch
	select {
	case <-ch:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (g *gate) dial(ctx context.Context, addr string) (net.Conn, error) {
	if err := g.wait(ctx); err != nil {
		return nil, err
	}
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// A client that loses its server resumes its session on another, with its
// ephemerals, identities and watches (SS-15, WT-30 to WT-34, DM-112).
func TestClientKeepsSessionAfterFailover(t *testing.T) {
	p := newTCPEnsemble(t, 3, zk.Config{})
	way := newGate()
	ctx, c := newTestClient(t, ClientConfig{
		Servers: p.addrs, Dial: way.dial, Auth: []zk.Auth{{Scheme: "digest", Cred: []byte("ann:1")}},
	})
	must(t, c.AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("bob:2")}))
	_, err := c.Do(ctx, OpCreate("/private", nil, zk.Persistent).WithACL(zk.ACL{
		Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("bob:2"),
	}))
	must(t, err)
	for _, path := range [...]string{"/data", "/same", "/gone", "/parent", "/tree"} {
		_, err := c.Create(ctx, path, nil, zk.Persistent)
		must(t, err)
	}
	_, err = c.Create(ctx, "/mine", nil, zk.Ephemeral)
	must(t, err)

	_, _, data, err := c.GetW(ctx, "/data")
	must(t, err)
	_, _, same, err := c.GetW(ctx, "/same")
	must(t, err)
	_, _, gone, err := c.GetW(ctx, "/gone")
	must(t, err)
	_, _, born, err := c.ExistsW(ctx, "/born")
	must(t, err)
	_, _, parent, err := c.ChildrenW(ctx, "/parent")
	must(t, err)
	node, err := c.Watch(ctx, "/tree", zk.WatchNode)
	must(t, err)
	tree, err := c.Watch(ctx, "/tree", zk.WatchSubtree)
	must(t, err)
	id, before := c.ID(), c.Server()

	way.block()
	must(t, p.servers[p.memberAt(before)].Close())
	awaitSuspended(t, ctx, c)
	other, err := p.Member((p.memberAt(before)+1)%3).NewSession(ctx, zk.SessionConfig{})
	must(t, err)
	_, err = other.Txn(ctx, zk.OpSet("/data", nil, -1), zk.OpDelete("/gone", -1),
		zk.OpCreate("/born", nil, zk.Persistent),
		zk.OpCreate("/parent/child", nil, zk.Persistent), zk.OpCreate("/tree/leaf", nil, zk.Persistent))
	must(t, err)
	way.unblock()

	for ch, e := range map[<-chan zk.Event]zk.Event{
		data: {Type: zk.EventChanged, Path: "/data"}, gone: {Type: zk.EventDeleted, Path: "/gone"},
		born:   {Type: zk.EventCreated, Path: "/born"},
		parent: {Type: zk.EventChildren, Path: "/parent"}, node.Events(): {Type: zk.EventOverflow, Path: "/tree"},
		tree.Events(): {Type: zk.EventOverflow, Path: "/tree"},
	} {
		if ev := nextEvent(t, ctx, ch); ev.Type != e.Type || ev.Path != e.Path || ev.Zxid != -1 {
			t.Errorf("after the move %+v, want %v %s", ev, e.Type, e.Path)
		}
	}
	if c.ID() != id || c.Server() == before || c.Server() == "" {
		t.Errorf("session %v on %s became %v on %s, want the same session on another server", id, before, c.ID(), c.Server())
	}
	if paths, err := c.Ephemerals(ctx, "/"); err != nil || len(paths) != 1 {
		t.Errorf("ephemerals %q, %v; want one", paths, err)
	}
	_, _, err = c.Get(ctx, "/private")
	must(t, err)
	select {
	case ev := <-same:
		t.Errorf("unexpected event %+v", ev)
	default:
	}
	_, err = other.Txn(ctx, zk.OpSet("/same", nil, -1), zk.OpSet("/tree/leaf", nil, -1), zk.OpSet("/tree", nil, -1))
	must(t, err)
	wantEvent(t, ctx, same, zk.EventChanged, "/same")
	wantEvent(t, ctx, tree.Events(), zk.EventChanged, "/tree/leaf")
	wantEvent(t, ctx, tree.Events(), zk.EventChanged, "/tree")
	wantEvent(t, ctx, node.Events(), zk.EventChanged, "/tree")
}

// A client of the leader keeps its session when the leader crashes.
func TestClientSurvivesLeaderCrash(t *testing.T) {
	p := newTCPEnsemble(t, 3, zk.Config{})
	ctx, cancel := context.WithTimeout(t.Context(), 5*waitLimit) // for several waits
	defer cancel()
	leader, err := p.Leader(ctx)
	must(t, err)
	// The first connection goes to the leader, whatever the order.
	first := true
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		if first {
			first, addr = false, p.addrs[leader]
		}
		var d net.Dialer
		return d.DialContext(ctx, "tcp", addr)
	}
	_, c := newTestClient(t, ClientConfig{Servers: p.addrs, Dial: dial})
	_, err = c.Create(ctx, "/mine", nil, zk.Ephemeral)
	must(t, err)
	w, err := c.Watch(ctx, "/", zk.WatchSubtree)
	must(t, err)
	must(t, p.Crash(leader))
	_, err = c.Create(ctx, "/after", nil, zk.Persistent)
	for zk.MaybeApplied(err) {
		_, err = c.Create(ctx, "/after", nil, zk.Persistent)
	}
	if err != nil && !strings.Contains(err.Error(), "exists") {
		t.Fatal(err)
	}
	if st, ok, err := c.Exists(ctx, "/mine"); err != nil || !ok || st.EphemeralOwner != c.ID() {
		t.Errorf("the ephemeral: %+v %v %v, want it owned by %v", st, ok, err, c.ID())
	}
	wantEvent(t, ctx, w.Events(), zk.EventOverflow, "/")
	_, err = c.Create(ctx, "/end", nil, zk.Persistent)
	must(t, err)
	for ev := range w.Events() {
		if ev.Type == zk.EventCreated && ev.Path == "/end" {
			break
		}
	}
}

// A client that is disconnected for longer than its timeout reports the expiry
// to all calls and watches.
func TestClientExpiresAfterLongDisconnect(t *testing.T) { // SS-14, WT-36, WT-40
	bubble(t, 1, zktest.Config{Base: zk.Config{MinTimeout: 200 * time.Millisecond}}, nil,
		func(t *testing.T, e *ensemble) {
			way := newGate()
			dial := func(ctx context.Context, addr string) (net.Conn, error) {
				if err := way.wait(ctx); err != nil {
					return nil, err
				}
				return e.dialClient(ctx, addr)
			}
			ctx, c := newTestClient(t, ClientConfig{
				Servers: []string{portName(0)}, Dial: dial, Timeout: time.Millisecond,
			})
			if c.Timeout() != 200*time.Millisecond { // SS-4
				t.Errorf("timeout %v, want 200ms", c.Timeout())
			}
			_, err := c.Create(ctx, "/mine", nil, zk.Ephemeral)
			must(t, err)
			_, _, mine, err := c.GetW(ctx, "/mine")
			must(t, err)
			w, err := c.Watch(ctx, "/x", zk.WatchNode)
			must(t, err)
			other, err := e.Member(0).NewSession(ctx, zk.SessionConfig{})
			must(t, err)
			_, _, end, err := other.GetW(ctx, "/mine")
			must(t, err)
			time.Sleep(time.Second) // it keeps its session
			must(t, c.Ping(ctx))
			way.block()
			for _, sc := range e.servers[0].registry.listConns() {
				sc.nc.Close()
			}
			wantEvent(t, ctx, end, zk.EventDeleted, "/mine")
			way.unblock()
			last := zk.StateActive
			for st, err := range c.States(ctx) {
				must(t, err)
				last = st
			}
			if last != zk.StateExpired || c.State() != last {
				t.Errorf("final state %v, want expired", last)
			}
			<-c.Done()
			want(t, c.Err(), zk.ErrSessionExpired)
			_, _, err = c.Get(ctx, "/")
			want(t, err, zk.ErrSessionExpired)
			for _, ch := range [...]<-chan zk.Event{mine, w.Events()} {
				if ev := nextEvent(t, ctx, ch); ev.Type != zk.EventSession || ev.State != zk.StateExpired {
					t.Errorf("last event %+v, want a session event with StateExpired", ev)
				}
			}
			want(t, w.Err(), zk.ErrSessionExpired)
			must(t, c.Close()) // there is nothing left to close
		})
}
