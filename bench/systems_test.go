// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	gozk "github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	etcdrecipes "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

func (s setup) open() (place, error) {
	switch s.System {
	case "zk":
		return s.openZK()
	case "remote":
		return &remote{}, nil
	case "floor without raft":
		return s.openFloor(newBareOrdering, floorMap{})
	case "floor without tree":
		return s.openFloor(newRaftOrdering, floorMap{})
	case "floor":
		return s.openFloor(newRaftOrdering, floorTree{state.New()})
	case "floor's clients":
		return floorClients{}, nil
	case "etcd":
		return s.openEtcd()
	case "etcd's clients":
		return etcdClients{}, nil
	}
	return clients{}, nil
}

// member is a process that embeds zk. Clients can use its port, too.
type member struct {
	m      *zk.Member
	port   *wire.Server
	queues sync.Map // by path: consumers in one process share one
}

// config is the configuration of zk's member.
func (s setup) config() zk.Config {
	cfg := zk.Config{ID: fmt.Sprint("m", s.N), Dir: s.Dir, Addr: s.Peers[s.N]}
	if s.Listen != "" {
		cfg.Addr, cfg.Advertise = s.Listen, s.Peers[s.N]
	}
	for i, addr := range s.Peers {
		cfg.Peers = append(cfg.Peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: addr, Voter: true})
	}
	return cfg
}

func (s setup) openZK() (place, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	m, err := zk.Open(ctx, s.config())
	if err != nil {
		return nil, err
	}
	if err := m.Ready(ctx); err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", s.Clients[s.N])
	if err != nil {
		return nil, err
	}
	p := &member{m: m, port: &wire.Server{Member: m, Limits: wire.Limits{PerAddress: -1}}}
	go p.port.Serve(l)
	return p, nil
}

func (p *member) leads() bool { return p.m.Role() == zk.RoleLeader }

func (p *member) close() {
	p.port.Close()
	p.m.Close()
}

func (p *member) connect(ctx context.Context, _ string) (session, error) {
	s, err := p.m.NewSession(ctx, zk.SessionConfig{})
	return &inside{ctx, p.m, &p.queues, s}, err
}

// inside is a session of a program that uses recipes, as a member or as a client.
type inside struct {
	ctx    context.Context
	shared zk.SessionSource
	queues *sync.Map
	s      *zk.Session
}

func (s *inside) close() { s.s.Close() }

func (s *inside) create(path string) error {
	_, err := s.s.Create(s.ctx, path, nil, zk.Persistent)
	return err
}

func (s *inside) set(path string, value []byte) error {
	_, err := s.s.Set(s.ctx, path, value, zk.AnyVersion)
	return err
}

func (s *inside) read(path string, _ session) error {
	_, _, err := s.s.Get(s.ctx, path, zk.Linearizable)
	return err
}

func (s *inside) lock(path string) func() error {
	l := recipes.NewLock(s.s, path)
	return func() error {
		held, err := l.Acquire(s.ctx)
		if err != nil {
			return err
		}
		return held.Release(s.ctx)
	}
}

func (s *inside) queue(path string) (put, take func() error) {
	q, _ := s.queues.LoadOrStore(path, recipes.NewQueue[string](s.shared, path))
	shared := q.(*recipes.Queue[string])
	return func() error { return shared.Put(s.ctx, "item") }, func() error {
		_, err := shared.Take(s.ctx)
		return err
	}
}

// clients is a process that uses the ZooKeeper port, of zk or of ZooKeeper.
type clients struct {
	buffer int // the size of each of a session's two buffers; 0 means the default of 1.5 MiB
}

func (clients) close() {}

func (p clients) setBuffers(c *gozk.Conn) {
	if p.buffer > 0 {
		gozk.WithMaxBufferSize(p.buffer)(c)
		gozk.WithMaxConnBufferSize(p.buffer)(c)
	}
}

func (p clients) connect(ctx context.Context, addr string) (session, error) {
	c, events, err := gozk.Connect([]string{addr}, 30*time.Second, gozk.WithLogInfo(false), gozk.WithLogger(silent{}), p.setBuffers)
	if err != nil {
		return nil, err
	}
	for {
		select {
		case e := <-events:
			if e.State == gozk.StateHasSession {
				return &client{c}, nil
			}
		case <-ctx.Done():
			c.Close()
			return nil, ctx.Err()
		}
	}
}

type silent struct{}

func (silent) Printf(string, ...any) {}

// client is a session over the port.
type client struct{ c *gozk.Conn }

var openACL = gozk.WorldACL(gozk.PermAll)

func (s *client) close() { s.c.Close() }

func (s *client) create(path string) error {
	_, err := s.c.Create(path, nil, 0, openACL)
	return err
}

func (s *client) set(path string, value []byte) error {
	_, err := s.c.Set(path, value, -1)
	return err
}

