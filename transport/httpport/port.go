// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/transport"
)

// DefaultPath is where members and clients expect a Port, unless their Path
// says otherwise.
const DefaultPath = "/_zk"

// Port is an http.Handler that accepts the connections of members and clients. Give
// it to zk.Config.Secret, with the HTTP server's address as Config.Addr. Do not
// change its fields after the first use. Its methods are safe for concurrent
// use.
type Port struct {
	// Secret admits members. It is required.
	Secret transport.Secret

	// ClientSecret admits clients, and must differ from Secret. Without it
	// there are no clients.
	ClientSecret transport.Secret

	// Path is where the other members have their Port; "" means DefaultPath.
	Path string

	// TLS makes this member dial the others with HTTPS; nil means HTTP. If its
	// ServerName is empty, it is taken from the address.
	TLS *tls.Config

	mu      sync.Mutex // guards the fields below
	members *listener  // nil before Listen
	clients *listener  // nil before Clients
}

// LogValue hides the secrets from log/slog.
func (p *Port) LogValue() slog.Value {
	return slog.GroupValue(
		slog.Any("Secret", p.Secret), slog.Any("ClientSecret", p.ClientSecret), slog.String("Path", p.Path),
	)
}

// Check returns an error that matches transport.ErrConfig if a secret could be
// guessed, if clients would have a secret of the members, or if Path is
// invalid.
func (p *Port) Check() error {
	if err := p.Secret.Check(); err != nil {
		return err
	}
	if p.ClientSecret != "" {
		if err := p.ClientSecret.Check(); err != nil {
			return fmt.Errorf("httpport: ClientSecret: %w", err)
		}
	}
	for _, secret := range split(p.ClientSecret) {
		if slices.Contains(split(p.Secret), secret) {
			return fmt.Errorf("%w: ClientSecret must differ from Secret, or clients could vote", transport.ErrConfig)
		}
	}
	return checkPath(p.Path)
}

// Listen returns the transport of the member id; zk.Open calls it. It opens no
// socket: addr is the "host:port" at which other members reach the HTTP server,
// with 0.0.0.0 for this host's address. A Port serves one member at a time.
// Errors match transport.ErrConfig.
func (p *Port) Listen(id, addr string) (*transport.Transport, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(addr)
	if n, _ := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || strconv.FormatUint(n, 10) != port {
		return nil, fmt.Errorf("%w: %q is not the host:port of an HTTP server", transport.ErrConfig, addr)
	}
	if host == "" { // as for a port of its own
		addr = net.JoinHostPort("127.0.0.1", port)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.members.isOpen() {
		return nil, fmt.Errorf("%w: another member is using this Port", transport.ErrConfig)
	}
	l, d := newListener(addr), Dialer{Secret: p.Secret, Path: p.Path, TLS: p.TLS}
	t, err := p.Secret.Wrap(id, l, func(ctx context.Context, addr string) (net.Conn, error) {
		return d.dial(ctx, addr, memberProtocol)
	})
	if err == nil {
		p.members = l
	}
	return t, err
}

// Clients returns the listener of clients' connections, for wire.Server.Serve.
// It returns the same one until that is closed.
func (p *Port) Clients() net.Listener {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.clients.isOpen() {
		p.clients = newListener(clientProtocol)
	}
	return p.clients
}

// route returns the secret that a protocol takes, and its listener or nil.
func (p *Port) route(protocol string) (transport.Secret, *listener) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if protocol == memberProtocol {
		return p.Secret, p.members
	}
	return p.ClientSecret, p.clients
}

// ServeHTTP upgrades the request of a member or a client, and returns once the
// connection is accepted. It answers 426 to other requests, 403 to a wrong secret,
// 503 while there is no member or no server for clients, and 500 if Check fails
// or the connection cannot be hijacked.
func (p *Port) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	protocol := r.Header.Get("Upgrade")
	if r.Method != http.MethodGet || protocol != memberProtocol && protocol != clientProtocol {
		http.Error(w, "zk: expected an upgrade; a proxy must pass on the header Upgrade", http.StatusUpgradeRequired)
		return
	}
	secret, l := p.route(protocol)
	switch {
	case !authorizes(r.Header.Get("Authorization"), secret, protocol):
		http.Error(w, "zk: wrong secret for "+protocol, http.StatusForbidden)
	case p.Check() != nil:
		http.Error(w, "zk: the port's configuration is invalid", http.StatusInternalServerError)
	case !l.isOpen():
		http.Error(w, notListening, http.StatusServiceUnavailable)
	default:
		upgrade(w, r, protocol, l)
	}
}

// notListening is the answer that a dialer takes for a refused connection.
const notListening = "zk: not listening"

func upgrade(w http.ResponseWriter, r *http.Request, protocol string, l *listener) {
	c, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, "zk: cannot hijack the connection: "+err.Error(), http.StatusInternalServerError)
		return
	}
	if protocol == memberProtocol {
		socket.Adopt(c)
	}
	cn := newConn(c, r.RemoteAddr)
	cn.SetDeadline(time.Now().Add(upgradeTimeout))
	_, err = fmt.Fprintf(cn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", protocol)
	cn.SetDeadline(time.Time{})
	// A dialer sends nothing before the answer, so buffered bytes are not ours.
	if err != nil || rw.Reader.Buffered() > 0 || !l.offer(cn) {
		cn.Close()
	}
}
