// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"time"
)

// Certificates returns the certificates that this transport would present on a
// new outgoing or incoming connection, together with the CA certificates that
// they depend on. A member calls Certificates once a minute, so that it can log
// a warning before any of them expires.
//
// To find the certificates, the transport performs a test TLS handshake with
// itself, in memory. The tls.Config callbacks that choose a configuration or a
// certificate therefore run as they do for a real connection.
//
// Certificates returns nil if the transport does not use TLS, or if its test
// handshake in memory fails. It also returns nil for a transport from [Wrap]
// whose listener and dial function handle TLS themselves.
func (t *Transport) Certificates(ctx context.Context) []*x509.Certificate {
	if t.certificates == nil {
		return nil
	}
	return t.certificates(ctx)
}

// presented implements Certificates.
func (t *Transport) presented(ctx context.Context) []*x509.Certificate {
	ctx, cancel := context.WithTimeout(ctx, t.limits.handshake)
	defer cancel()
	roles := t.currentRoles()
	near, far := net.Pipe()
	defer near.Close()
	defer far.Close()
	client, server := tls.Client(near, unverified(roles.client)), tls.Server(far, unverified(roles.server))
	var accepting sync.WaitGroup
	accepting.Go(func() { server.HandshakeContext(ctx) })
	if client.HandshakeContext(ctx) != nil { // at least one end then has no peer certificate
		cancel() // the server may still be waiting, if no alert reached it
	}
	accepting.Wait()
	accepts, dials := client.ConnectionState().PeerCertificates, server.ConnectionState().PeerCertificates
	if len(accepts) == 0 || len(dials) == 0 {
		return nil
	}
	return slices.Concat(lastingChain(accepts, roles.client.RootCAs), lastingChain(dials, roles.server.ClientCAs))
}

// unverified returns a copy of cfg that accepts any certificate, even an
// expired one. The copy is only for the handshake that Transport.presented
// performs in memory, and is never used on a network.
func unverified(cfg *tls.Config) *tls.Config {
	cfg = cfg.Clone()
	cfg.ClientAuth, cfg.VerifyConnection, cfg.VerifyPeerCertificate = tls.RequireAnyClientCert, nil, nil
	if pick := cfg.GetConfigForClient; pick != nil {
		cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			picked, err := pick(hello)
			if picked != nil {
				picked = unverified(picked)
			}
			return picked, err
		}
	}
	return cfg
}

// lastingChain verifies the presented certificates (shown) against roots, and
// returns the chain that stays valid for longest. If no chain is valid now, for
// example because a certificate has expired, it looks for a chain that was
// valid when the leaf certificate was issued. If it still finds none, it
// returns shown.
func lastingChain(shown []*x509.Certificate, roots *x509.CertPool) []*x509.Certificate {
	opts := x509.VerifyOptions{
		Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, c := range shown[1:] {
		opts.Intermediates.AddCert(c)
	}
	byEnd := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	// CAs often backdate NotBefore a little, even to before their own
	// certificate became valid, so the loop also tries one day later.
	issued := shown[0].NotBefore
	for _, opts.CurrentTime = range []time.Time{time.Now(), issued, issued.Add(24 * time.Hour)} {
		if chains, err := shown[0].Verify(opts); err == nil {
			return slices.MaxFunc(chains, func(a, b []*x509.Certificate) int {
				return byEnd(slices.MinFunc(a, byEnd), slices.MinFunc(b, byEnd))
			})
		}
	}
	return shown
}
