// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var largeFleet = flag.Int("sim.pods", 0, "pods of TestLargeFleet, TestLeaderWork and TestWholeFleetIsReplaced; 0 lets the size of the run decide")

// TestLargeFleet takes a Deployment of 50 pods through its life. After each step it
// makes the checks of TestOrchestrator. A pod's dials must not grow with the fleet,
// because each is a TLS handshake.
func TestLargeFleet(t *testing.T) {
	testsize.SkipByDefault(t, "it runs many members")
	t.Parallel()
	pods := cmp.Or(*largeFleet, testsize.Pick(20, 50))
	synctest.Test(t, func(t *testing.T) {
		o := &orchestrator{fleet: newFleet(t, *first, deployment), rand: rand.New(rand.NewPCG(*first, 8)), replicas: pods}
		defer o.close()
		o.writeEvery, o.lookUpTakes = time.Duration(pods)*200*time.Millisecond, time.Millisecond
		o.c.Network().Latency(100*time.Microsecond, time.Millisecond)
		for _, step := range []struct {
			name     string
			maxDials int // for each pod
			play     func()
		}{
			{"all start together", 60, func() {}},
			{"the leader crashes while an observer is slow", 60, func() {
				voters := o.voters()
				slow := zktest.Name(without(o.running(), voters...)[0].slot)
				for _, v := range voters {
					o.c.Network().Slow(slow, zktest.Name(v.slot), 300*time.Millisecond)
				}
				o.destroy(voters[0])
				o.reconcile()
				time.Sleep(3 * time.Second)
			}},
			{"a fifth more start during ten seconds without a quorum", 50, func() {
				for _, p := range o.voters()[:2] {
					o.isolate(p)
				}
				time.Sleep(time.Second)
				o.replicas += pods / 5
				o.reconcile()
				time.Sleep(9 * time.Second)
			}},
			{"a fifth stop, and an update begins", 60, func() {
				o.replicas = pods
				o.terminate(without(o.shuffled(), o.voters()...)[:pods/5]...)
				o.rollingUpdate(o.voters(), false, func() {})
			}},
		} {
			began := time.Now()
			step.play()
			o.check()
			dials := int(o.meter.dials.Swap(0)) / pods
			t.Logf("%s: %v, %d dials for each pod", step.name, time.Since(began), dials)
			if dials > step.maxDials {
				t.Errorf("%s: want at most %d dials for each pod", step.name, step.maxDials)
			}
		}
	})
}
