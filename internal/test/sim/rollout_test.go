// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
)

var rollouts = flag.Int("sim.rollouts", 0, "seeds of TestRollouts; 0 lets the size of the run decide")

// TestRollouts replaces, moves and scales the pods of a service whose network and
// disks work. That lets it demand more than TestOrchestrator can: every Shutdown
// succeeds promptly, the pods that stay keep writing and keep their sessions, and
// all members know each other's current addresses.
func TestRollouts(t *testing.T) {
	t.Parallel()
	testsize.Search(t, seedsOf(*rollouts, testsize.Scale(1, 10, 10)), func(t *testing.T, seed uint64) {
		orchestrateOn(t, seed, workload(seed%3), drawPlatform(seed), func(base *orchestrator) {
			o := &calmOrchestrator{orchestrator: base, sessions: map[*zk.Member]*zk.Session{}}
			steps := []func(){o.surge, o.restartInTurn, o.evictLeaders, o.shrinkAfterLoss, o.moveAndDrain, o.stopAll}
			o.rand.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
			for _, step := range steps[:testsize.Scale(1, len(steps), len(steps))] {
				step()
				o.check()
				o.checkAddresses()
				o.checkSessions()
			}
		})
	})
}

// calmOrchestrator has the operations and the additional checks of TestRollouts.
type calmOrchestrator struct {
	*orchestrator
	sessions map[*zk.Member]*zk.Session // the first shared session of each member
	stalls   int                        // stops that have held up a write
}

// surge starts a full set of new pods, and stops all the old ones together. It
// does so repeatedly, because voters that never took part in an election have no
// connections to each other yet, unlike those that founded the ensemble.
func (o *calmOrchestrator) surge() {
	for range testsize.Scale(2, 4, 4) {
		o.h.note("surge")
		old := o.shuffled()
		o.forgetStopped()
		o.add(o.replicas)
		if leader := o.leader(); o.rand.IntN(4) > 0 { // the first pod gets the first signal
			old = append([]*pod{leader}, without(old, leader)...)
		}
		o.stop(old...)
	}
}

// restartInTurn replaces one pod after the other, as a StatefulSet does.
func (o *calmOrchestrator) restartInTurn() {
	o.h.note("restart in turn")
	for _, p := range o.shuffled() {
		o.stop(p)
		o.add(1)
	}
}

// evictLeaders stops the leader, and then its successors, each time with a
// single observer that can take the vote. That observer often has a slower disk
// than the voters, so it is the last to acknowledge an entry of the next leader.
func (o *calmOrchestrator) evictLeaders() {
	o.h.note("evict leaders")
	o.stop(o.observers()[1:]...)
	for range 3 {
		spare := o.observers()[0]
		o.c.SlowDisk(spare.slot, oneOf(o.rand, 0, 15*time.Millisecond, 30*time.Millisecond))
		o.stop(o.leader())
		o.c.SlowDisk(spare.slot, o.diskWrite(spare.slot))
		if o.rand.IntN(3) > 0 {
			o.forgetStopped()
		}
		o.add(1)
	}
}

// shrinkAfterLoss loses an observer's node, and later stops many pods together.
// The lost member stays on the list for an hour, and must not delay them.
func (o *calmOrchestrator) shrinkAfterLoss() {
	o.h.note("shrink after a loss")
	o.add(7)
	o.destroy(o.observers()[0])
	time.Sleep(5 * time.Second)
	o.stop(without(o.shuffled(), o.leader())[:6]...)
}

// moveAndDrain adds pods, restarts them while the leader that admitted them still
// leads, and then stops the old voters in turn, with the leader last.
func (o *calmOrchestrator) moveAndDrain() {
	o.h.note("move and drain")
	o.stop(o.observers()...)
	o.forgetStopped()
	o.add(4)
	for _, p := range o.observers() {
		o.stop(p)
		o.add(1)
	}
	o.checkAddresses()
	for _, p := range slices.Backward(o.voters()) {
		o.stop(p)
	}
	time.Sleep(8 * time.Second) // long enough for the session of an unreachable pod to expire
}

// stopAll stops every instance, provided that the pods have volumes to return to.
// A Deployment would lose its data, so it gets another surge instead.
func (o *calmOrchestrator) stopAll() {
	if o.workload == deployment {
		o.surge()
		return
	}
	o.h.note("stop all")
	if o.platform.onePort && o.platform.dropsPackets {
		// A voter with a closed listener may miss the others' goodbyes, and their
		// addresses then don't refuse it. It waits for them in vain, so its Shutdown
		// can fail. The ensemble must recover all the same.
		o.terminate(o.shuffled()...)
		o.quorumAtRisk = false
		return
	}
	o.stop(o.shuffled()...)
}

func (o *calmOrchestrator) observers() []*pod { return without(o.shuffled(), o.listedVoters()...) }

func (o *calmOrchestrator) leader() *pod {
	voters := o.voters()
	if len(voters) == 0 {
		o.t.Fatal("there is no leader")
	}
	return voters[0]
}

// add starts n pods and waits until all are ready. Half of the time it then
// returns immediately, so that the next signal comes before the leader has
// polled the new pods.
func (o *calmOrchestrator) add(n int) {
	for range n {
		o.start()
	}
	if err := o.awaitReady(); err != nil {
		o.t.Fatal("the pods do not get ready: ", err)
	}
	time.Sleep(oneOf(o.rand, 0, o.upTo(6*time.Second)))
}
