// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

const cloudPort = 7000

var dnsLags = []time.Duration{30 * time.Second, 5 * time.Second, 0}

type cloudConfig struct {
	usePeers bool          // the pods have Peers with host names, and not Discover
	diskless bool          // a deleted pod loses its data
	lag      time.Duration // the DNS answers with the state of that long ago
}

// cloud gives the pods of two installations their IP addresses, and is their DNS.
type cloud struct {
	cloudConfig
	t    *testing.T
	c    *zktest.Cluster
	h    *history
	rand *rand.Rand

	pods    [2][]*cloudPod // of each installation
	dnsDown atomic.Bool    // the lookups of dials hang

	mu     sync.Mutex // guards the fields below, and the leases of the pods
	free   []netip.Addr
	nextIP netip.Addr
}

type cloudPod struct {
	id, domain string
	slot       int         // -1 before its first start
	leases     []ipLease   // oldest first
	seeds      []*cloudPod // whom it looks up; nil for its installation
	stopApp    func()      // nil while it does not run
}

// ipLease says which address a pod has had since a moment. It is zero for none.
type ipLease struct {
	since time.Time
	ip    netip.Addr
}

func (p *cloudPod) String() string { return p.id + "." + p.domain }

func (p *cloudPod) ipAt(when time.Time) (ip netip.Addr) {
	for _, l := range p.leases {
		if !l.since.After(when) {
			ip = l.ip
		}
	}
	return ip
}

func newCloud(t *testing.T, seed uint64, cfg cloudConfig) *cloud {
	w := &cloud{
		t: t, h: newHistory(), rand: rand.New(rand.NewPCG(seed, 70)), nextIP: netip.MustParseAddr("127.9.0.1"),
		cloudConfig: cfg,
	}
	for i, domain := range []string{"production", "staging"} {
		for _, id := range []string{"a", "b", "c"} {
			w.pods[i] = append(w.pods[i], &cloudPod{id: id, domain: domain, slot: -1})
		}
	}
	var err error
	if w.c, err = zktest.Open(t.Context(), 0, zktest.Config{Seed: seed}); err != nil {
		t.Fatal(err)
	}
	w.c.Network().Latency(100*time.Microsecond, time.Duration(1+w.rand.IntN(10))*time.Millisecond)
	t.Cleanup(func() {
		for _, p := range w.running() {
			p.stopApp()
		}
		w.c.Close()
		if t.Failed() {
			path := filepath.Join(artifactDir(t, seed), "record.txt")
			t.Log("what happened is in", path, os.WriteFile(path, []byte(w.h.text()), 0o644))
		}
	})
	return w
}

func (w *cloud) all() []*cloudPod { return slices.Concat(w.pods[0], w.pods[1]) }

func (w *cloud) running() []*cloudPod {
	return slices.DeleteFunc(w.all(), func(p *cloudPod) bool { return p.stopApp == nil })
}

