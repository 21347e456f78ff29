// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"

	"github.com/zk/zk/internal/platform/socket"
)

// AllowPlain makes a transport that uses TLS also talk to peers without TLS.
// Anyone who can reach the transport can then connect without authenticating,
// because it accepts connections with and without TLS. It dials with TLS, and
// dials again without TLS if the peer hangs up on the handshake. A peer that
// presents an untrusted certificate is still rejected.
//
// zk.Open calls AllowPlain if zk.Config.Insecure is set. It has no effect on a
// transport without TLS.
func (t *Transport) AllowPlain() { t.plainToo.Store(true) }

// tlsRecord is the first byte of a TLS handshake. The members' own protocol
// begins with a different byte.
const tlsRecord = 0x16

// acceptEither performs the TLS handshake on an accepted connection. After
// AllowPlain, it skips the handshake if the peer's first byte is not that of a
// TLS handshake.
func (t *Transport) acceptEither(ctx context.Context, cn *connection) (net.Conn, error) {
	if t.plainToo.Load() {
		first, err := cn.peek(ctx)
		if err != nil {
			return nil, err
		}
		if first != tlsRecord {
			return cn.asConn(), nil
		}
	}
	c := tls.Server(cn, t.currentRoles().server)
	return c, c.HandshakeContext(ctx)
}

// hungUp reports whether a TLS handshake has failed because the peer closed the
// connection, which is how a member without TLS responds to a handshake.
func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrClosedPipe) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(socket.Normalize(err), syscall.ECONNRESET)
}
