// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// TestClientsOnPoorLinks gives each client a delay and a rate. All move values
// that take their links seconds, and take turns at a lock, while the leader
// crashes and connections break. No call fails, no lease lapses, no write is
// applied twice, and the lock has one holder.
func TestClientsOnPoorLinks(t *testing.T) {
	t.Parallel()
	for seed := *first; seed < *first+uint64(max(*seeds, testsize.Pick(1, 2))); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			cfg := zktest.Config{Seed: seed, Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
			zktest.Run(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				runPoorLinks(t, ctx, c, rand.New(rand.NewPCG(seed, 0)))
			})
		})
	}
}

func runPoorLinks(t *testing.T, ctx context.Context, c *zktest.Cluster, random *rand.Rand) {
	clients := testsize.Pick(3, 10)
	var holders atomic.Int64
	var work sync.WaitGroup
	defer work.Wait()
	for i := range clients {
		delay, rate := millis(random.IntN(100)), 30_000<<random.IntN(3)
		for m := range c.Len() {
			c.ClientNetwork().Slow(remoteName(i), zktest.Name(m), delay)
			c.ClientNetwork().Narrow(remoteName(i), zktest.Name(m), rate)
		}
		r, err := c.Client(ctx, remoteName(i))
		testkit.Must(t, err)
		s, err := r.Session(ctx)
		testkit.Must(t, err)
		data := bytes.Repeat([]byte{byte(i)}, rate*(1+random.IntN(8)))
		work.Go(func() {
			lease := s.Context()
			if err := transferUnderLock(ctx, s, fmt.Sprint("/values/", i), data, &holders); err != nil || lease.Err() != nil {
				t.Errorf("with %v and %d bytes a second: %v, and the lease: %v; want no error and a live lease", delay, rate, err, context.Cause(lease))
			}
		})
	}
	time.Sleep(millis(random.IntN(10_000)))
	leader, err := c.Leader(ctx)
	testkit.Must(t, err)
	testkit.Must(t, c.Crash(leader))
	time.Sleep(10 * time.Second)
	testkit.Must(t, c.Restart(ctx, leader))
	for range clients {
		time.Sleep(millis(random.IntN(3000)))
		c.ClientNetwork().Crash(remoteName(random.IntN(clients)))
	}
}

// transferUnderLock writes data with the lock and reads it without, three times.
func transferUnderLock(ctx context.Context, s *zk.Session, path string, data []byte, holders *atomic.Int64) error {
	if _, err := s.Create(ctx, path, data, zk.Ephemeral|zk.Parents); err != nil {
		return err
	}
	for version := range int32(3) {
		err := recipes.NewLock(s, "/lock").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
			defer holders.Add(-1)
			if holders.Add(1) != 1 {
				return fmt.Errorf("two holders at token %d", h.Token())
			}
			_, err := h.Fenced().Set(ctx, path, data, version)
			return err
		})
		if err != nil {
			return err
		}
		if got, st, err := s.Get(ctx, path); err != nil || !bytes.Equal(got, data) || st.Version != version+1 {
			return fmt.Errorf("write %d has left %d bytes at version %d: %w", version+1, len(got), st.Version, err)
		}
	}
	return nil
}
