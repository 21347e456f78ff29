// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"
	"go.uber.org/zap"

	"github.com/zk/zk/integrations/zkcertmagic"
	"github.com/zk/zk/recipes"
)

func wantTry(t *testing.T, ctx context.Context, s *zkcertmagic.Storage, name string, want bool) {
	t.Helper()
	if got, err := s.TryLock(ctx, name); got != want || err != nil {
		t.Errorf("TryLock(%q) = %t, %v; want %v", name, got, err, want)
	}
}

func TestLockExcludesInstancesAndGoroutines(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		var holders, turns atomic.Int32
		var all sync.WaitGroup
		for i := range 50 {
			s := []*zkcertmagic.Storage{p.a, p.b}[i%2]
			all.Go(func() {
				if err := s.Lock(ctx, "*.example.com/😀"); err != nil || holders.Add(1) != 1 {
					t.Errorf("%d holders, %v; want 1", holders.Load(), err)
				}
				time.Sleep(100 * time.Millisecond)
				holders.Add(-1)
				if s.Unlock(ctx, "*.example.com/😀") == nil {
					turns.Add(1)
				}
			})
		}
		all.Wait()
		if turns.Load() != 50 {
			t.Errorf("%d turns, want 50", turns.Load())
		}
	})
}

func TestLockThatIsNotAcquiredLeavesNothing(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		wantTry(t, ctx, p.b, "a-grace", true) // not the grace record of a
		wantTry(t, ctx, p.b, "a", true)
		wantTry(t, ctx, p.b, "a", false)
		wantTry(t, ctx, p.a, "a", false)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wantErr(t, "lock", p.a.Lock(brief, "a"), context.DeadlineExceeded)
		wantErr(t, "unlock", p.a.Unlock(ctx, "a"), recipes.ErrReleased)
		wantErr(t, "renew", p.a.RenewLockLease(ctx, "a", 0), recipes.ErrReleased)
		must(t, p.b.Unlock(brief, "a"))
		must(t, p.b.Lock(ctx, "a"))
	})
}

func TestWaiterOutlastsExpiry(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		must(t, p.b.Lock(ctx, "a"))
		locked := make(chan error, 1)
		go func() { locked <- p.a.Lock(ctx, "a") }()
		time.Sleep(time.Second)
		p.ExpireSessions(p.src)
		must(t, p.b.Unlock(ctx, "a"))
		must(t, <-locked)
		wantTry(t, ctx, p.b, "a", false)
	})
}

// Otherwise the Unlock of the first holder would release the second one's lock.
func TestLostLockIsNotPassedOnWithinProcess(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		must(t, p.a.Lock(ctx, "a"))
		p.ExpireSessions(p.src)
		wantTry(t, ctx, p.a, "a", false)
		locked := make(chan error, 1)
		go func() { locked <- p.a.Lock(ctx, "a") }()
		time.Sleep(time.Second)
		if len(locked) > 0 {
			t.Fatal("locked before the first holder has unlocked")
		}
		must(t, p.a.Unlock(ctx, "a"))
		must(t, <-locked)
		wantTry(t, ctx, p.b, "a", false)
	})
}

// localIssuer signs certificates itself, after it has called before.
type localIssuer struct{ before func() }

func (localIssuer) IssuerKey() string { return "local" }

func (i localIssuer) Issue(_ context.Context, csr *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	i.before()
	cert := &x509.Certificate{DNSNames: csr.DNSNames, NotBefore: time.Now(), NotAfter: time.Now().AddDate(0, 3, 0)}
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, err := x509.CreateCertificate(rand.Reader, cert, &x509.Certificate{}, csr.PublicKey, key)
	return &certmagic.IssuedCertificate{Certificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}, err
}

// newConfig returns a CertMagic that uses none of the default servers.
func newConfig(s certmagic.Storage, log *zap.Logger, issuer func(*certmagic.Config) certmagic.Issuer) (cfg *certmagic.Config, stop func()) {
	cache := certmagic.NewCache(certmagic.CacheOptions{
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return cfg, nil }, Logger: log,
	})
	cfg = certmagic.New(cache, certmagic.Config{Storage: s, Logger: log, OCSP: certmagic.OCSPConfig{DisableStapling: true}})
	cfg.Issuers = []certmagic.Issuer{issuer(cfg)}
	return cfg, cache.Stop
}

func localConfig(t *testing.T, s certmagic.Storage, before func()) *certmagic.Config {
	cfg, stop := newConfig(s, zap.NewNop(), func(*certmagic.Config) certmagic.Issuer { return localIssuer{before} })
	t.Cleanup(stop)
	return cfg
}

// The holder's session expires while the CA works. This also checks the names
// that CertMagic gives its locks and keys.
func TestHolderThatLostItsLockStoresNoCertificate(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		for i, domain := range []string{"a.test", "*.a.test", "bücher.test"} {
			var stored certmagic.Certificate
			next, issued := localConfig(t, p.b, func() {}), 0
			slow := localConfig(t, p.a, func() {
				issued++
				if issued > 1 {
					return
				}
				p.ExpireSessions(p.src)
				must(t, next.ObtainCertSync(ctx, domain))
				var err error
				stored, err = next.CacheManagedCertificate(ctx, domain)
				must(t, err)
				must(t, localConfig(t, p.a, func() {}).ObtainCertSync(ctx, fmt.Sprint("other", i, ".test")))
			})
			if i == 0 { // the second attempt finds the other one's certificate
				must(t, slow.ObtainCertAsync(ctx, domain))
			} else if err := slow.ObtainCertSync(ctx, domain); !strings.Contains(fmt.Sprint(err), recipes.ErrLost.Error()) {
				t.Errorf("%s: got %v, want %v", domain, err, recipes.ErrLost) // CertMagic does not wrap the error
			}
			cert, err := slow.CacheManagedCertificate(ctx, domain)
			if err != nil || cert.Hash() != stored.Hash() || issued != 1 {
				t.Errorf("%s: certificate %s after %d attempts, %v; want %s", domain, cert.Hash(), issued, err, stored.Hash())
			}
		}
	})
}

func TestBackgroundAttemptRegainsLostLock(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		issued := 0
		cfg := localConfig(t, p.a, func() {
			wantTry(t, ctx, p.b, "issue_cert_a.test", false)
			issued++
			if issued == 1 {
				p.ExpireSessions(p.src)
			}
		})
		must(t, cfg.ObtainCertAsync(ctx, "a.test"))
		if _, err := cfg.CacheManagedCertificate(ctx, "a.test"); err != nil || issued != 2 {
			t.Errorf("%d attempts, %v; want 2", issued, err)
		}
		wantTry(t, ctx, p.b, "issue_cert_a.test", true)
	})
}
