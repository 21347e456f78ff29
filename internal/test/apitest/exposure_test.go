// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// claimedTransport is a transport in memory that claims to have another address.
type claimedTransport struct {
	zk.Transport
	addr string
}

func (c claimedTransport) Addr() string { return c.addr }

func claiming(addr string) zk.Transport { return claimedTransport{memnet.New(1).Host("a"), addr} }

// authenticating is a transport that says that it keeps strangers out itself.
type authenticating struct{ zk.Transport }

func (authenticating) Exposed() bool { return false }

// claimedListener listens on loopback, and claims to listen on all interfaces.
type claimedListener struct{ net.Listener }

func (claimedListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 7000} }

// pathListener listens on loopback, and claims that its address is a path.
type pathListener struct{ net.Listener }

func (pathListener) Addr() net.Addr { return &net.UnixAddr{Name: "/zk"} }

func listenClaimed(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return claimedListener{l}
}

func TestMemberBeyondLoopbackNeedsSecretAndDir(t *testing.T) {
	const noSecret, noDir = "set Config.Secret, or set Config.Insecure", "set Config.Dir, or set Config.InMemory"
	secret := transport.NewSecret()
	port := func() zk.Secret { return &httpport.Port{Secret: secret} }
	certificates, err := secret.Config("a")
	must(t, err)
	const url = "wss://a.example/zk"
	withTLS, err := secret.Wrap("a", pathListener{listenClaimed(t)}, nil)
	must(t, err)
	defer withTLS.Close()
	for name, row := range map[string]struct {
		cfg             zk.Config
		noSecret, noDir bool
	}{
		"all interfaces":     {zk.Config{Addr: "0.0.0.0:0"}, true, true},
		"only a Dir":         {zk.Config{Addr: "[::]:0", Dir: t.TempDir()}, true, false},
		"only a Secret":      {zk.Config{Addr: "0.0.0.0:0", Secret: secret}, false, true},
		"only EphemeralDir":  {zk.Config{Addr: "0.0.0.0:0", Secret: secret, EphemeralDir: true, Voters: 3}, false, true},
		"address from Peers": {zk.Config{ID: "a", Peers: []zk.Peer{{ID: "a", Addr: "0.0.0.0:0"}, {ID: "b", Addr: "127.0.0.1:1"}}}, true, true},
		"host name":          {zk.Config{Transport: claiming("a.example:7000")}, true, true},
		"URL":                {zk.Config{Transport: claiming(url)}, true, true},
		"advertised URL":     {zk.Config{Transport: claiming("/zk"), Advertise: url}, true, true},
		"advertised Wrap":    {zk.Config{Transport: transport.Wrap(pathListener{listenClaimed(t)}, nil), Advertise: url}, true, true},
		"advertised TLS":     {zk.Config{Transport: withTLS, Advertise: url}, false, true},
		"wrapped listener":   {zk.Config{Transport: transport.Wrap(listenClaimed(t), nil)}, true, true},
		"TLS listener":       {zk.Config{Transport: transport.Wrap(tls.NewListener(listenClaimed(t), certificates), nil)}, false, true},
		"own authentication": {zk.Config{Transport: authenticating{claiming("a.example:7000")}}, false, true},
		"HTTP port":          {zk.Config{Addr: "a.example:8080", Secret: port()}, false, true},
		"advertised port":    {zk.Config{Addr: ":8080", Advertise: "a.example", Secret: port()}, false, true},

		"both set":           {cfg: zk.Config{Transport: claiming("a.example:7000"), Secret: secret, Dir: t.TempDir()}},
		"both accepted":      {cfg: zk.Config{Transport: claiming("a.example:7000"), Insecure: true, InMemory: true}},
		"loopback":           {cfg: zk.Config{Addr: "127.0.0.1:0"}},
		"no host":            {cfg: zk.Config{Addr: ":0"}},
		"localhost":          {cfg: zk.Config{Addr: "localhost:0"}},
		"loopback HTTP port": {cfg: zk.Config{Addr: ":8080", Secret: port()}},
		"path":               {cfg: zk.Config{Transport: claiming("/run/app/zk:1")}},
		"simulated":          {cfg: zk.Config{Transport: memnet.New(1).Host("a.example:7000")}},
		"standalone":         {cfg: zk.Config{Addr: "0.0.0.0:0", Standalone: true}},
	} {
		m, err := zk.Open(t.Context(), row.cfg)
		if err == nil {
			must(t, m.Close())
		}
		says := func(text string) bool {
			return errors.Is(err, zk.ErrBadArguments) && strings.Contains(err.Error(), text)
		}
		if (err != nil) != (row.noSecret || row.noDir) || says(noSecret) != row.noSecret || says(noDir) != row.noDir {
			t.Errorf("%s: got %v, want it to ask for a secret: %v, and for a Dir: %v", name, err, row.noSecret, row.noDir)
		}
		if files, _ := os.ReadDir(row.cfg.Dir); err != nil && len(files) > 0 {
			t.Errorf("%s: the refused member has written %v", name, files)
		}
	}
	_, err = zk.Open(t.Context(), zk.Config{Dir: t.TempDir(), InMemory: true})
	rig.Wants(t, err, zk.ErrBadArguments)
}

