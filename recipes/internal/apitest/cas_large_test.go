// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// largeUpdates are the ways to change /ring. Each calls attempt once for every
// write that it tries.
var largeUpdates = map[string]func(ctx context.Context, s *zk.Session, attempt func()) error{
	"Value.Update": func(ctx context.Context, s *zk.Session, attempt func()) error {
		v := recipes.NewValue[[]byte](s, "/ring")
		v.Codec = recipes.Raw{}
		_, err := v.Update(ctx, func(b []byte) ([]byte, error) { attempt(); b[0]++; return b, nil })
		return err
	},
	"Atomically": func(ctx context.Context, s *zk.Session, attempt func()) error {
		return recipes.Atomically(ctx, s, func(tx *recipes.Tx) error {
			b, _, err := tx.Get("/ring")
			if err != nil {
				return err
			}
			attempt()
			b[0]++
			return tx.Set("/ring", b)
		})
	},
}

// Writers of a large value that have stopped waiting for crashed writers must
// neither flood the log with failed attempts, nor wait until the sessions of
// the crashed writers expire (CNT-L1).
func TestWritersOfALargeValueBackOff(t *testing.T) {
	const writers = 40
	for name, update := range largeUpdates {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				sessions := make([]*zk.Session, writers)
				for i := range sessions {
					sessions[i] = session(t, ctx, c.Member(0))
				}
				_, err := sessions[0].Create(ctx, "/ring", make([]byte, 200_000), zk.Persistent)
				must(t, err)
				queueCrashedWriters(t, ctx, c, "/ring", 6)
				queueCrashedWritersIn(t, ctx, c, "/atomically-lock/:ring", 6)
				c.SlowDisk(0, 40*time.Millisecond) // so that the wait queue takes more than a second
				var attempts atomic.Int64
				began := time.Now()
				all(t, "updated", writers, started(writers, func(i int) error {
					return update(ctx, sessions[i], func() { attempts.Add(1) })
				}))
				each, took := float64(attempts.Load())/writers, time.Since(began)
				t.Logf("%.1f attempts each, %v for all", each, took)
				if each > 7 || took > 15*time.Second {
					t.Errorf("want at most 7 attempts each, and at most 15s for all")
				}
				// Virtual time stops with the test. A writer group that has not expired
				// by then would keep the member and its large log in memory.
				time.Sleep(time.Second)
			})
		})
	}
}

// A large transaction that competes with small ones must not back off for
// longer than they do. Behind crashed writers its turn never comes, so it would
// spend its whole timeout pausing (CNT-L1).
func TestOneLargeTransactionKeepsUpWithSmallOnes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s, rival := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		report := make([]byte, 500_000)
		_, err := s.Txn(ctx, zk.OpCreate("/index", nil, zk.Persistent), zk.OpCreate("/report", report, zk.Persistent))
		must(t, err)
		queueCrashedWritersIn(t, ctx, c, "/atomically-lock/:index", 40)
		request, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		runs := 0
		must(t, recipes.Atomically(request, s, func(tx *recipes.Tx) error {
			if _, _, err := tx.Get("/index"); err != nil {
				return err
			}
			if runs++; runs <= 8 {
				_, err := rival.Set(ctx, "/index", []byte("small"), zk.AnyVersion)
				must(t, err)
			}
			return tx.Set("/report", report)
		}))
	})
}
