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
	"github.com/zk/zk/internal/socket"
)

// withDefaults checks and fills in the fields that Dial and Open share.
// servers returns the addresses that the client has.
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
	// maxRemembered bounds the host names whose addresses a tcpDialer keeps.
	maxRemembered = 1024

	// lookUpAllEvery keeps a client that dials often from flooding the DNS.
	lookUpAllEvery = 10 * time.Second
)

// tcpDialer is the default of ClientConfig.Dial. It remembers the IP addresses
// of host names, and dials those while the DNS is down.
type tcpDialer struct {
	servers func() []string // those that the client may have to move to

	mu       sync.Mutex              // guards the fields below
	known    map[string][]netip.Addr // by "host:port"; the next one to try is first
	lookedUp time.Time               // when lookUpAll last began
}

func (d *tcpDialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	d.mu.Lock()
	known := d.known[addr]
	d.mu.Unlock()
	byName := ctx
	if len(known) > 0 { // leave time for the fallback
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

// lookUpAll remembers the addresses of all servers, because the DNS may fail
// together with the member that the client has just reached.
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
	ctx, cancel := withShareOfTime(ctx, 4) // the handshake is still to come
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

// hostName returns the host of addr, or "" if that is an IP address.
func hostName(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	if _, err := netip.ParseAddr(host); err == nil {
		return ""
	}
	return host
}

// withShareOfTime returns a context that has one nth of the time that ctx has left.
func withShareOfTime(ctx context.Context, n time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(deadline)/n)
	}
	return context.WithCancel(ctx)
}

// dial opens a connection, over TLS if asked for.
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

// connect opens a connection and runs a handshake on it, within ctx. If the
// configuration is at fault, the error is a permanentError.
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
	// With TLS 1.3 the client learns only at its first read that the server has
	// refused its certificate, so this error can be permanent too.
	return nil, classifyFailure(err, cfg.TLS, cfg.TLS == nil)
}

var errHungUp = fmt.Errorf("the server hung up, as it does without a quorum or with too many connections: %w", io.EOF)
