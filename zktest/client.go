// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zk/zk"
	"github.com/zk/zk/transport/memnet"
)

// Client opens a Go client, which uses the ensemble without being a member. In
// production, you would get such a client from wire.Open. The client connects
// only to the members with the given indexes, or to any member if none are
// given. name is the client's host name on [Cluster.ClientNetwork].
//
// Like the members, the client has the identities in Config.Base.Auth.
// [Cluster.Close] also closes the client.
func (c *Cluster) Client(ctx context.Context, name string, members ...int) (*zk.Remote, error) {
	members = slices.Clone(members)
	var dials atomic.Uint32
	r, err := zk.OpenRemote(ctx, zk.RemoteConfig{
		Logger: c.cfg.Base.Logger, ServersOnly: true, Session: zk.SessionConfig{Auth: c.cfg.Base.Auth},
		Servers: func(context.Context) (names []string, _ error) {
			for i := range c.Len() {
				if len(members) == 0 || slices.Contains(members, i) {
					names = append(names, Name(i))
				}
			}
			return names, nil
		},
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			for i := range c.Len() {
				if Name(i) == addr && c.Up(i) {
					c.clients.listen(c.Member(i))
				}
			}
			nc, err := c.clients.net.Host(name).Dial(ctx, addr)
			if err == nil && c.clients.moving.Load() {
				nc = newBrittleConn(nc, dials.Add(1), &c.clients.moving)
			}
			return nc, err
		},
	})
	if err != nil {
		return nil, err
	}
	c.clients.mu.Lock()
	defer c.clients.mu.Unlock()
	c.clients.remotes = append(c.clients.remotes, r)
	return r, nil
}

// ClientNetwork returns the network between clients and members, so that a test
// can inject faults into it. It is separate from the network between the
// members. For example, [Cluster.Isolate] cuts a member off from the other
// members, but not from its clients. Those clients stay connected to it until
// they move to another member by themselves. [Cluster.Crash], [Cluster.Pause]
// and [Cluster.Heal] act on both networks.
func (c *Cluster) ClientNetwork() *memnet.Network { return c.clients.net }

// MoveClients forces clients to reconnect again and again. After
// MoveClients(true), each new client connection breaks after a few round trips,
// and the client has to resume its sessions on another connection. The
// connection of an idle client does not break. MoveClients(false) turns this
// off, including for connections that are already open.
func (c *Cluster) MoveClients(on bool) { c.clients.moving.Store(on) }

// clients holds the clients of a Cluster, and serves their connections on
// behalf of the members.
type clients struct {
	net     *memnet.Network
	serving sync.WaitGroup
	moving  atomic.Bool

	mu        sync.Mutex // guards the fields below
	remotes   []*zk.Remote
	listening map[string]*zk.Member // the members that accept clients, by ID
}

// listen makes m accept connections on the client network, unless it already
// does. It is called whenever a client dials m.
func (cs *clients) listen(m *zk.Member) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.listening[m.ID()] == m {
		return
	}
	if cs.listening == nil {
		cs.listening = map[string]*zk.Member{}
	}
	cs.listening[m.ID()] = m
	cs.net.Crash(m.ID()) // remove the host of an earlier incarnation that stopped by itself
	host := cs.net.Host(m.ID())
	cs.serving.Go(func() {
		for nc, err := host.Accept(); err == nil; nc, err = host.Accept() {
			cs.serving.Go(func() { m.ServeSession(context.Background(), nc, zk.SessionConfig{}) })
		}
	})
}

// close closes all clients, and stops accepting their connections. It ignores a
// failure to end a client's session, because the ensemble is about to be
// stopped.
func (cs *clients) close() {
	cs.mu.Lock()
	remotes := cs.remotes
	cs.mu.Unlock()
	var closing sync.WaitGroup
	for _, r := range remotes {
		closing.Go(func() { r.Close() })
	}
	closing.Wait()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for name := range cs.listening {
		cs.net.Crash(name)
	}
}
