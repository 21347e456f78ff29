// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

func TestSmallerEnsembleYieldsFromItsRestartOn(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
		stray := open(t, plan{Config: Config{ID: "d", Transport: network.Host("d")}})
		if err := stray.write(ctx, "/own"); err != nil {
			t.Fatal(err)
		}
		stray.plan.Voters = 1
		stray.plan.Discover = func(context.Context) ([]string, error) { return []string{"a", "b", "c"}, nil }
		stray = stray.crash(t, network, 0)
		time.Sleep(time.Second)
		network.Latency(20*time.Millisecond, 20*time.Millisecond)
		stray = stray.crash(t, network, 0)
		if err := stray.Leases.Withheld(); !errors.Is(err, state.ErrClusterMismatch) {
			t.Errorf("right after its restart: got %v, want it to withhold leases", err)
		}
		for _, m := range []*member{a, b, c} {
			m.Close()
		}
		time.Sleep(splitBrainEvery + 5*time.Second)
		if err := stray.Leases.Withheld(); err != nil {
			t.Errorf("once the other ensemble has stopped: got %v, want it to serve", err)
		}
	})
}
