// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/zk/zk"
)

// The client speaks TLS, and refuses a server that it does not trust (WP-50).
func TestClientVerifiesServerCertificate(t *testing.T) {
	web := httptest.NewTLSServer(nil) // for its certificate
	defer web.Close()
	s := &Server{Member: member(t, zk.Config{}), TLS: web.TLS}
	addr := serveOn(t, s, s.ServeTLS)
	known := x509.NewCertPool()
	known.AddCert(web.Certificate())
	ctx, c := newTestClient(t, ClientConfig{Servers: []string{addr}, TLS: &tls.Config{RootCAs: known}})
	_, err := c.Create(ctx, "/tls", nil, zk.Persistent)
	must(t, err)
	_, err = Dial(ctx, ClientConfig{Servers: []string{addr}, TLS: &tls.Config{RootCAs: x509.NewCertPool()}})
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); !ok {
		t.Errorf("an unknown server: %v, want an x509.UnknownAuthorityError", err)
	}
	_, err = Dial(ctx, ClientConfig{Servers: []string{addr}})
	want(t, err, zk.ErrUnavailable)
}
