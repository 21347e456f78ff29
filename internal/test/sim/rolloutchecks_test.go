// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
)

const (
	// promptStop bounds a stop that doesn't include the leader. Each pod may wait a
	// second or two for a member that is gone, but those waits must not add up.
	promptStop = 4500 * time.Millisecond

	// promptWrite bounds a write during a stop. A handover takes a few round trips,
	// whereas the election after a failed handover takes more than a second.
	promptWrite = time.Second

	// maxStalls is how often in one seed a write may take longer than promptWrite
	// while the leader stops together with other voters. Their handovers race with
	// each other, and fewer than one in a hundred such stops ends in an election.
	maxStalls = 2
)

// stop terminates pods together, and checks that the others were not disturbed.
func (o *calmOrchestrator) stop(pods ...*pod) {
	o.t.Helper()
	leads := slices.ContainsFunc(pods, func(p *pod) bool { return o.c.Member(p.slot).Role() == zk.RoleLeader })
	races := leads && len(without(o.listedVoters(), pods...)) < fleetVoters-1
	o.checkSessions()
	began, longestWrite := time.Now(), o.timeWrites(without(o.running(), pods...))
	defer longestWrite()
	o.terminate(pods...)
	took, waited := time.Since(began), longestWrite()
	if o.quorumAtRisk {
		o.t.Fatalf("a Shutdown of %v has failed", pods)
	}
	if !leads && took > promptStop {
		o.t.Fatalf("the Shutdown of %v took %v, want at most %v", pods, took, promptStop)
	}
	if waited > promptWrite {
		o.t.Logf("a write waited for %v during the Shutdown of %v", waited, pods)
		if o.stalls++; !races || o.stalls > maxStalls {
			o.t.Fatalf("%d stops have held up a write for more than %v", o.stalls, promptWrite)
		}
	}
}

// timeWrites keeps writing through one of the pods, if there are any. The function
// that it returns stops that, and reports how long the slowest write took.
func (o *calmOrchestrator) timeWrites(pods []*pod) func() time.Duration {
	ctx, cancel := context.WithCancel(o.t.Context())
	var longest time.Duration
	var writer sync.WaitGroup
	if len(pods) > 0 {
		s := o.sessions[o.c.Member(pods[0].slot)]
		writer.Go(func() {
			for sleep(ctx, 50*time.Millisecond) {
				began := time.Now()
				s.Set(ctx, "/", nil, -1)
				longest = max(longest, time.Since(began))
			}
		})
	}
	return func() time.Duration { cancel(); writer.Wait(); return longest }
}

// checkSessions checks that no running pod has lost its session, and so its
// locks, since the first time that it was checked.
func (o *calmOrchestrator) checkSessions() {
	o.t.Helper()
	for _, p := range o.running() {
		m := o.c.Member(p.slot)
		s, err := m.Session(o.t.Context())
		if err != nil {
			o.t.Fatalf("%v has no session: %v", p, err)
		}
		if was := o.sessions[m]; was != nil && was.ID() != s.ID() {
			o.t.Fatalf("%v has lost its session, although only other pods have stopped: %v", p, was.Err())
		}
		o.sessions[m] = s
	}
}

// checkAddresses checks that every pod has the current address of every other.
// Otherwise it could not reach that pod after becoming the leader. Members lists
// an address at which the two have met in preference to the recorded one, so
// such an address says nothing about the record.
func (o *calmOrchestrator) checkAddresses() {
	o.t.Helper()
	for end := time.Now().Add(2 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		err := o.findOldAddress()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			o.t.Fatal(err)
		}
	}
}

func (o *calmOrchestrator) findOldAddress() error {
	addrs := map[string]string{}
	for _, p := range o.running() {
		addrs[o.c.Member(p.slot).ID()] = o.network.addrOf(p.slot)
	}
	for _, p := range o.running() {
		for _, m := range listMembers(o.c.Member(p.slot)) {
			if want, runs := addrs[m.ID]; runs && m.Addr != want && !o.network.haveMet(o.network.addrOf(p.slot), m.Addr) {
				return fmt.Errorf("%v has the address %q for %s, want %q", p, m.Addr, m.ID, want)
			}
		}
	}
	return nil
}