// read syncs first, because a server answers from its own copy. It then reads in
// the spare session: in this one it would wait for the syncs of later calls.
func (s *client) read(path string, spare session) error {
	if _, err := s.c.Sync(path); err != nil {
		return err
	}
	_, _, err := spare.(*client).c.Get(path)
	return err
}

func (s *client) lock(path string) func() error {
	l := gozk.NewLock(s.c, path, openACL)
	return func() error {
		if err := l.Lock(); err != nil {
			return err
		}
		return l.Unlock()
	}
}

// queue is the recipe in ZooKeeper's documentation: the caller that deletes the
// first znode gets the job.
func (s *client) queue(path string) (put, take func() error) {
	s.c.Create(path, nil, 0, openACL) // another caller may have been first
	var seen []string
	put = func() error {
		_, err := s.c.Create(path+"/qn-", []byte("item"), gozk.FlagSequence, openACL)
		return err
	}
	return put, func() error {
		for {
			for len(seen) > 0 {
				item := path + "/" + seen[0]
				seen = seen[1:]
				_, _, err := s.c.Get(item)
				if err == nil {
					err = s.c.Delete(item, -1)
				}
				if !errors.Is(err, gozk.ErrNoNode) { // it is ours, or something is wrong
					return err
				}
			}
			names, _, changed, err := s.c.ChildrenW(path)
			if err != nil {
				return err
			}
			seen = names
			if len(names) == 0 {
				if e := <-changed; e.Err != nil {
					return e.Err
				}
			}
			slices.Sort(seen)
		}
	}
}

// etcd is a process with an embedded etcd server and a client of it.
type etcd struct {
	server *embed.Etcd
	c      *clientv3.Client
}

func (s setup) openEtcd() (place, error) {
	at := func(host string) []url.URL { return []url.URL{{Scheme: "http", Host: host}} }
	cfg := embed.NewConfig()
	cfg.Name, cfg.Dir, cfg.LogLevel, cfg.LogOutputs = fmt.Sprint("e", s.N), s.Dir, "error", []string{"/dev/null"}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = at(cmp.Or(s.Listen, s.Peers[s.N])), at(s.Peers[s.N])
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = at(s.Clients[s.N]), at(s.Clients[s.N])
	var cluster []string
	for i, addr := range s.Peers {
		cluster = append(cluster, fmt.Sprintf("e%d=http://%s", i, addr))
	}
	cfg.InitialCluster = strings.Join(cluster, ",")
	if s.Joins {
		cfg.ClusterState = embed.ClusterStateFlagExisting
	}
	server, err := embed.StartEtcd(cfg)
	if err != nil {
		return nil, err
	}
	if s.Joins {
		return awaitJoinedEtcd(server)
	}
	select {
	case <-server.Server.ReadyNotify():
	case <-time.After(time.Minute):
		return nil, errors.New("etcd is not ready after a minute")
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"http://" + s.Clients[s.N]}})
	return &etcd{server, c}, err
}

// awaitJoinedEtcd waits until a new member has caught up, and gives it a client
// that calls it directly. It does not wait for the member to open its client
// port, which is often delayed by a timeout of 7 s that has nothing to do with
// the amount of data.
func awaitJoinedEtcd(server *embed.Etcd) (place, error) {
	for server.Server.AppliedIndex() == 0 {
		time.Sleep(5 * time.Millisecond)
	}
	c := v3client.New(server.Server)
	_, err := c.Get(context.Background(), "/")
	return &etcd{server, c}, err
}

func (p *etcd) leads() bool { return p.server.Server.Leader() == p.server.Server.MemberID() }

func (p *etcd) close() {
	p.c.Close()
	p.server.Close()
}

func (p *etcd) connect(ctx context.Context, _ string) (session, error) {
	s, err := concurrency.NewSession(p.c, concurrency.WithTTL(20), concurrency.WithContext(ctx))
	return &lease{ctx, p.c, s}, err
}

// lease is a session of etcd.
type lease struct {
	ctx context.Context
	c   *clientv3.Client
	s   *concurrency.Session
}

func (s *lease) close() { s.s.Close() }

func (s *lease) create(path string) error { return s.set(path, nil) }

func (s *lease) set(path string, value []byte) error {
	_, err := s.c.Put(s.ctx, path, string(value))
	return err
}

func (s *lease) read(path string, _ session) error {
	_, err := s.c.Get(s.ctx, path)
	return err
}

func (s *lease) lock(path string) func() error {
	l := concurrency.NewMutex(s.s, path)
	return func() error {
		if err := l.Lock(s.ctx); err != nil {
			return err
		}
		return l.Unlock(s.ctx)
	}
}

func (s *lease) queue(path string) (put, take func() error) {
	q := etcdrecipes.NewQueue(s.c, path)
	return func() error { return q.Enqueue("item") }, func() error {
		_, err := q.Dequeue()
		return err
	}
}
