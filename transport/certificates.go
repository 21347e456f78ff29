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

// Certificates returns the certificates that a new connection would present, in
// either role, and the CAs that they depend on. A member calls it once a minute,
// and warns before one of them expires.
//
// It makes a handshake in memory, so the callbacks that choose a configuration or
// a certificate run as for any connection. It returns nil if that fails, and for a
// transport that has no TLS, or leaves it to the arguments of Wrap.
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
	if client.HandshakeContext(ctx) != nil { // at least one end has no certificate then
		cancel() // the server may have got no alert
	}
	accepting.Wait()
	accepts, dials := client.ConnectionState().PeerCertificates, server.ConnectionState().PeerCertificates
	if len(accepts) == 0 || len(dials) == 0 {
		return nil
	}
	return slices.Concat(lastingChain(accepts, roles.client.RootCAs), lastingChain(dials, roles.server.ClientCAs))
}

// unverified returns a copy of cfg that takes any certificate, even an expired one.
// It is never used on a network.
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

// lastingChain returns the chain from shown to one of roots that is valid for
// longest. If none is valid now, it looks for one that was when the certificate
// was new. Without any it returns shown.
func lastingChain(shown []*x509.Certificate, roots *x509.CertPool) []*x509.Certificate {
	opts := x509.VerifyOptions{
		Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, c := range shown[1:] {
		opts.Intermediates.AddCert(c)
	}
	byEnd := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	issued := shown[0].NotBefore // CAs often set it back a little, even to before their own
	for _, opts.CurrentTime = range []time.Time{time.Now(), issued, issued.Add(24 * time.Hour)} {
		if chains, err := shown[0].Verify(opts); err == nil {
			return slices.MaxFunc(chains, func(a, b []*x509.Certificate) int {
				return byEnd(slices.MinFunc(a, byEnd), slices.MinFunc(b, byEnd))
			})
		}
	}
	return shown
}
