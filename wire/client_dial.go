// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/platform/socket"
)

// withDefaults validates the fields that both Dial and Open use, and fills in
// their defaults. Its argument is a function for the default dialer, which must
// return the addresses of all servers that the client currently knows.
func (cfg ClientConfig) withDefaults(servers func() []string) (ClientConfig, error) {
	cfg.Chroot = strings.TrimSuffix(cfg.Chroot, "/")
	if cfg.Chroot != "" {
		if err := zk.ValidPath(cfg.Chroot); err != nil {
			return cfg, err
		}
	}
	if cfg.Timeout < 0 {
		return cfg, errors.New("negative timeout")
	}
	if cfg.Dial == nil {
		cfg.Dial = (&tcpDialer{servers: servers}).dial
	}
	return cfg, nil
}

const (
	// maxRemembered is the maximum number of host names whose IP addresses a
	// tcpDialer caches.
	maxRemembered = 1024

	// lookUpAllEvery is the minimum interval between two runs of lookUpAll. It
	// keeps a client that reconnects often from flooding the DNS.
	lookUpAllEvery = 10 * time.Second
)

// tcpDialer implements the default for ClientConfig.Dial. It caches the IP
// addresses of host names, and falls back to the cached addresses while the DNS
// is down.
type tcpDialer struct {
	servers func() []string // returns all addresses that the client may need to dial

	mu       sync.Mutex              // guards the fields below
	known    map[string][]netip.Addr // cached IPs by "host:port", with the next one to try first
	lookedUp time.Time               // when lookUpAll last began
}

func (d *tcpDialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	d.mu.Lock()
	known := d.known[addr]
	d.mu.Unlock()
	byName := ctx
	if len(known) > 0 { // Reserve half of the time for falling back to a cached IP address.
		var cancel context.CancelFunc
		byName, cancel = withShareOfTime(ctx, 2)
		defer cancel()
	}
	nc, err := socket.DialClient(byName, addr)
	if _, lookup := errors.AsType[*net.DNSError](err); len(known) > 0 && (lookup || os.IsTimeout(err)) {
		d.remember(addr, slices.Concat(known[1:], known[:1]))
		socket.NoteRemembered(ctx)
		return socket.DialClient(socket.Via(ctx, known[0]), addr)
	}
	if err != nil {
		return nil, err
	}
	if at, ok := nc.RemoteAddr().(*net.TCPAddr); ok && hostName(addr) != "" {
		if ip := at.AddrPort().Addr().Unmap(); !slices.Contains(known, ip) {
			d.remember(addr, []netip.Addr{ip})
		}
	}
	d.lookUpAll(ctx)
	return nc, nil
}

// lookUpAll resolves the host names of all servers and caches their IP
// addresses. It is called after a successful dial, before the addresses are
// needed. A later outage may take down both the connected member and the DNS,
// and the client then needs another server's address without a lookup.
func (d *tcpDialer) lookUpAll(ctx context.Context) {
	d.mu.Lock()
	due := time.Since(d.lookedUp) >= lookUpAllEvery
	if due {
		d.lookedUp = time.Now()
	}
	d.mu.Unlock()
	if !due {
		return
	}
	ctx, cancel := withShareOfTime(ctx, 4) // Leave most of the time for the caller's handshake.
	defer cancel()
	var lookups sync.WaitGroup
	for _, addr := range d.servers() {
		if host := hostName(addr); host != "" {
			lookups.Go(func() {
				if ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host); err == nil {
					for i, ip := range ips {
						ips[i] = ip.Unmap()
					}
					d.remember(addr, ips)
				}
			})
		}
	}
	lookups.Wait()
}

func (d *tcpDialer) remember(addr string, ips []netip.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.known == nil || len(d.known) >= maxRemembered {
		d.known = map[string][]netip.Addr{}
	}
	d.known[addr] = ips
}

// hostName returns the host part of addr, or "" if the host is an IP address.
func hostName(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil {
		return ""
	}
	return host
}

// withShareOfTime returns a child of ctx that times out after 1/n of the time
// that remains until the deadline of ctx. If ctx has no deadline, neither does
// the child.
func withShareOfTime(ctx context.Context, n time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(deadline)/n)
	}
	return context.WithCancel(ctx)
}

// dial opens a connection to server, and performs the TLS handshake if cfg.TLS
// is set.
func (cfg *ClientConfig) dial(ctx context.Context, server string) (net.Conn, error) {
	nc, err := cfg.Dial(ctx, server)
	if err != nil {
		return nil, err
	}
	nc = socket.Guard(nc)
	if cfg.TLS == nil {
		return nc, nil
	}
	conf := cfg.TLS
	if conf.ServerName == "" && !conf.InsecureSkipVerify {
		conf = conf.Clone()
		if conf.ServerName, _, err = net.SplitHostPort(server); err != nil {
			nc.Close()
			return nil, err
		}
	}
	tc := tls.Client(nc, conf)
	if err := tc.HandshakeContext(ctx); err != nil {
		nc.Close()
		return nil, err
	}
	return tc, nil
}

// connect opens a connection to server and calls handshake on it. ctx limits
// both steps. If the failure is caused by the configuration, so that retrying
// cannot help, the error is a permanentError.
func (cfg *ClientConfig) connect(ctx context.Context, server string, handshake func(net.Conn) error) (net.Conn, error) {
	nc, err := cfg.dial(ctx, server)
	if err != nil {
		return nil, classifyFailure(err, cfg.TLS, cfg.TLS != nil)
	}
	keep := context.AfterFunc(ctx, func() { nc.Close() })
	switch err = handshake(nc); {
	case !keep():
		err = fmt.Errorf("no answer: %w", ctx.Err())
	case err == io.EOF:
		err = errHungUp
	case err == nil:
		return nc, nil
	}
	nc.Close()
	// Even though the dial has succeeded, the handshake's error can be a
	// permanent TLS failure, so check for that here too. With TLS 1.3, a client
	// does not learn until its first read that the server has rejected its
	// certificate.
	return nil, classifyFailure(err, cfg.TLS, cfg.TLS == nil)
}

var errHungUp = fmt.Errorf("the server hung up, as it does without a quorum or with too many connections: %w", io.EOF)
