// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

// A situation is what a row of docs/troubleshooting.md describes. It lasts until logged
// returns.
type situation func(t *testing.T, log *slog.Logger, logged func())

// situations are keyed by the first log message of their row.
var situations = map[string]situation{
	"cannot reach peer": inEnsemble(3, 0, 0, func(t *testing.T, _ context.Context, c *zktest.Cluster) {
		must(t, c.Crash(2))
	}),
	"transfers to peer keep failing": inEnsemble(1, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		_, err = s.Create(ctx, "/large", make([]byte, 2*proxyLimit), zk.Persistent)
		must(t, err)
		_, err = c.Start(ctx, func(cfg *zk.Config) { cfg.Transport, cfg.Join = behindProxy{cfg.Transport}, []string{"m0"} })
		must(t, err)
	}),
	"session suspended": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		_, err := c.Member(2).Session(ctx)
		must(t, err)
		c.Isolate(2)
	}),
	"waiting to bootstrap: some of the initial voters are unreachable": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		startWith(t, ctx, c, "m0", "m1", "m2")
	}),
	"cannot bootstrap: members have different Peers": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		startWith(t, ctx, c, "m0", "m1", "m2")
		startWith(t, ctx, c, "m0", "m1")
	}),
	"waiting to join: an ensemble already exists": inEnsemble(1, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		startWith(t, ctx, c, "m0", "m1", "m2")
	}),
	"an ensemble exists, and its members do not answer": inEnsemble(1, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		startWith(t, ctx, c, "m0", "m1", "m2")
		time.Sleep(time.Second) // it meets m0
		must(t, c.Crash(0))
	}),
	"a recovery of the quorum has not finished here": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Quiesce(ctx))
		must(t, errors.Join(c.Crash(0), c.Crash(1)))
		time.Sleep(5 * time.Second) // m2 gives up on its leader
		// Its promise takes the first write, and it crashes before it has a leader.
		c.SlowDisk(2, time.Second)
		var call sync.WaitGroup
		survivor := c.Member(2)
		call.Go(func() { survivor.RecoverQuorum(ctx, zk.QuorumOptions{Lost: []string{"m0", "m1"}}) })
		time.Sleep(1500 * time.Millisecond)
		must(t, c.Crash(2))
		call.Wait()
		c.SlowDisk(2, 0)
		must(t, c.Restart(ctx, 2))
	}),
	"waiting to bootstrap": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		startDiscovering(t, ctx, c, func() []string { return []string{"m0", "m1", "m2"} })
	}),
	"set its Config.Advertise": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		both := discover.Func(func(context.Context) ([]string, error) { return []string{"m0", "m1"}, nil })
		for range 2 {
			_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Discover, cfg.Advertise = both, "nowhere" })
			must(t, err)
		}
	}),
	"an ensemble exists, and its emptied seeds join": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		began, seeds := time.Now(), []string{"m3", "m4"}
		for range 3 {
			startDiscovering(t, ctx, c, func() []string {
				if time.Since(began) < 10*time.Second {
					return []string{"m0", "m1", "m2"}
				}
				return seeds
			})
		}
		time.Sleep(15 * time.Second)
		for range seeds {
			startDiscovering(t, ctx, c, func() []string { return seeds })
		}
	}),
	"only one address leads to an ensemble": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		all := []string{"127.0.0.2:1", "127.0.0.3:1", "127.0.0.4:1"} // an IP address that was looked up may be stale
		for _, addr := range all {
			_, err := c.Start(ctx, func(cfg *zk.Config) {
				cfg.Advertise, cfg.Transport = addr, c.Network().Host(addr)
				cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return all, nil })
			})
			must(t, err)
		}
		time.Sleep(time.Second)
		startDiscovering(t, ctx, c, func() []string { return all[:1] })
	}),
	"if an address was only reused, do nothing": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Crash(2))
		_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Transport = c.Network().Host("m2") })
		must(t, err)
	}),
	"there are two ensembles": inEnsemble(0, 0, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		began := time.Now()
		for i := range 2 {
			startDiscovering(t, ctx, c, func() []string {
				if time.Since(began) < 10*time.Second {
					return []string{zktest.Name(i)}
				}
				return []string{"m0", "m1"}
			})
		}
		time.Sleep(time.Minute)
	}),
	"no leader is known, so calls wait": inEnsemble(3, 0, 0, func(t *testing.T, _ context.Context, c *zktest.Cluster) {
		must(t, c.Crash(1))
		must(t, c.Crash(2))
	}),
	"quorum lost": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		time.Sleep(time.Second) // the members record their storages
		must(t, c.Crash(1))
		must(t, c.Crash(2))
		startAs(t, ctx, c, "m1")
		startAs(t, ctx, c, "m2")
	}),
	"the quorum was recovered without": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Crash(1))
		must(t, c.Crash(2))
		time.Sleep(5 * time.Second) // the survivor gives up on its leader
		_, err := c.Member(0).RecoverQuorum(ctx, zk.QuorumOptions{Lost: []string{"m1", "m2"}})
		must(t, err)
		must(t, c.Restart(ctx, 1))
	}),
	"shutting down while still a voter": inEnsemble(4, 1, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Isolate(1)
		if c.Member(1).Shutdown(ctx) == nil {
			t.Error("Shutdown reports no error")
		}
	}),
	"unreachable voter demoted to observer": inEnsemble(4, 1, 3, func(t *testing.T, _ context.Context, c *zktest.Cluster) {
		must(t, c.Crash(0))
		time.Sleep(time.Minute)
	}),
	"unreachable observer removed; it can rejoin": inEnsemble(0, 0, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		// The other member never starts, so it never announces its versions.
		_, err := c.Start(ctx, func(cfg *zk.Config) {
			cfg.Peers = []zk.Peer{{ID: "m0", Addr: "m0", Voter: true}, {ID: "m1", Addr: "m1"}}
		})
		must(t, err)
		time.Sleep(time.Hour)
	}),
	"not added to the ensemble yet": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Crash(2))
		startAs(t, ctx, c, "m2")
	}),
	"was replaced by an instance with another data directory": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Crash(2))
		must(t, startAs(t, ctx, c, "m2").Ready(ctx))
		must(t, c.Restart(ctx, 2))
	}),
	"another instance has the id": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for i := range 3 { // the last one has the same ID as the one before
			_, err := c.Start(ctx, func(cfg *zk.Config) {
				cfg.ID = zktest.Name(min(i, 1))
				cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return []string{"m0", "m1", "m2"}, nil })
			})
			must(t, err)
		}
	}),
	"has a duplicate id": inEnsemble(3, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		startAs(t, ctx, c, "m2")
	}),
	"an ensemble of two stops when either member does": inEnsemble(2, 0, 0, nil),
	"only one member has a vote":                       inEnsemble(3, 2, 0, nil),

	"anyone who can reach this member's port can join the ensemble, read everything and vote": inEnsemble(0, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Transport, cfg.Insecure = exposed{cfg.Transport}, true })
		must(t, err)
	}),
	"member joined the ensemble": inEnsemble(1, 0, 0, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		_, err := c.Add(ctx, true)
		must(t, err)
	}),
	"client refused: it has seen zxid":              strayClient,
	"peer's certificate is not trusted":             secretMismatch(transport.NewSecret()),
	"peer does not speak TLS, and this member does": secretMismatch(nil),
}

