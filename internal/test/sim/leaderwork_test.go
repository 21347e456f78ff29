// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

var profileDir = flag.String("sim.profiles", "", "a directory for a CPU profile of each step of TestLeaderWork")

// TestLeaderWork takes a small and a large fleet through the same steps. The leader's
// messages and bytes for each member must not grow with the fleet (D57).
func TestLeaderWork(t *testing.T) {
	testsize.LongOnly(t, "it runs many members")
	t.Parallel()
	t.Run("Discover", func(t *testing.T) { compareLeaders(t, deployment, discoveredSteps) })
	t.Run("FollowPeers", func(t *testing.T) { compareLeaders(t, statefulSet, listedSteps) })
}

func compareLeaders(t *testing.T, kind workload, steps []fleetStep) {
	const tolerance = 1.25
	many := cmp.Or(*largeFleet, 60)
	few := min(many/3, 30)
	// All code gets slower as the process fills up with members. So CPU times
	// compare only if the small fleets together are as large as the large one.
	smallFleets := 1
	if *profileDir != "" {
		smallFleets = many / few
	}
	small, large := measureLeader(t, kind, smallFleets, few, steps), measureLeader(t, kind, 1, many, steps)
	for i, step := range steps {
		limit := leaderWork{small[i].messages * tolerance, small[i].bytes * tolerance}
		if step.reconfigures {
			limit.bytes *= float64(many) / float64(few)
		}
		if large[i].messages > limit.messages || large[i].bytes > limit.bytes {
			t.Errorf("%s: %v among %d pods, want at most %v", step.name, large[i], many, limit)
		}
	}
}

// TestWholeFleetIsReplaced replaces all pods one by one, and then crashes the leader.
func TestWholeFleetIsReplaced(t *testing.T) {
	testsize.LongOnly(t, "it runs many members")
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newQuietFleet(t, *first, deployment, cmp.Or(*largeFleet, 30))
		defer o.close()
		o.form()
		began := time.Now()
		for i, p := range o.running() {
			o.rollingUpdate([]*pod{p}, false, func() {})
			if o.c.Up(p.slot) || o.quorumAtRisk {
				o.t.Fatalf("%v was not replaced gracefully: %v", p, o.awaitReady())
			}
			if done := i + 1; done%30 == 0 {
				o.t.Logf("%d pods are replaced after %v", done, time.Since(began))
			}
		}
		o.settle()
		crashLeader(o)
		o.settle()
	})
}

// leaderWork is what one repetition of a step costs the leader for each member.
type leaderWork struct{ messages, bytes float64 }

func (w leaderWork) String() string {
	return fmt.Sprintf("%.1f messages and %.0f bytes for each member", w.messages, w.bytes)
}

type fleetStep struct {
	name         string
	prepare      func(*orchestrator) // is not measured
	play         func(*orchestrator)
	times        int
	reconfigures bool // raft sends each member the list of all
}

var discoveredSteps = []fleetStep{
	{name: "idle", play: idleSecond, times: 20},
	{name: "write", play: writeOnLeader, times: 100},
	{name: "replacement", play: replaceObserver, times: 5, reconfigures: true},
	// Without a pause, the next leader may have to send the last configuration again.
	{name: "failover", prepare: idleSecond, play: crashLeader, times: 1},
	{name: "idle-with-absent", prepare: crashAThird, play: idleSecond, times: 10},
}

var listedSteps = []fleetStep{
	{name: "listed-idle", play: idleSecond, times: 20},
	{name: "listed-write", prepare: slowDownVoters, play: writeOnLeader, times: 100},
	{name: "listed-failover", play: crashLeader, times: 1},
	{name: "listed-idle-during-edit", prepare: restartAThirdWithLongerList, play: idleSecond, times: 20},
}

func idleSecond(*orchestrator) { time.Sleep(time.Second) }

func writeOnLeader(o *orchestrator) {
	s, err := o.c.Member(o.leaderPod().slot).Session(o.t.Context())
	if err == nil {
		_, err = s.Set(o.t.Context(), "/set", nil, zk.AnyVersion)
	}
	if err != nil {
		o.t.Fatal(err)
	}
	time.Sleep(5 * time.Millisecond) // no request carries two writes
}

func replaceObserver(o *orchestrator) {
	o.rollingUpdate(o.withRole(zk.RoleNonVoter)[:1], false, func() {})
}

func crashLeader(o *orchestrator) {
	o.destroy(o.leaderPod())
	time.Sleep(time.Second)
	writeOnLeader(o)
}

// crashAThird leaves observers in the configuration that do not answer.
func crashAThird(o *orchestrator) {
	for _, p := range o.withRole(zk.RoleNonVoter)[:o.replicas/3] {
		o.destroy(p)
	}
	o.settle()
}

// slowDownVoters lets the observers acknowledge a write before any voter has it.
func slowDownVoters(o *orchestrator) {
	for _, p := range without(o.running(), o.withRole(zk.RoleNonVoter)...) {
		o.c.SlowDisk(p.slot, 3*time.Millisecond)
	}
}

