// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var (
	fleets = flag.Int("sim.fleets", 0, "seeds of TestOrchestrator; 0 lets the size of the run decide")
	rounds = flag.Int("sim.rounds", 4, "operations in each of them")
)

// TestOrchestrator does to a service what Kubernetes does, while the network
// and the disks fail. Each round draws one operation and one fault, and runs
// them at the same time (P1, P13, P20).
func TestOrchestrator(t *testing.T) {
	t.Parallel()
	// Three seeds have every workload, and six have both kinds of Deployment.
	testsize.Search(t, seedsOf(*fleets, testsize.Scale(1, 3, 6), 2875087981, 2959186810, 3042450277), func(t *testing.T, seed uint64) {
		orchestrateOn(t, seed, workload(seed%3), drawPlatform(seed), func(o *orchestrator) {
			for range *rounds {
				o.drawRound()
				o.check()
			}
		})
	})
}

// TestOrchestratorRegressions replays sequences that have broken an ensemble,
// so that they do not depend on the luck of a seed.
func TestOrchestratorRegressions(t *testing.T) {
	testsize.SkipByDefault(t, "each sequence takes minutes of simulated time")
	t.Parallel()
	for name, story := range map[string]struct {
		workload workload
		play     func(o *orchestrator)
	}{
		"the last voter pauses while new pods start": {deployment, func(o *orchestrator) {
			last := o.running()[0]
			for _, p := range o.running()[1:] {
				o.terminate(p)
			}
			o.pause(last)
			o.reconcile()
			time.Sleep(maxFault)
		}},
		"a shrink takes two voters": {statefulSet, func(o *orchestrator) {
			o.replicas -= 2
			o.terminate(o.voters()[:2]...)
		}},
		"a shrink takes two voters while the observers pause": {statefulSet, func(o *orchestrator) {
			voters := o.voters()
			for _, p := range without(o.running(), voters...) {
				o.pause(p)
			}
			o.replicas -= 2
			o.terminate(voters[:2]...)
		}},
		"a voter stops just after another has crashed": {deployment, func(o *orchestrator) {
			o.replicas = 3
			o.terminate(without(o.running(), o.voters()...)...)
			voters := o.voters()
			o.destroy(voters[2])
			o.terminate(voters[1])
		}},
		"a voter stops while there is no leader": {deployment, func(o *orchestrator) {
			voters := o.voters()
			o.destroy(voters[0])
			o.pause(voters[1])
			time.AfterFunc(maxFault/2, o.heal)
			time.Sleep(time.Second)
			o.terminate(voters[2])
		}},
		"a voter moves to a new volume while there is no leader": {statefulSet, func(o *orchestrator) {
			voters := o.voters()
			o.replicas = 3
			o.terminate(without(o.running(), voters...)[0])
			o.destroy(voters[0])
			o.pause(voters[1])
			time.AfterFunc(maxFault, o.heal)
			time.Sleep(time.Second)
			o.terminate(voters[2])
			o.deleteVolume(voters[2])
		}},
		"a voter misses a promotion": {deployment, func(o *orchestrator) {
			voters := o.voters()
			o.isolate(voters[1])
			o.terminate(voters[2])
			o.destroy(voters[0])
		}},
		"all pods are replaced at once": {deployment, (*orchestrator).startAnew},
		"two of three volumes are lost": {statefulSet, func(o *orchestrator) {
			o.quorumAtRisk = true
			for _, p := range o.voters()[1:] {
				o.destroy(p)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			orchestrate(t, *first, story.workload, func(o *orchestrator) {
				story.play(o)
				if o.quorumAtRisk != (name == "two of three volumes are lost") {
					o.t.Fatal("a Shutdown has failed")
				}
				o.check()
			})
		})
	}
}

const (
	gracePeriod = 20 * time.Second // what Shutdown gets, as in docs/kubernetes.md
	maxFault    = 15 * time.Second
	recovery    = 2 * time.Minute // for all pods to be ready when the faults have ended
)

// orchestrator draws operations and faults, and checks the fleet afterwards.
type orchestrator struct {
	*fleet
	rand     *rand.Rand
	signals  *rand.Rand // draws the delays of signals
	replicas int

	// quorumAtRisk is set when Shutdown has reported that it could not hand off
	// its vote. Only then may writes stop permanently.
	quorumAtRisk bool
}

// orchestrate is orchestrateOn with the ideal platform.
func orchestrate(t *testing.T, seed uint64, w workload, play func(*orchestrator)) {
	orchestrateOn(t, seed, w, platform{}, play)
}

// orchestrateOn deploys a service in a bubble, and has play operate it.
func orchestrateOn(t *testing.T, seed uint64, w workload, on platform, play func(*orchestrator)) {
	synctest.Test(t, func(t *testing.T) {
		o := &orchestrator{fleet: newFleetOn(t, seed, w, on), rand: rand.New(rand.NewPCG(seed, 7)), replicas: 5}
		o.signals = rand.New(rand.NewPCG(seed, 10))
		t.Logf("platform: %+v", on)
		if w == deployment {
			o.replicas, o.emptyDirs = 4, seed%2 == 1
		}
		defer o.close()
		o.check()
		o.lengthenLog()
		play(o)
		o.check()
	})
}

// lengthenLog makes the platform's early writes, each in a log entry of its own.
func (o *orchestrator) lengthenLog() {
	for range o.platform.earlyWrites {
		s, err := o.c.Member(o.running()[0].slot).Session(o.t.Context())
		if err == nil {
			_, err = s.Set(o.t.Context(), "/", nil, -1)
		}
		if err != nil {
			o.t.Fatal(err)
		}
	}
}

func (o *orchestrator) upTo(limit time.Duration) time.Duration {
	return time.Duration(o.rand.Int64N(int64(limit)))
}

// shuffled returns the running pods in a random order.
func (o *orchestrator) shuffled() []*pod {
	pods := o.running()
	o.rand.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
	return pods
}

func without(pods []*pod, others ...*pod) []*pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *pod) bool { return slices.Contains(others, p) })
}