// inEnsemble is a situation in an ensemble of the given size, whose last
// members are observers. voters is their Config.Voters.
func inEnsemble(members, observers, voters int, happens func(t *testing.T, ctx context.Context, c *zktest.Cluster)) situation {
	return func(t *testing.T, log *slog.Logger, logged func()) {
		cfg := zktest.Config{Base: zk.Config{Voters: voters, Logger: log}, NonVoters: observers}
		zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			if happens != nil {
				happens(t, ctx, c)
			}
			logged()
		})
	}
}

// startWith starts a member that is given these Peers.
func startWith(t *testing.T, ctx context.Context, c *zktest.Cluster, peers ...string) {
	t.Helper()
	_, err := c.Start(ctx, func(cfg *zk.Config) {
		for _, id := range peers {
			cfg.Peers = append(cfg.Peers, zk.Peer{ID: id, Addr: id, Voter: true})
		}
	})
	must(t, err)
}

// startDiscovering starts a member that discovers these addresses.
func startDiscovering(t *testing.T, ctx context.Context, c *zktest.Cluster, discovered func() []string) {
	t.Helper()
	_, err := c.Start(ctx, func(cfg *zk.Config) {
		cfg.Discover = discover.Func(func(context.Context) ([]string, error) { return discovered(), nil })
	})
	must(t, err)
}

// startAs starts a diskless member with another member's ID.
func startAs(t *testing.T, ctx context.Context, c *zktest.Cluster, id string) *zk.Member {
	t.Helper()
	i, err := c.Start(ctx, func(cfg *zk.Config) { cfg.ID, cfg.Storage, cfg.Join = id, zk.Storage{}, []string{"m0", "m1"} })
	must(t, err)
	return c.Member(i)
}

