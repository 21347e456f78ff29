// SPDX-License-Identifier: Apache-2.0

package httpport

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/zk/zk/internal/socket"
	"github.com/zk/zk/transport"
)

const (
	// upgradeTimeout bounds a dial, and how long the handler waits for Accept.
	upgradeTimeout = 10 * time.Second

	maxAnswer = 64 << 10 // bytes of the answer to an upgrade
	maxReason = 200      // bytes of its body that an error quotes
)

// Dialer connects a client to a Port. It is safe for concurrent use.
type Dialer struct {
	// Secret is the Port's ClientSecret.
	Secret transport.Secret

	// Path is where the servers have their Port; "" means DefaultPath.
	Path string

	// TLS makes it dial with HTTPS; nil means HTTP. If its ServerName is empty,
	// it is taken from the address.
	TLS *tls.Config
}

// LogValue hides the secret from log/slog.
func (d Dialer) LogValue() slog.Value {
	return slog.GroupValue(slog.Any("Secret", d.Secret), slog.String("Path", d.Path))
}

// Dial opens a connection to the HTTP server at addr, which is "host:port". It
// fits wire.ClientConfig.Dial, and takes at most 10 s. The error matches
// transport.ErrConfig for an invalid field, fs.ErrPermission for a wrong
// secret, and syscall.ECONNREFUSED if no server for clients runs there.
func (d Dialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if err := cmp.Or(d.Secret.Check(), checkPath(d.Path)); err != nil {
		return nil, err
	}
	return d.dial(ctx, addr, clientProtocol)
}

func checkPath(path string) error {
	if path != "" && (path[0] != '/' || strings.ContainsAny(path, "?#")) {
		return fmt.Errorf("%w: Path %q must begin with a slash, and have no query", transport.ErrConfig, path)
	}
	return nil
}

func (d Dialer) dial(ctx context.Context, addr, protocol string) (net.Conn, error) {
	// A member's own deadline allows for a busy host.
	if _, bounded := ctx.Deadline(); !bounded || protocol != memberProtocol {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, upgradeTimeout)
		defer cancel()
	}
	at := &url.URL{Scheme: "http", Host: addr, Path: cmp.Or(d.Path, DefaultPath)}
	if d.TLS != nil {
		at.Scheme = "https"
	}
	dial := socket.DialClient
	if protocol == memberProtocol {
		dial = socket.Dial
	}
	c, err := dial(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("httpport: %v: %w", at, err)
	}
	if d.TLS != nil {
		cfg := d.TLS.Clone()
		cfg.ServerName = cmp.Or(cfg.ServerName, at.Hostname())
		cfg.NextProtos = []string{"http/1.1"} // HTTP/2 has no upgrade
		c = tls.Client(c, cfg)                // the request begins with the handshake
	}
	cn := newConn(c, "")
	stop := context.AfterFunc(ctx, func() { cn.Close() })
	err = requestUpgrade(cn, at, protocol, d.Secret)
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		cn.Close()
		return nil, fmt.Errorf("httpport: %v: %w", at, err)
	}
	return cn, nil
}

func requestUpgrade(c net.Conn, at *url.URL, protocol string, secret transport.Secret) error {
	request := &http.Request{Method: http.MethodGet, URL: at, Header: http.Header{
		"Connection": {"Upgrade"}, "Upgrade": {protocol}, "Authorization": {authorization(secret, protocol)},
	}}
	if err := request.Write(c); err != nil {
		return err
	}
	in := bufio.NewReader(io.LimitReader(c, maxAnswer))
	answer, err := http.ReadResponse(in, request)
	switch {
	case err != nil:
		return err
	case answer.StatusCode != http.StatusSwitchingProtocols:
		body, _ := io.ReadAll(io.LimitReader(answer.Body, maxReason)) // the status says enough without it
		return &statusError{answer.StatusCode, strings.TrimSpace(string(body))}
	case answer.Header.Get("Upgrade") != protocol || in.Buffered() > 0: // in both protocols the dialer speaks first
		return errors.New("the server has switched to another protocol")
	}
	return nil
}

// statusError is an answer other than the upgrade.
type statusError struct {
	status int
	body   string
}

func (e *statusError) Error() string {
	return fmt.Sprintf("%d %s: %q", e.status, http.StatusText(e.status), e.body)
}

// Is takes a proxy's 502 for a refused connection, because that is what the
// proxy got. Members then replace a crashed leader without waiting for a
// timeout.
func (e *statusError) Is(target error) bool {
	switch target {
	case syscall.ECONNREFUSED:
		return e.status == http.StatusBadGateway || e.body == notListening
	case fs.ErrPermission:
		return e.status == http.StatusForbidden || e.status == http.StatusUnauthorized
	}
	return false
}