// drawRound runs one operation during one fault. The fault begins before the
// operation, at a random moment of it, or when its pods have stopped.
func (o *orchestrator) drawRound() {
	pods := o.shuffled()
	var fault sync.WaitGroup
	defer fault.Wait()
	kind, victim, group := o.rand.IntN(6), o.rand.Int(), o.rand.Uint()
	delay, length := o.upTo(50*time.Millisecond<<o.rand.IntN(8)), maxFault-o.upTo(maxFault>>o.rand.IntN(3))
	begin := sync.OnceFunc(func() {
		o.beginFault(kind, victim, group)
		fault.Go(func() { time.Sleep(length); o.heal() })
	})
	switch o.rand.IntN(3) {
	case 0:
		begin()
		time.Sleep(delay)
	case 1:
		fault.Go(func() { time.Sleep(delay); begin() })
	}

	switch op := o.rand.IntN(12); {
	case op < 2:
		o.rollingUpdate(pods, op == 0, begin)
	case op < 5:
		o.replicas = 3 + o.rand.IntN(4)
		o.h.note("scale to %d", o.replicas)
		o.terminate(pods[min(o.replicas, len(pods)):]...)
	case op < 8:
		o.evict(pods[:1+o.rand.IntN(len(pods)-1)], o.rand.IntN(2) == 0)
	case op < 11:
		o.evict(pods[1:1+o.rand.IntN(2)], false)
		o.destroyIfSpare(pods[0])
	default:
		o.startAnew()
	}
	begin()
	o.reconcile()
}

func (o *orchestrator) beginFault(kind, victim int, group uint) {
	pods := o.running()
	if len(pods) == 0 {
		return
	}
	switch p := pods[victim%len(pods)]; kind {
	case 0, 1:
		o.pause(p)
	case 2, 3:
		o.isolate(p)
	case 4:
		var side []int // later pods start on the other side
		for i, p := range pods {
			if group>>i&1 == 1 {
				side = append(side, p.slot)
			}
		}
		o.partition(side)
	case 5:
		o.fillDisk(p)
	}
}

// rollingUpdate replaces one pod after the other, and waits until each is
// ready. With empty, the pods move to nodes that have new volumes.
func (o *orchestrator) rollingUpdate(pods []*pod, empty bool, stopped func()) {
	o.h.note("rolling update, with empty volumes: %t", empty)
	for _, p := range pods {
		if o.workload == deployment {
			o.start() // maxSurge
		}
		if o.awaitReady() != nil {
			return
		}
		o.terminate(p)
		stopped()
		// Beside a member that has crashed, a voter with a disk may keep its vote without an error (D38).
		crashed := slices.ContainsFunc(o.running(), func(other *pod) bool { return !o.c.Up(other.slot) })
		if empty && !crashed {
			o.deleteVolume(p)
		}
		o.reconcile()
	}
}

// evict stops pods without a disruption budget, together or one by one. With an
// emptyDir, some have only failed their liveness probes.
func (o *orchestrator) evict(pods []*pod, together bool) {
	for _, p := range pods {
		p.inPlace = o.emptyDirs && o.rand.IntN(2) == 0
	}
	if together {
		o.terminate(pods...)
		return
	}
	for _, p := range pods {
		o.terminate(p)
	}
}

// terminate sends SIGTERM to all these pods, as close together as the platform
// does, and waits for their end. It then checks the number of voters.
func (o *orchestrator) terminate(pods ...*pod) {
	o.t.Helper()
	before, began := o.countVotes(pods), time.Now()
	errs := make([]error, len(pods))
	var all sync.WaitGroup
	for i, p := range pods {
		var delay time.Duration
		if spread := o.platform.signalSpread; spread > 0 && i > 0 {
			delay = time.Duration(o.signals.Int64N(int64(spread)))
		}
		all.Go(func() { time.Sleep(delay); errs[i] = o.shutDown(p) })
	}
	all.Wait()
	o.quorumAtRisk = o.quorumAtRisk || errors.Join(errs...) != nil
	if err := o.checkVotes(before, began); err != nil {
		o.t.Fatalf("after the Shutdown of %v, %v", pods, err)
	}
}

