// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"strings"
)

// Refusals returns the number of connections that have failed because one end
// did not trust the other end's certificate.
func (n *Net) Refusals() int64 { return n.refusals.Load() }

// logDistrust counts and logs err if it means that this member and the peer at
// addr cannot authenticate each other. Nothing else would report such an error,
// because it happens before the peer has identified itself. caller is true if
// the peer opened the connection.
func (n *Net) logDistrust(addr string, caller bool, err error) {
	why := distrustReason(err)
	if why == "" || n.ctx.Err() != nil {
		return
	}
	n.refusals.Add(1)
	if host, _, err := net.SplitHostPort(addr); err == nil && caller {
		addr = host // omit the port, which differs for each incoming connection
	}
	n.log.failed(slog.LevelWarn, logKey{id: addr, caller: caller}, why, err)
}

// distrustReason returns a log message if err means that the two ends of a
// connection cannot authenticate each other, and "" for any other error. Such
// failures are permanent, so they deserve an immediate warning.
func distrustReason(err error) string {
	var verification *tls.CertificateVerificationError
	var header tls.RecordHeaderError
	var remote *net.OpError
	switch {
	case err == nil:
	case errors.As(err, &verification):
		return "peer's certificate is not trusted"
	case errors.As(err, &header):
		return "peer does not speak TLS, and this member does"
	case errors.Is(err, errTLS):
		return "peer speaks TLS, and this member does not"
	case errors.As(err, &remote) && remote.Op == "remote error": // package tls reports the peer's alerts this way
		return "peer does not trust this member's certificate"
	case strings.HasSuffix(err.Error(), "client didn't provide a certificate"):
		return "peer presented no certificate"
	}
	return ""
}
