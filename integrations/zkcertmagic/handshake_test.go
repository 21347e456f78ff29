// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"context"
	"crypto/tls"
	"io/fs"
	"net"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/zk/zk"
)

func TestHandshakesDoNotWaitForAQuorum(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		cfg := localConfig(t, p.a, func() {})
		cfg.DisableARI = true
		cfg.OnDemand = &certmagic.OnDemandConfig{DecisionFunc: func(context.Context, string) error { return nil }}
		must(t, cfg.ObtainCertSync(ctx, "a.test"))
		_, err := cfg.CacheManagedCertificate(ctx, "a.test")
		must(t, err)
		cfg.RenewalWindowRatio = 1 // the certificate is due
		p.Isolate(0)
		conn, _ := net.Pipe()
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		for _, want := range []time.Duration{2 * time.Second, 0, 0} {
			began := time.Now()
			_, err := cfg.GetCertificateWithContext(limited, &tls.ClientHelloInfo{ServerName: "a.test", Conn: conn})
			if took := time.Since(began); err != nil || took > want {
				t.Errorf("got %v after %v, want the certificate within %v", err, took, want)
			}
		}
		handshake := context.WithValue(limited, certmagic.ClientHelloInfoCtxKey, &tls.ClientHelloInfo{})
		_, err = p.a.Load(handshake, "ocsp/a")
		wantErr(t, "load a staple", err, zk.ErrUnavailable)
		wantErr(t, "store a staple", p.a.Store(handshake, "ocsp/a", nil), zk.ErrUnavailable)
		wantErr(t, "delete a staple", p.a.Delete(handshake, "ocsp/a"), zk.ErrUnavailable)

		p.Heal()
		time.Sleep(30 * time.Second)
		_, err = p.a.Load(handshake, "ocsp/a")
		wantErr(t, "load a staple with a quorum", err, fs.ErrNotExist)
		if p.a.Exists(handshake, "missing") {
			t.Error("with a quorum a missing key exists, want that it does not")
		}
	})
}
