// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// ErrConfig is the error of a TLS configuration that cannot authenticate both
// ends.
var ErrConfig = errors.New("transport: TLS configuration")

// TLS is TCP with mutual authentication, TLS 1.3. The connections that it returns
// are *tls.Conn, with their handshake complete.
//
// cfg needs a certificate for both roles (extended key usages serverAuth and
// clientAuth), and the CAs that sign those of the other members: RootCAs for
// members that it dials, ClientCAs for those that it accepts, or one of them
// for both. A member's certificate must have its id, as a DNS name or as the
// URI zk:///id. The URI can hold every id, as in url.URL{Scheme: "zk", Path:
// "/" + id}. The host name is not checked, because members are known by id and
// their addresses change. The caller checks the id, in the PeerCertificates of
// its ConnectionState.
//
// cfg is copied. Its callbacks work: GetCertificate and GetClientCertificate
// can replace certificates, GetConfigForClient can replace ClientCAs,
// VerifyConnection and VerifyPeerCertificate can add checks, and Time returns
// the time. To change RootCAs too, or everything, see TLSFunc. None of them,
// nor InsecureSkipVerify or ClientAuth, can switch authentication off. Sessions
// are not resumed, so each connection is verified in full. Added checks run after
// that, at both ends, and get the verified chains.
//
// One handshake does not delay another. Accepted connections make theirs at the
// same time, at most 128 of them, and have 5 seconds for it (see StretchHandshakes).
// The error matches ErrConfig, or is the listener's.
func TLS(addr string, cfg *tls.Config) (*Transport, error) {
	server, client, err := splitConfig(cfg)
	if err != nil {
		return nil, err
	}
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	return wrap(l, nil, defaultLimits).secure(server, client), nil
}

// TLSFunc is TLS with a configuration that may change, for example because
// certificates and CAs are renewed in their files. It calls config at once, and
// then when a handshake begins, but at most once a second, and never twice at
// the same time. If config fails, or returns what TLS would refuse, new connections
// use the configuration before. Only config itself can report that. Open
// connections stay. A member's check of its Certificates counts as a handshake.
func TLSFunc(addr string, config func() (*tls.Config, error)) (*Transport, error) {
	cfg, err := config()
	if err != nil {
		return nil, err
	}
	server, client, err := splitConfig(cfg)
	if err != nil {
		return nil, err
	}
	l, err := listen(addr)
	if err != nil {
		return nil, err
	}
	t := wrap(l, nil, defaultLimits)
	t.renewal = &renewal{config: config, loaded: time.Now()}
	return t.secure(server, client), nil
}

// roles are the configurations of the accepting and of the dialling side.
type roles struct{ server, client *tls.Config }

// renewal reloads the configuration.
type renewal struct {
	config func() (*tls.Config, error)
	mu     sync.Mutex // held while config runs; guards loaded
	loaded time.Time
}

// renewEvery is the least time between two reloads.
const renewEvery = time.Second

// currentRoles returns the configurations for a handshake that begins now.
// While one handshake reloads them, the others use the old ones and do not
// wait.
func (t *Transport) currentRoles() *roles {
	if r := t.renewal; r != nil && r.mu.TryLock() {
		defer r.mu.Unlock()
		if time.Since(r.loaded) >= renewEvery {
			r.loaded = time.Now()
			if cfg, err := r.config(); err == nil {
				if server, client, err := splitConfig(cfg); err == nil {
					t.roles.Store(&roles{server, client})
				}
			}
		}
	}
	return t.roles.Load()
}

// secure makes t speak TLS. It comes before everything else.
func (t *Transport) secure(server, client *tls.Config) *Transport {
	t.roles.Store(&roles{server, client})
	t.handshakeDialled, t.certificates = t.clientHandshake, t.presented
	t.ready = make(chan accepted)
	t.work.Go(t.acceptTLS)
	return t
}

// splitConfig returns what the accepting and the dialling side need.
func splitConfig(cfg *tls.Config) (server, client *tls.Config, err error) {
	if cfg == nil {
		return nil, nil, fmt.Errorf("%w is missing", ErrConfig)
	}
	cfg = cfg.Clone()
	roots, clients := cfg.RootCAs, cfg.ClientCAs
	if roots == nil {
		roots = clients
	}
	if clients == nil {
		clients = roots
	}
	switch {
	case roots == nil:
		return nil, nil, fmt.Errorf("%w has neither RootCAs nor ClientCAs", ErrConfig)
	case len(cfg.Certificates) == 0 && cfg.GetCertificate == nil:
		return nil, nil, fmt.Errorf("%w has no certificate for accepted streams: set Certificates or GetCertificate",
			ErrConfig)
	case len(cfg.Certificates) == 0 && cfg.GetClientCertificate == nil:
		return nil, nil, fmt.Errorf(
			"%w has no certificate for dialled streams: set Certificates or GetClientCertificate", ErrConfig,
		)
	case cfg.MaxVersion != 0 && cfg.MaxVersion < tls.VersionTLS13:
		return nil, nil, fmt.Errorf("%w does not allow TLS 1.3: leave MaxVersion unset", ErrConfig)
	}
	return serverConfig(cfg, clients), clientConfig(cfg, roots), nil
}

