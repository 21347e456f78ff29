// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// startDiscovering starts n more instances. configure gets the index of each, at every start.
func startDiscovering(t *testing.T, ctx context.Context, c *zktest.Cluster, n int, configure func(int, *zk.Config)) {
	t.Helper()
	for range n {
		i := c.Len()
		_, err := c.Start(ctx, func(cfg *zk.Config) { configure(i, cfg) })
		must(t, err)
	}
}

// threeDiscovered is a cluster whose instances find the first three.
var threeDiscovered = zktest.Config{Base: zk.Config{
	Discover: discover.Func(func(context.Context) ([]string, error) { return []string{"m0", "m1", "m2"}, nil }),
}}

func saysSetAdvertise(err error) bool {
	return strings.Contains(fmt.Sprint(err), "set its Config.Advertise")
}

// No ensemble forms with an address that leads nowhere, or to another instance. One
// forms once the address is right.
func TestWrongAdvertisedAddressStopsBootstrap(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	for name, wrong := range map[string]map[int]string{
		"all":         {0: "nowhere-0", 1: "nowhere-1", 2: "nowhere-2"},
		"all alike":   {0: "local", 1: "local", 2: "local"},
		"the oldest":  {0: "nowhere"},
		"the newest":  {2: "nowhere"},
		"a neighbour": {1: "m2"},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 0, threeDiscovered, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				fixed := false
				for range 3 {
					startDiscovering(t, ctx, c, 1, func(i int, cfg *zk.Config) {
						if !fixed {
							cfg.Advertise = wrong[i]
						}
					})
					time.Sleep(time.Second)
				}
				time.Sleep(2 * time.Minute)
				var reasons []error
				for i := range 3 {
					reasons = append(reasons, c.Member(i).Health(ctx).Ready)
				}
				if slices.Contains(reasons, nil) || !slices.ContainsFunc(reasons, saysSetAdvertise) {
					t.Fatalf("got %q, want none ready, and the advice to set Advertise", reasons)
				}
				fixed = true
				for i := range wrong {
					must(t, c.Crash(i))
					must(t, c.Restart(ctx, i))
				}
				must(t, c.Member(0).Ready(ctx))
			})
		})
	}
}

func TestWrongAdvertisedAddressStopsJoin(t *testing.T) {
	for _, wrong := range []string{"nowhere", "m1"}[:testsize.Scale(1, 2, 2)] {
		rig.Bubble(t, 0, threeDiscovered, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			startDiscovering(t, ctx, c, 3, func(int, *zk.Config) {})
			must(t, c.Member(0).Ready(ctx))
			startDiscovering(t, ctx, c, 1, func(_ int, cfg *zk.Config) { cfg.Advertise = wrong })
			time.Sleep(time.Minute)
			if err := c.Member(3).Health(ctx).Ready; !saysSetAdvertise(err) {
				t.Errorf("at %s: got %v, want the advice to set Advertise", wrong, err)
			}
		})
	}
}

// Members that start together find each other wherever they are discovered, so they
// work with wrong addresses. A member that is only down causes no warning.
func TestRunningEnsembleWarnsOfWrongAddress(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	rig.Bubble(t, 0, threeDiscovered, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		prefix := ""
		startDiscovering(t, ctx, c, 3, func(i int, cfg *zk.Config) { cfg.Advertise = prefix + zktest.Name(i) })
		must(t, c.Member(0).Ready(ctx))
		warning := func() (n int) {
			time.Sleep(time.Minute)
			for i := range 3 {
				if c.Up(i) && saysSetAdvertise(c.Member(i).Health(ctx).Warning) {
					n++
				}
			}
			return n
		}
		for _, row := range []struct {
			prefix string
			want   int
		}{{"nowhere-", 3}, {"", 0}} {
			prefix = row.prefix
			for i := range 3 {
				must(t, c.Crash(i))
			}
			for i := range 3 {
				must(t, c.Restart(ctx, i))
			}
			if n := warning(); n != row.want {
				t.Errorf("with addresses like %q, %d members warn, want %d", prefix+"m0", n, row.want)
			}
		}
		must(t, c.Crash(2))
		if n := warning(); n != 0 {
			t.Errorf("beside a member that is down, %d members warn, want none", n)
		}
	})
}
