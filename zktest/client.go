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

// Client returns what wire.Open gives a process that is not a member. It
// connects to the given members, or to any member if there are none. name is
// its host on the ClientNetwork. It has the identities of Config.Base.Auth, as
// the members do. Close closes the client too.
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

// ClientNetwork returns the network between clients and members. It is apart
// from the members' own, so a member that Isolate has partitioned still has its
// clients until they move. Crash, Pause and Heal act on both networks.
func (c *Cluster) ClientNetwork() *memnet.Network { return c.clients.net }

// MoveClients makes the connections that clients open from now on break every few
// round trips, so that their sessions keep attaching again. An idle client keeps
// its connection. With false, no connection breaks that way any more.
func (c *Cluster) MoveClients(on bool) { c.clients.moving.Store(on) }

// clients has the clients of a Cluster, and the members' side of their network.
type clients struct {
	net     *memnet.Network
	serving sync.WaitGroup
	moving  atomic.Bool

	mu        sync.Mutex // guards the fields below
	remotes   []*zk.Remote
	listening map[string]*zk.Member // by name
}

// listen lets a member accept clients, from when the first one dials it.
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
	cs.net.Crash(m.ID()) // the host of an earlier incarnation that has stopped by itself
	host := cs.net.Host(m.ID())
	cs.serving.Go(func() {
		for nc, err := host.Accept(); err == nil; nc, err = host.Accept() {
			cs.serving.Go(func() { m.ServeSession(context.Background(), nc, zk.SessionConfig{}) })
		}
	})
}

// close ignores a session that lives on, because its ensemble ends next.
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