// destroyIfSpare takes a pod and its volume away, provided that a majority of
// the leader's voters still runs without it.
func (o *orchestrator) destroyIfSpare(p *pod) {
	if voters, total := o.leaderView(); len(without(voters, p)) > total/2 {
		o.destroy(p)
	}
}

// startAnew loses all pods and all data. Only the tokens must keep growing.
func (o *orchestrator) startAnew() {
	o.h.note("start anew")
	for _, p := range o.running() {
		o.destroy(p)
	}
	o.forgetData()
	o.quorumAtRisk = false
}

// reconcile starts pods until there are as many as the manifest asks for.
func (o *orchestrator) reconcile() {
	for len(o.running()) < o.replicas {
		o.start()
	}
}

// awaitReady returns once all pods are ready. Like the kubelet it restarts
// those that have stopped by themselves.
func (o *orchestrator) awaitReady() (err error) {
	for began := time.Now(); time.Since(began) < recovery; time.Sleep(100 * time.Millisecond) {
		err = nil
		for _, p := range o.running() {
			if !o.c.Up(p.slot) {
				o.restart(p)
			}
			if e := o.c.Member(p.slot).Health(o.t.Context()).Ready; e != nil {
				err = errors.Join(err, fmt.Errorf("%v: %w", p, e))
			}
		}
		if err == nil {
			break
		}
	}
	return err
}

// check ends all faults. Then there must be one ensemble that takes writes, has
// all that it has acknowledged, and has granted its lock correctly.
func (o *orchestrator) check() {
	o.t.Helper()
	o.heal()
	o.reconcile()
	err := o.awaitReady()
	if err == nil {
		time.Sleep(2 * time.Second) // the pods write, and take turns at the lock
		err = o.awaitReady()
	}
	if err != nil {
		if !o.quorumAtRisk {
			o.t.Fatal("the ensemble does not recover: ", err)
		}
		if !strings.Contains(err.Error(), "Recover") {
			o.t.Fatal("the quorum is gone, and nobody names the way out: ", err)
		}
		o.t.Log("the quorum is lost, after a Shutdown has failed")
		o.startAnew()
		o.check()
		return
	}
	o.quorumAtRisk = false
	if err := errors.Join(o.checkOneEnsemble(), o.checkWrites(), checkGrants(o.allGrants())); err != nil {
		o.t.Fatal(err)
	}
}

func (o *orchestrator) checkOneEnsemble() error {
	members := map[string][]*pod{}
	for _, p := range o.running() {
		id := o.c.Member(p.slot).ClusterID()
		members[id] = append(members[id], p)
	}
	if len(members) > 1 {
		return fmt.Errorf("there are several ensembles: %v", members)
	}
	return nil
}

func (o *orchestrator) checkWrites() error {
	acknowledged := o.allWrites()
	for _, p := range o.running() {
		names, err := listWrites(o.t.Context(), o.c.Member(p.slot))
		if err != nil {
			return fmt.Errorf("%v: %w", p, err)
		}
		for _, name := range acknowledged {
			if _, ok := slices.BinarySearch(names, name); !ok {
				return fmt.Errorf("%v lacks the acknowledged write %s", p, name)
			}
		}
	}
	return nil
}

func listWrites(ctx context.Context, m *zk.Member) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, recovery)
	defer cancel()
	for {
		var s *zk.Session
		if s, err = m.Session(ctx); err == nil {
			names, _, err = s.Children(ctx, "/set", zk.Linearizable)
		}
		if err == nil || !sleep(ctx, 100*time.Millisecond) { // the session may have expired
			return names, err
		}
	}
}

// checkGrants checks that holders take turns, and that their tokens grow.
func checkGrants(grants []grant) error {
	if len(grants) == 0 {
		return errors.New("nobody has held the lock")
	}
	for i, g := range grants[1:] {
		switch before := grants[i]; {
		case g.from.Before(before.until):
			return fmt.Errorf("two holders: %+v and %+v", before, g)
		case g.token <= before.token:
			return fmt.Errorf("tokens go back: from %+v to %+v", before, g)
		}
	}
	return nil
}

func TestGrantOrderChecker(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	a := grant{zktest.Name(0), 5, at(1), at(3)}
	for want, b := range map[string]grant{
		"<nil>":          {zktest.Name(1), 6, at(3), at(4)},
		"two holders":    {zktest.Name(1), 6, at(2), at(4)},
		"tokens go back": {zktest.Name(1), 5, at(3), at(4)},
	} {
		if got := fmt.Sprint(checkGrants([]grant{a, b})); !strings.HasPrefix(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
