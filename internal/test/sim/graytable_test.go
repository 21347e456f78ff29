// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var grayRuns = flag.Int("sim.gray", 1, "runs of each cell of TestGrayFailures")

// grayFault makes member i slow. It returns what ends it, or nil.
type grayFault struct {
	name  string
	begin func(g *grayRun, i int, snapshots *atomic.Int64) (stop func())
	fatal bool // a quorum that needs this member may take no write
}

func grayFaults() []grayFault {
	lasting := func(name string, fatal bool, begin func(g *grayRun, i int)) grayFault {
		return grayFault{name, func(g *grayRun, i int, _ *atomic.Int64) func() { begin(g, i); return nil }, fatal}
	}
	disk := func(each time.Duration) grayFault {
		return lasting(fmt.Sprint("disk ", each), false, func(g *grayRun, i int) { g.SlowDisk(i, each) })
	}
	disks := func(each time.Duration) grayFault {
		return lasting(fmt.Sprint("all disks ", each), false, func(g *grayRun, _ int) { g.slowDisks(each) })
	}
	snapshot := func(takes time.Duration) grayFault {
		return grayFault{name: fmt.Sprint("snapshot sync ", takes), begin: func(g *grayRun, i int, slow *atomic.Int64) func() {
			slow.Store(int64(takes))
			return g.flap(time.Second, 0, func() { g.Member(i).Compact(g.ctx) }, func() {})
		}}
	}
	// TCP sends a lost segment again after 200 ms, so loss shows as short stalls.
	loss := func(percent int) grayFault {
		return grayFault{name: fmt.Sprintf("links stall 200ms, %d%% of the time", percent), begin: func(g *grayRun, i int, _ *atomic.Int64) func() {
			const resend = 200 * time.Millisecond
			return g.flap(resend, resend*time.Duration(100-percent)/time.Duration(percent), func() { g.Isolate(i) }, g.Heal)
		}}
	}
	return []grayFault{
		disk(50 * time.Millisecond), disk(300 * time.Millisecond), disk(time.Second), disk(5 * time.Second),
		lasting("disk hung", true, func(g *grayRun, i int) { g.StallDisk(i, time.Hour) }),
		disks(300 * time.Millisecond), disks(time.Second),
		lasting("all disks 6s, once", false, func(g *grayRun, _ int) { g.stallDisks(6 * time.Second) }),
		snapshot(3 * time.Second), snapshot(8 * time.Second),
		{name: "paused 0.5s in 2s", begin: func(g *grayRun, i int, _ *atomic.Int64) func() {
			return g.flap(500*time.Millisecond, 1500*time.Millisecond, func() { g.Pause(i) }, func() { g.Resume(i) })
		}},
		lasting("one-way loss", true, func(g *grayRun, i int) { g.links(i, g.Network().Cut) }),
		loss(5), loss(20),
		lasting("links 200ms", false, func(g *grayRun, i int) {
			g.links(i, func(a, b string) { g.Network().Slow(a, b, 200*time.Millisecond) })
		}),
		lasting("links 4 KiB/s", false, func(g *grayRun, i int) {
			g.links(i, func(a, b string) { g.Network().Narrow(a, b, 4<<10) })
		}),
		lasting("leader-follower link cut", false, func(g *grayRun, _ int) { g.CutLink(g.leader, g.follower) }),
		{name: "flapping every 3s", begin: func(g *grayRun, i int, _ *atomic.Int64) func() {
			return g.flap(3*time.Second, 3*time.Second, func() { g.Isolate(i) }, g.Heal)
		}},
	}
}

// TestGrayFailures lets each fault last for a minute: on the leader, on a follower,
// and on a follower while the leader crashes. No member may stop, writes must go
// on, and a single fault costs no healthy member its lock.
// With -v it prints the healthy members' median write, their longest time
// without one, the elections, and the members that have lost their locks.
func TestGrayFailures(t *testing.T) {
	testsize.LongOnly(t, "it simulates an hour")
	t.Parallel()
	for _, fault := range grayFaults() {
		var cells []string
		for _, place := range []string{"leader", "follower", "crash"} {
			var worst grayCell
			for range *grayRuns {
				t.Run(fault.name+"/"+place, func(t *testing.T) { worst.measure(t, fault, place) })
			}
			cells = append(cells, worst.String())
		}
		t.Logf("| %s | %s |", fault.name, strings.Join(cells, " | "))
	}
}

// grayCell is the worst of some runs.
type grayCell struct {
	median, gap time.Duration
	elections   uint64
	lost        int
}

func (c grayCell) String() string {
	return fmt.Sprintf("%v; %v; %d; %d", c.median.Round(time.Millisecond), c.gap.Round(100*time.Millisecond), c.elections, c.lost)
}

func (c *grayCell) measure(t *testing.T, fault grayFault, place string) {
	var snapshots atomic.Int64
	runGray(t, withSlowSnapshots(&snapshots), func(g *grayRun) {
		sick, running := g.follower, g.all()
		if place == "leader" {
			sick = g.leader
		}
		if stop := fault.begin(g, sick, &snapshots); stop != nil {
			defer stop()
		}
		if place == "crash" {
			sleep(g.ctx, 3100*time.Millisecond)
			g.must(g.Crash(g.leader))
			running = g.except(g.leader)
		}
		median, gap := g.watch(time.Minute, g.except(sick)...)
		if gap > 45*time.Second && (!fault.fatal || place != "crash") {
			g.t.Errorf("no write for %v, want writes to go on", gap)
		}
		for _, i := range running {
			if err := g.Member(i).Err(); err != nil {
				g.t.Errorf("%s has stopped, and should run: %v", zktest.Name(i), err)
			}
		}
		if place != "crash" {
			g.wantLocks(g.except(sick)...)
		}
		lost := slices.DeleteFunc(running, func(i int) bool { return g.locks[i].Valid() })
		*c = grayCell{max(c.median, median), max(c.gap, gap), max(c.elections, g.terms(g.other)), max(c.lost, len(lost))}
	})
}
