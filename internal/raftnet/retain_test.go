// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
)

func TestRetainLeavesNothingOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, h, respond := t.Context(), newHub(), make(chan struct{})
		a, _ := member(t, h, "a", nil)
		member(t, h, "stays", nil)
		member(t, h, "probed", nil)
		member(t, h, "slow", func(c *Config) {
			c.Handle = func(context.Context, Identity, byte, []byte) []byte { <-respond; return nil }
		})
		a.Call(ctx, "stays", 1, nil)
		a.Call(ctx, "absent", 1, nil)
		a.CallAddr(ctx, "probed", 1, nil)
		a.RoundTrip("late")
		go a.Call(ctx, "slow", 1, nil) // its connection comes back when the peer is forgotten
		synctest.Wait()
		a.Retain(func(id string) bool { return id == "stays" })
		synctest.Wait()
		close(respond)
		synctest.Wait()
		a.mu.Lock()
		defer a.mu.Unlock()
		if got := fmt.Sprint(len(a.peers), len(a.connections), slices.Collect(maps.Keys(a.routes)), a.Unreached()); got != "1 1 [stays]" {
			t.Errorf("peers, connections, addresses and errors: %s; want %q", got, "1 1 [stays]")
		}
	})
}
