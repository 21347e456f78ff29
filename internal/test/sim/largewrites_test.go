// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// TestLargeWritesOutliveTheLeader has a client write large values, and a listener
// long paths, over low-bandwidth links while the leader crashes. Each write is applied
// once, on every member.
func TestLargeWritesOutliveTheLeader(t *testing.T) {
	t.Parallel()
	for seed := *first; seed < *first+uint64(max(*seeds, 1)); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			base := zk.Config{Logger: slog.New(slog.DiscardHandler), MaxValueSize: 3 << 20, ZooKeeperLimits: true}
			zktest.Run(t, 3, zktest.Config{Seed: seed, Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				runLargeWrites(t, ctx, c, rand.New(rand.NewPCG(seed, 0)))
			})
		})
	}
}

func runLargeWrites(t *testing.T, ctx context.Context, c *zktest.Cluster, random *rand.Rand) {
	const rounds = 3
	leader, err := c.Leader(ctx)
	testkit.Must(t, err)
	r, err := c.Client(ctx, remoteName(0), random.IntN(3), (leader+1)%3)
	testkit.Must(t, err)
	client, err := r.Session(ctx)
	testkit.Must(t, err)
	port, err := c.Member((leader+1)%3).NewSession(ctx, zk.SessionConfig{})
	testkit.Must(t, err)
	for m := range 3 {
		c.Network().Narrow(zktest.Name(m), zktest.Name((m+1)%3), 2<<20<<random.IntN(2))
	}
	data, long := make([]byte, 3<<20), "/"+strings.Repeat("x", 100_000)
	var work sync.WaitGroup
	work.Go(func() {
		for version := range int32(rounds) {
			data[len(data)-1]++
			_, err := client.Set(ctx, "/", data, version)
			call := <-port.Listener().Go(ctx, nil, zk.OpCreate(fmt.Sprint(long, version), nil, zk.Persistent)).Done
			if err != nil || call.Error != nil {
				t.Errorf("round %d: %v, %v; want no error", version, err, call.Error)
			}
		}
	})
	time.Sleep(millis(random.IntN(3000)))
	testkit.Must(t, c.Crash(leader))
	work.Wait()
	testkit.Must(t, c.Restart(ctx, leader))
	for m := range 3 {
		s, err := c.Member(m).NewSession(ctx, zk.SessionConfig{})
		testkit.Must(t, err)
		if got, st, err := s.Get(ctx, "/"); !bytes.Equal(got, data) || st.Version != rounds || st.NumChildren != rounds+1 {
			t.Errorf("member %d has %d bytes and %+v: %v; want the %d that were written, version %d and %d children", m, len(got), st, err, len(data), rounds, rounds+1)
		}
	}
}