// restartAThirdWithLongerList leaves observers whose list is not the leader's.
func restartAThirdWithLongerList(o *orchestrator) {
	o.peers = listOf(o.replicas + 1)
	for _, p := range o.withRole(zk.RoleNonVoter)[:o.replicas/3] {
		o.kill(p)
		o.start()
	}
	o.settle()
}

// withRole asks each pod for its own role, which costs the leader nothing.
func (f *fleet) withRole(role zk.Role) []*pod {
	return slices.DeleteFunc(f.running(), func(p *pod) bool { return f.c.Member(p.slot).Role() != role })
}

func (f *fleet) leaderPod() *pod {
	leaders := f.withRole(zk.RoleLeader)
	if len(leaders) != 1 {
		f.t.Fatalf("the leaders are %v, want one", leaders)
	}
	return leaders[0]
}

// settle waits until the fleet is ready and the sessions of lost pods have expired. Then
// each pod must have all writes.
func (o *orchestrator) settle() {
	err := o.awaitReady()
	time.Sleep(6 * time.Second)
	if err := errors.Join(err, o.checkOneEnsemble(), o.checkWrites()); err != nil {
		o.t.Fatal(err)
	}
}

// listOf lists the pods of a StatefulSet, of which three vote.
func listOf(pods int) (peers []zk.Peer) {
	for i := range pods {
		peers = append(peers, zk.Peer{ID: statefulID(i), Addr: zktest.Name(i), Voter: i < 3})
	}
	return peers
}

// newQuietFleet returns a fleet whose pods each have a session, and write once. Those of
// a Deployment discover each other, and those of a StatefulSet have a list.
func newQuietFleet(t *testing.T, seed uint64, kind workload, pods int) *orchestrator {
	o := &orchestrator{fleet: newFleet(t, seed, kind), replicas: pods}
	if kind == statefulSet {
		o.peers = listOf(pods)
	}
	o.writeEvery, o.lookUpTakes, o.noLock = 24*time.Hour, time.Millisecond, true
	o.c.Network().Latency(100*time.Microsecond, time.Millisecond)
	return o
}

func (o *orchestrator) form() {
	o.reconcile()
	o.settle()
}

// measureLeader takes some fleets through the steps side by side, and returns the
// average work for each step.
func measureLeader(t *testing.T, kind workload, fleets, pods int, steps []fleetStep) (work []leaderWork) {
	profile := newProfiler(t)
	synctest.Test(t, func(t *testing.T) {
		var all []*orchestrator
		for i := range uint64(fleets) {
			o := newQuietFleet(t, *first+i, kind, pods)
			defer o.close()
			all = append(all, o)
		}
		inAll := func(play func(*orchestrator)) {
			var playing sync.WaitGroup
			for _, o := range all {
				playing.Go(func() { play(o) })
			}
			playing.Wait()
			if t.Failed() {
				t.FailNow()
			}
		}
		inAll((*orchestrator).form)
		for _, step := range steps {
			if step.prepare != nil {
				inAll(step.prepare)
			}
			profile(fmt.Sprintf("%s-%d.prof", step.name, pods), func() { inAll(step.run) })
			var w leaderWork
			var leaders []string
			for _, o := range all {
				slot := o.leaderPod().slot
				traffic, n := o.meter.of(slot), float64(fleets*step.times*(pods-1))
				w.messages += float64(traffic.messages.Load()) / n
				w.bytes += float64(traffic.bytes.Load()) / n
				leaders = append(leaders, o.label(slot))
			}
			t.Logf("%d pods, led by %v: %s (%d times): %v", pods, leaders, step.name, step.times, w)
			work = append(work, w)
		}
	})
	return work
}

// run plays a step, and leaves only its traffic on the meter.
func (s fleetStep) run(o *orchestrator) {
	for _, p := range o.running() {
		o.meter.of(p.slot).messages.Store(0)
		o.meter.of(p.slot).bytes.Store(0)
	}
	for range s.times {
		s.play(o)
	}
}

// newProfiler returns a function that runs play, and profiles it if -sim.profiles says so.
// The profiler needs real time, so a goroutine outside the bubble starts and stops it.
func newProfiler(t *testing.T) func(file string, play func()) {
	if *profileDir == "" {
		return func(_ string, play func()) { play() }
	}
	calls, errs := make(chan func() error), make(chan error)
	t.Cleanup(func() { close(calls) })
	go func() {
		for call := range calls {
			errs <- call()
		}
	}()
	outside := func(call func() error) {
		calls <- call
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	return func(file string, play func()) {
		var b bytes.Buffer
		outside(func() error { return pprof.StartCPUProfile(&b) })
		play()
		outside(func() error {
			pprof.StopCPUProfile()
			return os.WriteFile(filepath.Join(*profileDir, file), b.Bytes(), 0o644)
		})
	}
}