// strayClient is a situation in which a ZooKeeper client has seen a zxid that the
// member's ensemble has not used.
func strayClient(t *testing.T, log *slog.Logger, logged func()) {
	m, err := zk.Open(t.Context(), zk.Config{Logger: log})
	must(t, err)
	defer m.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var running sync.WaitGroup
	defer running.Wait()
	server := &wire.Server{Member: m, Logger: log}
	defer server.Close()
	running.Go(func() { server.Serve(l) })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	running.Go(func() {
		cfg := wire.ClientConfig{Servers: []string{l.Addr().String()}, LastZxid: 1 << 60, Logger: slog.New(slog.DiscardHandler)}
		if c, err := wire.Dial(ctx, cfg); err == nil {
			t.Errorf("the client has got a session (closing it: %v)", c.Close())
		}
	})
	logged()
}

// exposed is a transport whose port other hosts can reach.
type exposed struct{ zk.Transport }

func (exposed) Exposed() bool { return true }

const proxyLimit = 100_000

// behindProxy is a transport whose accepted connections end after proxyLimit bytes.
type behindProxy struct{ zk.Transport }

func (p behindProxy) Accept() (net.Conn, error) {
	c, err := p.Transport.Accept()
	return limitedConn{c, io.LimitReader(c, proxyLimit)}, err
}

type limitedConn struct {
	net.Conn
	in io.Reader
}

func (c limitedConn) Read(p []byte) (int, error) { return c.in.Read(p) }

// secretMismatch is a situation with one member that has a secret, and one that
// has another secret or none.
func secretMismatch(secret zk.Secret) situation {
	return func(t *testing.T, log *slog.Logger, logged func()) {
		m, err := zk.Open(t.Context(), zk.Config{Addr: "127.0.0.1:0", Secret: transport.NewSecret(), Logger: log})
		must(t, err)
		defer m.Close()
		stranger, err := zk.Open(t.Context(), zk.Config{Addr: "127.0.0.1:0", Secret: secret, Join: []string{m.Addr()}, Logger: log})
		must(t, err)
		defer stranger.Close()
		logged()
	}
}

func onePort(ctx context.Context, mux *http.ServeMux, secret transport.Secret, dir, addr, names string) (*zk.Member, error) {
	port := &httpport.Port{Secret: secret}
	mux.Handle(httpport.DefaultPath, port) // on the HTTP server that listens at addr
	return zk.Open(ctx, zk.Config{Dir: dir, Addr: addr, Secret: port, Discover: discover.Names(names)})
}

func TestMembersShareHTTPPort(t *testing.T) {
	var muxes [3]http.ServeMux
	var addrs []string
	for i := range muxes {
		server := httptest.NewServer(&muxes[i])
		defer server.Close()
		addrs = append(addrs, server.Listener.Addr().String())
	}
	secret := transport.NewSecret()
	var members []*zk.Member
	for i, addr := range addrs {
		m, err := onePort(t.Context(), &muxes[i], secret, t.TempDir(), addr, strings.Join(addrs, " "))
		must(t, err)
		defer m.Close()
		members = append(members, m)
	}
	for _, m := range members {
		must(t, m.Ready(t.Context()))
	}
}

// logBuffer collects the members' logs.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *logBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *logBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// lacks returns one of these texts that was not logged, or "".
func (s *logBuffer) lacks(texts []string) string {
	all := s.String()
	for _, text := range texts {
		if !strings.Contains(all, text) {
			return text
		}
	}
	return ""
}

// Members log every message in the tables of docs/troubleshooting.md, in the situation
// that its row describes. A row's quotes are log messages, unless they begin
// with a capital letter, as fields and methods do.
func TestDocumentedMessagesAreLogged(t *testing.T) {
	testsize.LongOnly(t, "each message takes an ensemble and a fault")
	page, err := os.ReadFile("../../../docs/troubleshooting.md")
	must(t, err)
	rows := 0
	for _, table := range strings.Split(string(page), "\n| log of a member |")[1:] {
		table, _, _ = strings.Cut(table, "\n\n")
		for _, row := range strings.Split(table, "\n")[2:] {
			var quoted []string
			for _, q := range regexp.MustCompile("`([a-z][^`]*)`").FindAllStringSubmatch(row, -1) {
				quoted = append(quoted, q[1])
			}
			if len(quoted) == 0 || situations[quoted[0]] == nil {
				t.Errorf("no situation is known for this row: %s", row)
				continue
			}
			rows++
			t.Run(quoted[0], func(t *testing.T) {
				var log logBuffer
				situations[quoted[0]](t, slog.New(slog.NewTextHandler(&log, nil)), func() {
					for began := time.Now(); log.lacks(quoted) != "" && time.Since(began) < time.Minute; {
						time.Sleep(10 * time.Millisecond)
					}
				})
				if text := log.lacks(quoted); text != "" {
					t.Errorf("nobody says %q:\n%s", text, &log)
				}
			})
		}
	}
	if rows != len(situations) {
		t.Errorf("%d situations for %d rows, want one for each", len(situations), rows)
	}
}
