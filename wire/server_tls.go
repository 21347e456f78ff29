// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"net"
	"slices"

	"github.com/zk/zk/internal/platform/socket"
)

// port says whether a listener accepts plain connections, TLS or both.
type port uint8

const (
	portPlain port = iota
	portTLS
	portBoth
)

// tlsRecord is the first byte of a TLS handshake, which distinguishes a TLS
// client from a plain one. A plain connection never starts with this byte,
// because as the start of a length prefix it would announce an impossibly long
// frame (WP-51).
const tlsRecord = 0x16

var errHandshakes = errors.New("too many TLS handshakes at once")

// startTLS performs the TLS handshake if the client uses TLS. On a port that
// accepts both TLS and plain connections, it tells them apart by the client's
// first byte.
func (c *conn) startTLS() error {
	if t, ok := socket.AsTLS(c.nc); ok { // The listener that was passed to Serve is itself a TLS listener.
		return c.handshakeTLS(t)
	}
	if c.port == portPlain {
		return nil
	}
	first, err := c.in.peek(1)
	if err != nil {
		return err
	}
	if first[0] != tlsRecord {
		if c.port == portTLS {
			return errors.New("plain text on the TLS port")
		}
		return nil
	}
	t := tls.Server(&prefixed{c.raw, slices.Clone(c.in.buffered())}, c.tls)
	c.in.release()
	c.nc, c.in.from = t, t
	c.secure.Store(true)
	return c.handshakeTLS(t)
}

// handshakeTLS performs the TLS handshake on t. It fails without a handshake if
// Limits.Handshakes other handshakes are already in progress.
func (c *conn) handshakeTLS(t socket.Secured) error {
	s := c.srv
	defer s.stats.handshakes.Add(-1)
	if n := s.stats.handshakes.Add(1); s.limits.Handshakes > 0 && n > int64(s.limits.Handshakes) {
		s.stats.rejected.Add(1)
		s.stats.handshakesRefused.Add(1)
		return errHandshakes
	}
	if err := c.armDeadline(); err != nil {
		return err
	}
	err := t.HandshakeContext(c.ctx)
	if err != nil {
		s.stats.handshakesFailed.Add(1)
	}
	return err
}

// subjectOf returns the subject of a client's verified certificate in DER, or nil
// if there is none.
func subjectOf(nc net.Conn) []byte {
	t, ok := socket.AsTLS(nc)
	if !ok {
		return nil
	}
	st := t.ConnectionState()
	if len(st.VerifiedChains) == 0 || len(st.PeerCertificates) == 0 {
		return nil
	}
	return st.PeerCertificates[0].RawSubject
}

// send writes a sequence of encoded frames to nc. Over TLS it starts a new TLS
// record for each frame, as ZooKeeper does. kazoo depends on this: it waits for
// its socket to become readable before it reads each frame, so it would miss a
// frame that arrived in the same record as the previous frame.
func send(nc net.Conn, frames []byte) error {
	if _, ok := socket.AsTLS(nc); !ok {
		_, err := nc.Write(frames)
		return err
	}
	for len(frames) > 0 {
		n := 4 + int(binary.BigEndian.Uint32(frames))
		if _, err := nc.Write(frames[:n]); err != nil {
			return err
		}
		frames = frames[n:]
	}
	return nil
}