// serverConfig returns cfg for the accepting side, which verifies certificates
// against clients.
func serverConfig(cfg *tls.Config, clients *x509.CertPool) *tls.Config {
	server := cfg.Clone()
	server.MinVersion = tls.VersionTLS13
	server.ClientAuth, server.ClientCAs = tls.RequireAndVerifyClientCert, clients
	server.SessionTicketsDisabled = true
	if pick := cfg.GetConfigForClient; pick != nil {
		server.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			picked, err := pick(hello)
			if err != nil || picked == nil {
				return nil, err
			}
			pool := picked.ClientCAs
			if pool == nil {
				pool = clients
			}
			return serverConfig(picked, pool), nil
		}
	}
	return server
}

// clientConfig returns cfg for the dialling side, which verifies certificates
// against roots.
func clientConfig(cfg *tls.Config, roots *x509.CertPool) *tls.Config {
	client := cfg.Clone()
	client.MinVersion = tls.VersionTLS13
	client.RootCAs, client.ClientSessionCache = roots, nil
	if client.GetClientCertificate == nil {
		// By itself package tls shows none that the other end would refuse, and
		// neither end learns what is wrong with it.
		client.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			for i := range cfg.Certificates {
				if request.SupportsCertificate(&cfg.Certificates[i]) == nil {
					return &cfg.Certificates[i], nil
				}
			}
			return &cfg.Certificates[0], nil
		}
	}
	// This switches the standard verification off, for the sake of the host name.
	// VerifyConnection does the rest of it. It also calls the user's checks, to
	// which package tls would pass no chains.
	client.InsecureSkipVerify, client.VerifyPeerCertificate = true, nil
	client.VerifyConnection = func(state tls.ConnectionState) (err error) {
		if state.VerifiedChains, err = verify(cfg, roots, state.PeerCertificates); err != nil {
			return err
		}
		if cfg.VerifyPeerCertificate != nil {
			var raw [][]byte
			for _, c := range state.PeerCertificates {
				raw = append(raw, c.Raw)
			}
			if err := cfg.VerifyPeerCertificate(raw, state.VerifiedChains); err != nil {
				return err
			}
		}
		if cfg.VerifyConnection != nil {
			return cfg.VerifyConnection(state)
		}
		return nil
	}
	return client
}

// verify checks that the other end's certificate is signed by roots, in time,
// and good for accepting connections. It returns the verified chains.
func verify(cfg *tls.Config, roots *x509.CertPool, chain []*x509.Certificate) ([][]*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, errors.New("the peer presented no certificate")
	}
	opts := x509.VerifyOptions{
		Roots:         roots,
		Intermediates: x509.NewCertPool(),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	if cfg.Time != nil {
		opts.CurrentTime = cfg.Time()
	}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	verified, err := chain[0].Verify(opts)
	if err != nil {
		return nil, &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
	}
	return verified, nil
}

// clientHandshake authenticates both ends of a connection that was dialled.
func (t *Transport) clientHandshake(ctx context.Context, cn *connection, addr string) (net.Conn, error) {
	ctx, cancel := t.withHandshakeTimeout(ctx)
	defer cancel()
	c := tls.Client(cn, t.currentRoles().client)
	if err := c.HandshakeContext(ctx); err != nil {
		if errors.Is(err, io.EOF) { // so do members that speak no TLS
			err = fmt.Errorf("%w: the peer closed the connection; it may have no secret or certificate", err)
		}
		return nil, fmt.Errorf("transport: TLS handshake with %s: %w", addr, err)
	}
	return c, nil
}

// acceptTLS accepts connections, and runs each handshake on its own goroutine, so
// that a stuck one delays no other. The listener's errors go to Accept, whose
// caller knows how long to pause.
func (t *Transport) acceptTLS() {
	var handshakes sync.WaitGroup
	defer handshakes.Wait()
	for t.life.Err() == nil {
		cn, err := t.acceptConn()
		if err != nil {
			select {
			case t.ready <- accepted{err: err}:
			case <-t.life.Done():
			}
			continue
		}
		if !t.reserveHandshake() {
			cn.Close()
			continue
		}
		handshakes.Go(func() { t.serverHandshake(cn) })
	}
}

// reserveHandshake counts one more handshake, if the bound allows it.
func (t *Transport) reserveHandshake() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.handshake >= t.limits.handshakes {
		return false
	}
	t.handshake++
	return true
}

// alertUnexpected is a record of TLS: a fatal alert, unexpected message.
var alertUnexpected = []byte{0x15, 3, 3, 0, 2, 2, 10}

// serverHandshake authenticates both ends of a connection that was accepted, and
// hands it to Accept.
func (t *Transport) serverHandshake(cn *connection) {
	ctx, cancel := t.withHandshakeTimeout(t.life)
	c := tls.Server(cn, t.currentRoles().server)
	err := c.HandshakeContext(ctx)
	cancel()
	t.mu.Lock()
	t.handshake--
	failed := t.failed
	t.mu.Unlock()
	if err != nil {
		if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
			cn.SetWriteDeadline(time.Now().Add(t.limits.handshake))
			cn.Write(alertUnexpected) // package tls says nothing, and then the other end never learns that this is TLS
		}
		cn.Close()
		if failed != nil {
			failed(cn.RemoteAddr().String(), err)
		}
		return
	}
	select {
	case t.ready <- accepted{conn: c}:
	case <-t.life.Done():
		cn.Close()
	}
}
