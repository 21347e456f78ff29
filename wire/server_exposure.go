// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/internal/util/logging"
)

var errNoCertificate = errors.New("the result of Server.TLS.GetConfigForClient does not require a client certificate " +
	"that is verified against ClientCAs or by a callback")

// checkExposure rejects a listener on which other machines would get in without
// a login. It returns the TLS configuration for the listener's connections.
func (s *Server) checkExposure(l net.Listener, p port) (*tls.Config, error) {
	at := l.Addr()
	beyond := at != nil && strings.HasPrefix(at.Network(), "tcp") && socket.BeyondLoopback(at.String())
	switch {
	case !beyond || s.Anonymous || s.SASL.Required:
		return s.TLS, nil
	case p == portTLS && (requiresCertificate(s.TLS) || picksCAs(s.TLS)):
		return keepRequiringCertificate(s.TLS), nil
	}
	err := &zk.Error{Op: "serve", Code: zk.ErrBadArguments, Err: fmt.Errorf(
		"anyone who can reach %s could read and change the tree: require a login with Server.SASL.Required, "+
			"or with ServeTLS and Server.TLS.ClientAuth and ClientCAs, or set Server.Anonymous to accept that", at)}
	// Programs often ignore the result of Serve. Without the failing health
	// checks, a rollout would go on to close the client port of every instance.
	s.Member.FailReadiness(fmt.Errorf("the client port is closed: %w", err))
	log := logging.Quiet(s.Logger)
	log.Error("the client port is closed", "err", err)
	logging.Flush(log)
	return nil, err
}

// requiresCertificate reports whether cfg admits only clients whose certificate
// it has verified, either against its CAs or with a callback. Without ClientCAs,
// crypto/tls uses the system's roots, from which anyone can get a certificate.
func requiresCertificate(cfg *tls.Config) bool {
	callback := cfg.VerifyPeerCertificate != nil || cfg.VerifyConnection != nil
	return cfg.ClientAuth == tls.RequireAndVerifyClientCert && (cfg.ClientCAs != nil || callback) ||
		cfg.ClientAuth == tls.RequireAnyClientCert && callback
}

// picksCAs reports whether cfg asks for verified certificates, and can choose
// the CAs anew for each connection.
func picksCAs(cfg *tls.Config) bool {
	return cfg.ClientAuth == tls.RequireAndVerifyClientCert && cfg.GetConfigForClient != nil
}

// keepRequiringCertificate returns a copy of cfg that fails the handshake unless
// the configuration that cfg.GetConfigForClient chooses requires a client
// certificate. A nil result chooses cfg itself.
func keepRequiringCertificate(cfg *tls.Config) *tls.Config {
	pick := cfg.GetConfigForClient
	if pick == nil {
		return cfg
	}
	cfg = cfg.Clone()
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		picked, err := pick(hello)
		if err == nil && !requiresCertificate(cmp.Or(picked, cfg)) {
			return nil, errNoCertificate
		}
		return picked, err
	}
	return cfg
}
