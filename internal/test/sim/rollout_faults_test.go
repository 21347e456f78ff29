// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// TestRolloutsSurviveFaults loses the leader, or partitions the network, while all
// old pods of a Deployment stop. A majority of the voters survives each fault, so
// unlike in TestOrchestrator, a failed Shutdown does not excuse a lost quorum.
func TestRolloutsSurviveFaults(t *testing.T) {
	t.Parallel()
	testsize.Search(t, seedsOf(*rollouts, testsize.Scale(1, 6, 6)), func(t *testing.T, seed uint64) {
		on := drawPlatform(seed)
		on.onePort = seed%4 != 0
		orchestrateOn(t, seed, deployment, on, func(base *orchestrator) {
			o := &calmOrchestrator{orchestrator: base, sessions: map[*zk.Member]*zk.Session{}}
			// The founders have all met in the bootstrap, unlike their successors.
			founders := o.shuffled()
			o.add(o.replicas)
			o.terminate(founders...)
			for _, fault := range []func(){o.loseLeader, o.cutOffLeader, o.splitNetwork}[:testsize.Scale(1, 3, 3)] {
				o.surgeDuring(fault)
				o.check()
			}
		})
	})
}

// surgeDuring replaces all pods. The old ones finish their requests for up to a
// second before they call Shutdown, and the fault strikes during that time or
// during the handover.
func (o *calmOrchestrator) surgeDuring(fault func()) {
	// A voter that an earlier fault has cost must be replaced first.
	testkit.Poll(time.Second, recovery)(o.t, "want all voters to run", func() bool {
		voters, total := o.leaderView()
		return len(voters) == total && total >= fleetVoters
	})
	time.Sleep(2*time.Second + o.upTo(15*time.Second))
	old := o.shuffled()
	o.forgetStopped()
	o.add(o.replicas)
	o.h.note("surge with a fault")
	drain := o.upTo(time.Second)
	var all sync.WaitGroup
	defer all.Wait()
	for _, p := range old {
		if o.platform.onePort {
			o.network.closeListener(p.slot)
		}
		delay := drain + o.upTo(o.platform.signalSpread+1)
		all.Go(func() { time.Sleep(delay); o.shutDown(p) })
	}
	time.Sleep(o.upTo(drain + 100*time.Millisecond))
	fault()
}

// loseLeader ends the leader's process, provided that a majority runs without it.
func (o *calmOrchestrator) loseLeader() {
	if voters, total := o.leaderView(); len(voters)-1 > total/2 {
		o.h.note("crash %v", voters[0])
		o.network.closeListener(voters[0].slot)
		o.c.Crash(voters[0].slot)
	}
}

func (o *calmOrchestrator) cutOffLeader() {
	if voters := o.voters(); len(voters) > 0 {
		o.separate([]int{voters[0].slot})
	}
}

func (o *calmOrchestrator) splitNetwork() {
	var side []int
	for _, p := range o.running() {
		if o.rand.IntN(2) == 0 {
			side = append(side, p.slot)
		}
	}
	o.separate(side)
}

// separate partitions the network for long enough that TCP gives up on the
// connections between the two sides.
func (o *calmOrchestrator) separate(side []int) {
	o.partition(side)
	time.Sleep(3500 * time.Millisecond)
	inside := map[int]bool{}
	for _, i := range side {
		inside[i] = true
	}
	for _, i := range side {
		for j := range o.c.Len() {
			if !inside[j] {
				o.c.Network().Reset(zktest.Name(i), zktest.Name(j))
			}
		}
	}
	time.Sleep(o.upTo(5 * time.Second))
	o.heal()
}
