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

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/internal/secretlist"
)

// DefaultPath is the URL path at which members and clients expect a [Port],
// unless Port.Path or Dialer.Path is set.
const DefaultPath = "/_zk"

// Port is an http.Handler that accepts connections from members and clients.
// Register it with your HTTP server, set it as zk.Config.Secret, and set
// zk.Config.Addr to the HTTP server's address. The package comment has an
// example.
//
// Do not change a Port's fields after its first use. Its methods are safe for
// concurrent use.
type Port struct {
	// Secret is the secret with which members authenticate each other. It is
	// required.
	Secret transport.Secret

	// ClientSecret is the secret that clients need in order to connect. It must
	// differ from Secret. If it is empty, the Port accepts no clients.
	ClientSecret transport.Secret

	// Path is the URL path at which the other members serve their Port. It
	// defaults to DefaultPath.
	Path string

	// TLS is the configuration for dialing the other members with HTTPS. If it
	// is nil, this member uses plain HTTP. If its ServerName is empty, the host
	// of the dialed address is used.
	TLS *tls.Config

	mu      sync.Mutex // guards the fields below
	members *listener  // nil until Listen is called
	clients *listener  // nil until Clients is called
}

// LogValue redacts the secrets when the Port is logged with log/slog.
func (p *Port) LogValue() slog.Value {
	return slog.GroupValue(
		slog.Any("Secret", p.Secret), slog.Any("ClientSecret", p.ClientSecret), slog.String("Path", p.Path),
	)
}

// Format redacts the secrets when the Port is printed with fmt.
func (p *Port) Format(f fmt.State, _ rune) { fmt.Fprint(f, p.LogValue()) }

// Check validates the Port's fields. It returns an error that matches
// transport.ErrConfig if a secret is easy to guess, if ClientSecret and Secret
// have a secret in common, or if Path is invalid.
func (p *Port) Check() error {
	if err := p.Secret.Check(); err != nil {
		return err
	}
	if p.ClientSecret != "" {
		if err := p.ClientSecret.Check(); err != nil {
			return fmt.Errorf("httpport: ClientSecret: %w", err)
		}
	}
	for _, secret := range secretlist.Split(string(p.ClientSecret)) {
		if slices.Contains(secretlist.Split(string(p.Secret)), secret) {
			return fmt.Errorf("%w: ClientSecret must differ from Secret, or clients could vote", transport.ErrConfig)
		}
	}
	return checkPath(p.Path)
}

// Listen returns the transport for the member with the given ID. zk.Open calls
// it when the Port is set as zk.Config.Secret.
//
// Listen does not open a socket, because connections arrive through your HTTP
// server. The addr argument is the "host:port" at which the other members reach
// that server. A host of 0.0.0.0 stands for this machine's address. A Port can
// serve only one member at a time. Errors from Listen match
// transport.ErrConfig.
func (p *Port) Listen(id, addr string) (*transport.Transport, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(addr)
	if n, _ := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || strconv.FormatUint(n, 10) != port {
		return nil, fmt.Errorf("%w: %q is not the host:port of an HTTP server", transport.ErrConfig, addr)
	}
	if host == "" { // default to loopback, as transport.TCP does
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

// Clients returns a listener that yields the connections of clients. Pass it to
// wire.Server.Serve. Repeated calls return the same listener until that
// listener is closed.
func (p *Port) Clients() net.Listener {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.clients.isOpen() {
		p.clients = newListener(clientProtocol)
	}
	return p.clients
}

// route returns the secret that is required for the given protocol, and the
// listener for that protocol, which may be nil.
func (p *Port) route(protocol string) (transport.Secret, *listener) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if protocol == memberProtocol {
		return p.Secret, p.members
	}
	return p.ClientSecret, p.clients
}

// ServeHTTP upgrades a request from a member or a client, and returns once the
// connection has been accepted. If it cannot upgrade the request, it responds
// with one of these status codes:
//
//   - The status is 426 if the request is not an upgrade request from a member
//     or a client.
//   - It is 403 if the sender used the wrong secret.
//   - It is 503 if the request is from a member and the local member is not
//     running, or if it is from a client and the wire.Server is not running.
//   - It is 500 if [Port.Check] fails, or the connection cannot be hijacked.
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

// notListening is the body of the 503 response. A Dialer recognizes it, and
// reports it as a refused connection.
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
	// A Dialer sends nothing until it has read the response, so buffered bytes
	// mean that the peer does not follow our protocol.
	if err != nil || rw.Reader.Buffered() > 0 || !l.offer(cn) {
		cn.Close()
	}
}
