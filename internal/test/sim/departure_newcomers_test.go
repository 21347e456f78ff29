// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// newcomer is the index of the instance that runWithNewcomer starts last.
const newcomer = 3

// runWithNewcomer starts three members that use Discover, creates the znode
// /kept, and starts a fourth instance. It calls play when that instance has met
// the ensemble, but has not asked to join yet. configure may be nil.
func runWithNewcomer(t *testing.T, seed uint64, configure func(int, *zk.Config), play func(d *departureRun)) {
	var mu sync.Mutex
	var started []string
	find := discover.Func(func(context.Context) ([]string, error) {
		mu.Lock()
		defer mu.Unlock()
		return append([]string(nil), started...), nil
	})
	base := zk.Config{Discover: find, EphemeralDir: true, Logger: slog.New(slog.DiscardHandler)}
	cfg := zktest.Config{Seed: seed, Base: base, Configure: configure}
	zktest.Run(t, 0, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, 3*time.Millisecond)
		start := func() {
			mu.Lock()
			started = append(started, zktest.Name(c.Len()))
			mu.Unlock()
			_, err := c.Start(ctx, func(*zk.Config) {})
			testkit.Must(t, err)
		}
		for range newcomer {
			start()
		}
		for i := range newcomer {
			testkit.Must(t, c.Member(i).Ready(ctx))
		}
		_, err := rig.Session(t, ctx, c.Member(0)).Create(ctx, "/kept", nil, zk.Persistent)
		testkit.Must(t, err)
		start()
		time.Sleep(40 * time.Millisecond)
		play(&departureRun{Cluster: c, t: t, ctx: ctx})
	})
}

// shutDownTogether shuts down the first three members at the same time, with
// the given timeout. Each Shutdown must return nil within the given time.
func (d *departureRun) shutDownTogether(timeout, within time.Duration) {
	var all sync.WaitGroup
	began := time.Now()
	for i := range newcomer {
		all.Go(func() {
			if err := d.shutDown(i, timeout); err != nil || time.Since(began) > within {
				d.t.Errorf("Shutdown of member %d returned %v after %v, want nil within %v", i, err, time.Since(began), within)
			}
		})
	}
	all.Wait()
}

// An instance that has met an ensemble never bootstraps, so it would wait
// forever if the members took the data with them.
func TestLastVotersHandOverToANewcomer(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: 4}, func(t *testing.T, seed uint64) {
		runWithNewcomer(t, seed, nil, func(d *departureRun) {
			d.shutDownTogether(20*time.Second, 5*time.Second)
			ctx, cancel := context.WithTimeout(d.ctx, time.Minute)
			defer cancel()
			m := d.Member(newcomer)
			if err := m.Ready(ctx); err != nil {
				d.t.Fatalf("seed %d: the newcomer is not ready: %v", seed, err)
			}
			if _, err := rig.Session(d.t, ctx, m).Set(ctx, "/kept", nil, zk.AnyVersion); err != nil {
				d.t.Errorf("seed %d: a write to the old members' znode: %v", seed, err)
			}
		})
	})
}

// A newcomer that still copies the tree is in the configuration already. Voters
// without a disk must not take it for a member that remains, and try to leave.
func TestSlowNewcomerDelaysVotersWithoutDisksOnlyBriefly(t *testing.T) {
	noDisk := func(_ int, cfg *zk.Config) { cfg.EphemeralDir, cfg.Storage = false, zk.Storage{} }
	runWithNewcomer(t, 1, noDisk, func(d *departureRun) {
		for i := range newcomer {
			d.Network().Narrow(zktest.Name(i), zktest.Name(newcomer), 20_000)
		}
		_, err := rig.Session(d.t, d.ctx, d.Member(0)).Set(d.ctx, "/kept", make([]byte, 500_000), zk.AnyVersion)
		testkit.Must(d.t, err)
		d.shutDownTogether(20*time.Second, 9*time.Second)
	})
}

// A member whose leader has already stopped waits for an election timeout, with
// or without a newcomer. The limits allow for that.
func TestNewcomerThatCannotJoinDelaysAShutdownOnlyBriefly(t *testing.T) {
	stall := func(d *departureRun) { d.StallDisk(newcomer, 30*time.Second) }
	for name, row := range map[string]struct {
		configure       func(int, *zk.Config)
		fault           func(d *departureRun)
		timeout, within time.Duration
	}{
		"stopped":        {nil, func(d *departureRun) { d.Member(newcomer).Close() }, time.Minute, 2500 * time.Millisecond},
		"stalled":        {nil, stall, time.Minute, 7 * time.Second},
		"short of time":  {nil, stall, 4 * time.Second, 3500 * time.Millisecond},
		"old disks last": {lastingDisks, stall, time.Minute, 2500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			runWithNewcomer(t, 1, row.configure, func(d *departureRun) {
				row.fault(d)
				d.shutDownTogether(row.timeout, row.within)
				time.Sleep(30 * time.Second) // until the stall ends
			})
		})
	}
}
