// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/util/logging"
)

var errNoCertificate = errors.New("the result of Server.TLS.GetConfigForClient does not require a client certificate")

// checkExposure rejects a listener on which other machines would get in without
// a login. It returns the TLS configuration for the listener's connections.
func (s *Server) checkExposure(l net.Listener, p port) (*tls.Config, error) {
	at := l.Addr()
	beyond := at != nil && strings.HasPrefix(at.Network(), "tcp") && socket.BeyondLoopback(at.String())
	switch {
	case !beyond || s.Anonymous || s.SASL.Required:
		return s.TLS, nil
	case p == portTLS && requiresCertificate(s.TLS):
		return keepRequiringCertificate(s.TLS), nil
	}
	err := &zk.Error{Op: "serve", Code: zk.ErrBadArguments, Err: fmt.Errorf(
		"anyone who can reach %s could read and change the tree: require a login with Server.SASL.Required, "+
			"or with ServeTLS and Server.TLS.ClientAuth, or set Server.Anonymous to accept that", at)}
	// Programs often ignore the result of Serve. Without the failing health
	// checks, a rollout would go on to close the client port of every instance.
	s.Member.FailReadiness(err)
	log := logging.Quiet(s.Logger)
	log.Error("the client port is closed", "err", err)
	logging.Flush(log)
	return nil, err
}

// requiresCertificate reports whether cfg admits only clients whose certificate
// it has verified, either against its CAs or with a callback.
func requiresCertificate(cfg *tls.Config) bool {
	return cfg.ClientAuth == tls.RequireAndVerifyClientCert ||
		cfg.ClientAuth == tls.RequireAnyClientCert && (cfg.VerifyPeerCertificate != nil || cfg.VerifyConnection != nil)
}

// keepRequiringCertificate returns a copy of cfg that fails the handshake if
// cfg.GetConfigForClient returns a configuration that requires no client
// certificate.
func keepRequiringCertificate(cfg *tls.Config) *tls.Config {
	pick := cfg.GetConfigForClient
	if pick == nil {
		return cfg
	}
	cfg = cfg.Clone()
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		picked, err := pick(hello)
		if err == nil && picked != nil && !requiresCertificate(picked) {
			return nil, errNoCertificate
		}
		return picked, err
	}
	return cfg
}