// Open takes any TLS listener for protection, so one that asks for no client
// certificate must not let peers in.
func TestTLSListenerAdmitsOnlyPeersWithCertificates(t *testing.T) {
	for auth, admits := range map[tls.ClientAuthType]bool{tls.NoClientCert: false, tls.RequireAnyClientCert: true} {
		synctest.Test(t, func(t *testing.T) {
			network, secret := memnet.New(1), transport.NewSecret()
			open := func(id string, join ...string) *zk.Member {
				own, err := secret.Config(id)
				must(t, err)
				cfg := &tls.Config{Certificates: own.Certificates, ClientAuth: auth, InsecureSkipVerify: true}
				host := network.Host(id)
				l := tls.NewListener(bareListener{bareTransport{host, t.Context()}}, cfg)
				tr := transport.Wrap(l, func(ctx context.Context, addr string) (net.Conn, error) {
					conn, err := host.Dial(ctx, addr)
					if err != nil {
						return nil, err
					}
					return tls.Client(conn, cfg), nil
				})
				return rig.Open(t, zk.Config{ID: id, Transport: tr, Advertise: id, Join: join})
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			must(t, open("a").Ready(ctx))
			if err := open("b", "a").Ready(ctx); (err == nil) != admits {
				t.Errorf("%v: got %v, want the peer to join: %v", auth, err, admits)
			}
		})
	}
}

func TestInsecureMemberBeyondLoopbackWarns(t *testing.T) {
	for _, secret := range []zk.Secret{nil, transport.NewSecret()} {
		var log logLines
		must(t, rig.Open(t, zk.Config{
			Transport: transport.Wrap(listenClaimed(t), nil), Advertise: "127.0.0.1:7000", Secret: secret,
			Insecure: true, InMemory: true, Logger: auditTo(&log),
		}).Close())
		if n := log.count("give all members the same Secret"); n != 1 {
			t.Errorf("%d warnings, want 1: %s", n, log.take())
		}
	}
}

func TestStandaloneMemberAdmitsNobodyThroughAnExposedTransport(t *testing.T) {
	for name, row := range map[string]struct {
		addr, advertise string
		insecure        bool
	}{
		"public address":   {addr: "a.example:7000"},
		"public Advertise": {addr: "/zk", advertise: "a.example:7000"},
		"Insecure":         {addr: "a.example:7000", insecure: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New(1)
			rig.Open(t, zk.Config{
				Transport: claimedTransport{network.Host("a"), row.addr}, Advertise: row.advertise,
				Standalone: true, Insecure: row.insecure,
			})
			conn, err := network.Host("b").Dial(t.Context(), "a")
			must(t, err)
			defer conn.Close()
			began := time.Now()
			must(t, conn.SetReadDeadline(began.Add(time.Second)))
			_, err = conn.Read(make([]byte, 1))
			if open := time.Since(began) > 0; err == nil || open != row.insecure {
				t.Errorf("%s: got %v after %v, want the connection to stay open: %v", name, err, time.Since(began), row.insecure)
			}
		})
	}
}

// A probe often arrives before the program has started its client port.
func TestWaitingProbeSeesThatReadinessHasFailed(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(10*time.Millisecond, 10*time.Millisecond)
		i, err := c.Add(ctx, false)
		must(t, err)
		probe, refusal := make(chan error), errors.New("the port needs a login")
		go func() { probe <- c.Member(i).Health(ctx).Ready }()
		synctest.Wait()
		c.Member(i).FailReadiness(refusal)
		if err := <-probe; !errors.Is(err, refusal) {
			t.Errorf("got %v, want %v", err, refusal)
		}
	})
}

// A signal has canceled the context. The old voters must hand over their votes anyway.
func TestShutdownWithDoneContextKeepsTheQuorum(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Voters: 3, EphemeralDir: true}}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for range 3 {
			i, err := c.Add(ctx, true)
			must(t, err)
			must(t, c.Member(i).Ready(ctx))
		}
		time.Sleep(30 * time.Second)
		signaled, cancel := context.WithCancel(ctx)
		cancel()
		for i := range 3 {
			must(t, c.Member(i).Shutdown(signaled))
		}
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(3)), "/after", zk.Persistent)
	})
}
