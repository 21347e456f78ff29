// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"context"
	"path"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/zk/zk/integrations/zkcertmagic"
)

// interrupted calls after with the suffix of each key that was stored.
type interrupted struct {
	certmagic.Storage
	after func(suffix string)
}

func (s interrupted) Store(ctx context.Context, key string, value []byte) error {
	defer s.after(path.Ext(key))
	return s.Storage.Store(ctx, key, value)
}

func TestInterruptedRenewalLeavesAPairThatFits(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		load := func(when string) string {
			t.Helper()
			cert, err := localConfig(t, p.b, func() {}).CacheManagedCertificate(ctx, "a.test")
			if err != nil {
				t.Fatalf("%s: got %v, want a certificate", when, err)
			}
			return cert.Hash()
		}
		must(t, localConfig(t, p.a, func() {}).ObtainCertSync(ctx, "a.test"))
		for _, how := range []string{"expiry", "shutdown", "unlock"} {
			for _, step := range []string{".key", ".crt", ".json"} {
				when := how + " after " + step
				before := load(when)
				renewing, cancel := context.WithCancel(ctx)
				interrupt := map[string]func(){
					"expiry":   func() { p.ExpireSessions(p.src) },
					"shutdown": cancel,
					"unlock":   func() { must(t, p.a.Unlock(ctx, "issue_cert_a.test")) }, // as CleanUpOwnLocks does
				}[how]
				storage := interrupted{p.a, func(suffix string) {
					load(when) // a crash would leave this
					if suffix == step {
						interrupt()
					}
				}}
				err := localConfig(t, storage, func() {}).RenewCertSync(renewing, "a.test", true)
				cancel()
				want := step != ".key" || how == "unlock"
				if renewed := load(when) != before; renewed != want {
					t.Errorf("%s: renewed is %t, want %t (%v)", when, renewed, want, err)
				}
			}
		}
	})
}

// A program that imports certificates may store their parts in any order.
func TestPairIsReplacedInEitherOrder(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		const stem = "certificates/local/a.test/a.test"
		other := zkcertmagic.New(p.src, "/other")
		for i, order := range [][]string{{".key", ".crt"}, {".crt", ".key"}, {".key", ".crt"}, {".key", ".crt"}} {
			must(t, localConfig(t, other, func() {}).RenewCertSync(ctx, "a.test", true))
			if i == 3 { // as after a revocation
				must(t, p.a.Delete(ctx, stem+".key"))
			}
			for _, suffix := range append(order, ".json") {
				value, err := other.Load(ctx, stem+suffix)
				must(t, err)
				must(t, p.a.Store(ctx, stem+suffix, value))
			}
			if _, err := localConfig(t, p.b, func() {}).CacheManagedCertificate(ctx, "a.test"); err != nil {
				t.Errorf("import %d, of %v: got %v, want a certificate", i, order, err)
			}
		}
	})
}

// overtaken calls after with the suffix of each key that was loaded.
type overtaken struct {
	certmagic.Storage
	after func(suffix string)
}

func (s overtaken) Load(ctx context.Context, key string) ([]byte, error) {
	defer s.after(path.Ext(key))
	return s.Storage.Load(ctx, key)
}

func TestLoadDuringARenewalGetsAPairThatFits(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		const cert = "certificates/local/a.test/a.test.crt"
		renewer := localConfig(t, p.b, func() {})
		must(t, renewer.ObtainCertSync(ctx, "a.test"))
		_, err := localConfig(t, overtaken{p.a, func(suffix string) {
			if suffix != ".key" {
				return
			}
			must(t, renewer.RenewCertSync(ctx, "a.test", true))
			want, err := p.b.Load(ctx, cert)
			must(t, err)
			done := make(chan struct{})
			go func() { // not a call of CertMagic
				defer close(done)
				if got, err := p.a.Load(ctx, cert); string(got) != string(want) {
					t.Errorf("another caller loads %q, %v; want the new certificate", got, err)
				}
			}()
			<-done
		}}, func() {}).CacheManagedCertificate(ctx, "a.test")
		must(t, err)

		// The renewal also falls between the storage's own reads.
		p.ClientNetwork().Latency(time.Millisecond, 10*time.Millisecond)
		for delay := time.Duration(0); delay < 60*time.Millisecond; delay += 5 * time.Millisecond {
			renewed := make(chan error)
			time.AfterFunc(delay, func() { renewed <- renewer.RenewCertSync(ctx, "a.test", true) })
			if _, err := localConfig(t, p.a, func() {}).CacheManagedCertificate(ctx, "a.test"); err != nil {
				t.Errorf("with a renewal after %v: got %v, want a certificate", delay, err)
			}
			must(t, <-renewed)
		}
	})
}
