// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/socket"
)

// withDefaults checks and fills in the fields that Dial and Open share.
func (cfg ClientConfig) withDefaults() (ClientConfig, error) {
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
		cfg.Dial = new(tcpDialer).dial
	}
	return cfg, nil
}

// maxRemembered bounds the host names whose addresses a tcpDialer keeps.
const maxRemembered = 1024

// tcpDialer is the default of ClientConfig.Dial. It remembers the address at
// which it last reached each host name, and dials that while the DNS is down.
type tcpDialer struct {
	mu      sync.Mutex // guards reached
	reached map[string]string
}

func (d *tcpDialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	d.mu.Lock()
	before := d.reached[addr]
	d.mu.Unlock()
	byName := ctx
	if deadline, ok := ctx.Deadline(); ok && before != "" { // leave time for the fallback
		var cancel context.CancelFunc
		byName, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	nc, err := socket.DialClient(byName, addr)
	if err != nil {
		if _, lookup := errors.AsType[*net.DNSError](err); before != "" && (lookup || os.IsTimeout(err)) {
			return socket.DialClient(ctx, before)
		}
		return nil, err
	}
	if at := nc.RemoteAddr().String(); at != addr {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.reached == nil || len(d.reached) >= maxRemembered {
			d.reached = map[string]string{}
		}
		d.reached[addr] = at
	}
	return nc, nil
}

// debug logs at level Debug, if there is a Logger.
func (cfg *ClientConfig) debug(msg string, args ...any) {
	if cfg.Logger != nil {
		cfg.Logger.Debug(msg, args...)
	}
}

// dial opens a connection, over TLS if asked for.
func (cfg *ClientConfig) dial(ctx context.Context, server string) (net.Conn, error) {
	nc, err := cfg.Dial(ctx, server)
	if err != nil || cfg.TLS == nil {
		return nc, err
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
