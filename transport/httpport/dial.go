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

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/transport"
)

const (
	// upgradeTimeout is the time limit for a dial. It also limits how long the
	// HTTP handler waits for Accept to take an upgraded connection.
	upgradeTimeout = 10 * time.Second

	maxAnswer = 64 << 10 // the most bytes to read of the response to an upgrade request
	maxReason = 200      // the most bytes of the response body to quote in an error
)

// Dialer connects a client to a member through the member's [Port]. Use its
// Dial method as wire.ClientConfig.Dial. A Dialer is safe for concurrent use.
type Dialer struct {
	// Secret must match the ClientSecret of the Port.
	Secret transport.Secret

	// Path is the URL path at which the HTTP servers serve their Port. It
	// defaults to DefaultPath.
	Path string

	// TLS is the configuration for dialing with HTTPS. If it is nil, the Dialer
	// uses plain HTTP. If its ServerName is empty, the host of the dialed
	// address is used.
	TLS *tls.Config
}

// LogValue redacts the secret when the Dialer is logged with log/slog.
func (d Dialer) LogValue() slog.Value {
	return slog.GroupValue(slog.Any("Secret", d.Secret), slog.String("Path", d.Path))
}

// Dial opens a connection through the HTTP server at addr, which has the form
// "host:port". It gives up after 10 s. Its signature matches
// wire.ClientConfig.Dial.
//
// Use errors.Is to tell these failures apart:
//
//   - Dial fails with transport.ErrConfig if a field of the Dialer is invalid.
//   - It fails with fs.ErrPermission if the secret is wrong.
//   - It fails with syscall.ECONNREFUSED if no server for clients is running at
//     addr.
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
	// If a member dials with a deadline, do not shorten it, because that
	// deadline already includes extra time for a busy process.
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
		cfg.NextProtos = []string{"http/1.1"} // HTTP/2 does not support upgrades
		c = tls.Client(c, cfg)                // the handshake runs when the request is written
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
		body, _ := io.ReadAll(io.LimitReader(answer.Body, maxReason)) // the status code is enough if this fails
		return &statusError{answer.StatusCode, strings.TrimSpace(string(body))}
	// In both protocols the dialer sends first, so no bytes may follow the
	// response.
	case answer.Header.Get("Upgrade") != protocol || in.Buffered() > 0:
		return errors.New("the server has switched to another protocol")
	}
	return nil
}

// statusError reports that the server answered an upgrade request with a status
// other than 101.
type statusError struct {
	status int
	body   string
}

func (e *statusError) Error() string {
	return fmt.Sprintf("%d %s: %q", e.status, http.StatusText(e.status), e.body)
}

// Is lets errors.Is match an HTTP error response with the error that a plain
// dial would return in the same situation. A 502 from a proxy matches
// ECONNREFUSED, because it means that the proxy's own connection was refused.
// This lets members behind a proxy replace a crashed leader without waiting for
// a timeout.
func (e *statusError) Is(target error) bool {
	switch target {
	case syscall.ECONNREFUSED:
		return e.status == http.StatusBadGateway || e.body == notListening
	case fs.ErrPermission:
		return e.status == http.StatusForbidden || e.status == http.StatusUnauthorized
	}
	return false
}
