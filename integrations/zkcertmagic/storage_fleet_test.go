// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/integrations/zkcertmagic"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
)

// All instances want a certificate while the first holder of its lock waits for
// the CA. The one on the slow link stays the holder. The one that flaps does not,
// so the CA is asked once more.
func TestFleetSharesOneCertificate(t *testing.T) {
	adaptertest.RunFleet(t, func(f *adaptertest.Fleet) {
		for _, row := range []struct {
			domain    string
			first     int
			meanwhile func()
			orders    int32
		}{
			{"slow.test", adaptertest.Slow, func() { time.Sleep(20 * time.Second) }, 1},
			{"flapping.test", adaptertest.Flapping, f.Flap, 2},
		} {
			var orders atomic.Int32
			var hashes [len(f.Instances)]string
			var all sync.WaitGroup
			ordered := make(chan struct{})
			for i, instance := range f.Instances {
				cfg := localConfig(f.T, zkcertmagic.New(instance, root), func() {
					if orders.Add(1) == 1 {
						close(ordered)
						row.meanwhile()
					}
				})
				all.Go(func() {
					if i != row.first {
						<-ordered
					}
					obtained := cfg.ObtainCertAsync(f.Ctx, row.domain)
					cert, err := cfg.CacheManagedCertificate(f.Ctx, row.domain) // fails unless the private key matches
					hashes[i] = cert.Hash()
					if obtained != nil || err != nil {
						f.T.Errorf("%s, instance %d: %v, %v; want neither to fail", row.domain, i, obtained, err)
					}
				})
			}
			all.Wait()
			for i, hash := range hashes {
				if hash != hashes[0] || orders.Load() != row.orders {
					f.T.Fatalf("%s: after %d orders instance %d has %s, and the first %s; want the same after %d orders", row.domain, orders.Load(), i, hash, hashes[0], row.orders)
				}
			}
		}
	})
}

// Each transfer takes longer than the session's timeout.
func TestLargeValueOnSlowLinkKeepsTheLock(t *testing.T) {
	adaptertest.RunFleet(t, func(f *adaptertest.Fleet) {
		t, s := f.T, zkcertmagic.New(f.Instances[adaptertest.Slow], root)
		key, value := "certificates/ca/a.test/a.test.crt", bytes.Repeat([]byte("x"), 1<<20)
		must(t, s.Lock(f.Ctx, "issue_cert_a.test"))
		must(t, s.Store(f.Ctx, key, value))
		if got, err := s.Load(f.Ctx, key); !bytes.Equal(got, value) {
			t.Errorf("loaded %d bytes, %v; want the %d that were stored", len(got), err, len(value))
		}
		must(t, s.Delete(f.Ctx, key)) // it is fenced by the lock
	})
}
