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
	"go.uber.org/zap"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkcertmagic"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/zktest"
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

func TestNewSiteGetsItsCertificateRightAfterAStall(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{Base: zk.Config{Auth: adaptertest.Auth()}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "a")
		must(t, err)
		storage := zkcertmagic.New(client, root)
		cfg := localConfig(t, storage, func() {})
		cfg.DisableARI = true
		cfg.OnDemand = &certmagic.OnDemandConfig{DecisionFunc: func(context.Context, string) error { return nil }}
		must(t, cfg.ObtainCertSync(ctx, "old.test"))
		c.ClientNetwork().Hold("a")
		_, err = storage.Load(context.WithValue(ctx, certmagic.ClientHelloInfoCtxKey, &tls.ClientHelloInfo{}), "ocsp/a")
		wantErr(t, "load a staple", err, zk.ErrUnavailable)
		c.ClientNetwork().Release("a")
		conn, _ := net.Pipe()
		_, err = cfg.GetCertificateWithContext(ctx, &tls.ClientHelloInfo{ServerName: "new.test", Conn: conn})
		must(t, err)
	})
}

// The check holds the cache's read lock. Once a writer waits for it, so does every
// handshake. A bubble's clock stops at a lock, so this measures the check itself.
func TestRenewalCheckDoesNotHoldTheCacheWithoutAQuorum(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		var cfg *certmagic.Config
		cache := certmagic.NewCache(certmagic.CacheOptions{
			GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return cfg, nil }, Logger: zap.NewNop(),
		})
		defer cache.Stop()
		cfg = certmagic.New(cache, certmagic.Config{
			Storage: p.a, Logger: zap.NewNop(), Issuers: []certmagic.Issuer{localIssuer{func() {}}},
			OCSP: certmagic.OCSPConfig{DisableStapling: true}, DisableARI: true,
		})
		names := []string{"a.test", "b.test", "c.test"}
		must(t, cfg.ManageSync(ctx, names))
		before := cache.AllMatchingCertificates("a.test")[0].Hash()
		cfg.RenewalWindowRatio = 1 // all are due
		p.Isolate(0)
		limited, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		began := time.Now()
		must(t, cache.RenewManagedCertificates(limited))
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the check took %v, want at most 2 s", took)
		}
		p.Heal()
		time.Sleep(time.Minute)
		if cache.AllMatchingCertificates("a.test")[0].Hash() == before {
			t.Error("with a quorum the certificate is still the old one, want it renewed")
		}
	})
}
