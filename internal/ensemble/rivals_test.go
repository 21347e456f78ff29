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

// A member without a list runs at the address of c, with an empty directory.
func TestEmptiedFounderYieldsToItsEnsemble(t *testing.T) {
	for id, want := range map[string]error{"c": state.ErrClusterMismatch, "unrelated": nil} {
		t.Run(id, func(t *testing.T) {
			inBubble(t, func(t *testing.T, ctx context.Context, network *memnet.Network, a, b, c *member) {
				network.Crash("c")
				c.Close()
				founder := open(t, plan{Config: Config{ID: id, Advertise: "c", Transport: network.Host("c")}})
				for range 3 {
					time.Sleep(splitBrainEvery / 2)
					if err := founder.Leases.Withheld(); !errors.Is(err, want) {
						t.Fatalf("the new ensemble: got %v, want %v", err, want)
					}
					if err := a.Leases.Withheld(); err != nil {
						t.Fatalf("the old ensemble: got %v, want it to serve", err)
					}
				}
			})
		})
	}
}