// start gives a pod the address that was freed last, if there is one.
func (w *cloud) start(p *cloudPod) {
	w.mu.Lock()
	if len(w.free) == 0 {
		w.free, w.nextIP = append(w.free, w.nextIP), w.nextIP.Next()
	}
	ip := w.free[len(w.free)-1]
	w.free, p.leases = w.free[:len(w.free)-1], append(p.leases, ipLease{time.Now(), ip})
	fresh := p.slot < 0
	if fresh {
		p.slot = w.c.Len()
	}
	w.mu.Unlock()
	w.h.note("start %v at %v", p, ip)
	var err error
	if fresh {
		_, err = w.c.Start(w.t.Context(), func(cfg *zk.Config) { w.configure(p, cfg) })
	} else {
		err = w.c.Restart(w.t.Context(), p.slot)
	}
	if err != nil {
		w.t.Fatalf("%v does not start: %v", p, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var app sync.WaitGroup
	m := w.c.Member(p.slot)
	app.Go(func() { w.holdLock(ctx, p, m) })
	p.stopApp = func() { cancel(); app.Wait() }
}

func (w *cloud) configure(p *cloudPod, cfg *zk.Config) {
	cfg.ID, cfg.Transport = p.id, cloudTransport{cfg.Transport, w}
	cfg.Logger = slog.New(slog.NewTextHandler(recordWriter{w.h}, nil)).With("pod", p.String())
	if w.diskless {
		cfg.Storage = zk.Storage{}
	}
	if w.usePeers {
		cfg.Advertise = fmt.Sprint(p, ":", cloudPort)
		for _, q := range w.all() {
			if q.domain == p.domain {
				cfg.Peers = append(cfg.Peers, zk.Peer{ID: q.id, Addr: fmt.Sprint(q, ":", cloudPort)})
			}
		}
		return
	}
	cfg.Advertise = netip.AddrPortFrom(w.ipOf(zktest.Name(p.slot)), cloudPort).String()
	cfg.Discover = discover.Func(func(context.Context) (addrs []string, _ error) {
		var found []netip.Addr
		if p.seeds == nil {
			found = w.lookUp(p.domain)
		}
		for _, seed := range p.seeds {
			ips := w.lookUp(seed.String())
			if len(ips) == 0 { // as discover.Names does
				addrs = append(addrs, fmt.Sprint(seed, ":", cloudPort))
			}
			found = append(found, ips...)
		}
		for _, ip := range found {
			addrs = append(addrs, netip.AddrPortFrom(ip, cloudPort).String())
		}
		return addrs, nil
	})
}

// delete kills a pod. Packets to its address vanish until another pod has that.
func (w *cloud) delete(p *cloudPod) {
	w.h.note("delete %v", p)
	p.stopApp()
	p.stopApp = nil
	w.c.Crash(p.slot)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.free, p.leases = append(w.free, p.ipAt(time.Now())), append(p.leases, ipLease{since: time.Now()})
}

// holdLock signs the tree with the name of the pod's installation, and keeps a lock.
func (w *cloud) holdLock(ctx context.Context, p *cloudPod, m *zk.Member) {
	for ; ctx.Err() == nil; sleep(ctx, time.Second) {
		recipes.NewLock(m, fmt.Sprint("/", p.domain, "/", w.h.now())).Do(ctx, func(held context.Context, h *recipes.Held) error {
			<-held.Done()
			if ctx.Err() == nil {
				w.t.Errorf("%v has lost its lock: %v", p, h.Err())
			}
			return nil
		})
	}
}

// check waits until the DNS is right, and each installation is an ensemble of its own pods.
func (w *cloud) check() {
	time.Sleep(w.lag + 5*time.Second)
	ctx, cancel := context.WithTimeout(w.t.Context(), 90*time.Second) // a stranger may have delayed a bootstrap
	defer cancel()
	for _, pods := range w.pods {
		for _, p := range pods {
			if err := w.awaitOwnEnsemble(ctx, p, pods); err != nil {
				w.t.Fatalf("%v: %v", p, err)
			}
		}
	}
	if strings.Contains(w.h.text(), "there are two ensembles") {
		w.t.Fatal("a member has logged a split brain")
	}
}

func (w *cloud) awaitOwnEnsemble(ctx context.Context, p *cloudPod, pods []*cloudPod) error {
	m := w.c.Member(p.slot)
	if err := m.Ready(ctx); err != nil {
		return fmt.Errorf("is not ready: %w", err)
	}
	s, err := m.Session(ctx)
	if err != nil {
		return err
	}
	top, _, err := s.Children(ctx, "/", zk.Linearizable)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(w.all(), func(q *cloudPod) bool { return q.domain != p.domain && slices.Contains(top, q.domain) }) {
		return fmt.Errorf("its tree has %q", top)
	}
	var got, want []string
	for _, q := range pods {
		want = append(want, fmt.Sprint(q.id, " ", w.c.Member(q.slot).Addr(), " true"))
	}
	for ; !slices.Equal(got, want); time.Sleep(time.Second) {
		members, err := m.Members(ctx)
		if err != nil || ctx.Err() != nil {
			return fmt.Errorf("its members and their votes are %q, want %q", got, want)
		}
		got = nil
		for _, info := range members {
			got = append(got, fmt.Sprint(info.ID, " ", info.Addr, " ", info.Voter))
		}
		slices.Sort(got)
	}
	if own, first := m.ClusterID(), w.c.Member(pods[0].slot).ClusterID(); own != first {
		return fmt.Errorf("belongs to %s, and %v to %s", own, pods[0], first)
	}
	return nil
}

// lookUp returns what the DNS has for a pod's name, or for an installation's.
func (w *cloud) lookUp(name string) (ips []netip.Addr) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.all() {
		if ip := p.ipAt(time.Now().Add(-w.lag)); ip.IsValid() && (name == p.domain || name == p.String()) {
			ips = append(ips, ip)
		}
	}
	return ips
}

// hostAt returns the name in the network of the pod that has an address now, or "".
func (w *cloud) hostAt(ip netip.Addr) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.all() {
		if p.ipAt(time.Now()) == ip {
			return zktest.Name(p.slot)
		}
	}
	return ""
}

func (w *cloud) ipOf(host string) netip.Addr {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.all() {
		if zktest.Name(p.slot) == host {
			return p.ipAt(time.Now())
		}
	}
	return netip.Addr{}
}

// cloudTransport dials as a pod's kernel and resolver do.
type cloudTransport struct {
	zk.Transport
	cloud *cloud
}

func (t cloudTransport) Dial(ctx context.Context, addr string) (net.Conn, error) {
	name, _, _ := net.SplitHostPort(socket.Target(ctx, addr))
	ip, err := netip.ParseAddr(name)
	if err != nil {
		if t.cloud.dnsDown.Load() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		found := t.cloud.lookUp(name)
		if len(found) == 0 {
			return nil, &net.DNSError{Name: name, Err: "no such host", IsNotFound: true}
		}
		ip = found[0]
	}
	for t.cloud.hostAt(ip) == "" {
		if !sleep(ctx, time.Second) {
			return nil, ctx.Err()
		}
	}
	return t.withIP(t.Transport.Dial(ctx, t.cloud.hostAt(ip)))
}

func (t cloudTransport) Accept() (net.Conn, error) { return t.withIP(t.Transport.Accept()) }

func (t cloudTransport) withIP(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return cloudConn{c, net.TCPAddrFromAddrPort(netip.AddrPortFrom(t.cloud.ipOf(c.RemoteAddr().String()), cloudPort))}, nil
}

type cloudConn struct {
	net.Conn
	remote net.Addr
}

func (c cloudConn) RemoteAddr() net.Addr { return c.remote }

// NeedsNoGuard tells socket.Guard that this connection behaves like a socket.
func (c cloudConn) NeedsNoGuard() {}
