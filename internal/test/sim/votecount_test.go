// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/zk/zk"
)

const (
	fleetVoters = 3 // the default with Discover

	faultLingers = 3 * time.Second // until a pod has caught up and answered a poll again
)

// voteCount is what the voters were when some pods were told to stop.
type voteCount struct {
	voters   []*pod   // including those that stop
	heirs    []*pod   // the pods that stay, and have a vote or can be given one
	stopping []string // the IDs of the pods that stop
	seats    int      // the number of voters, including those that do not run
}

// countVotes is called just before pods get their signals.
func (f *fleet) countVotes(stopping []*pod) (c voteCount) {
	for _, p := range stopping {
		c.stopping = append(c.stopping, f.c.Member(p.slot).ID())
	}
	voters, absent := f.votes()
	c.seats = len(voters) + len(absent)
	for _, p := range f.running() {
		if f.c.Member(p.slot).Health(f.t.Context()).Ready != nil {
			continue
		}
		if slices.Contains(voters, p) {
			c.voters = append(c.voters, p)
		}
		if !slices.Contains(stopping, p) {
			c.heirs = append(c.heirs, p)
		}
	}
	return c
}

// checkVotes checks that the pods that have stopped since began have handed over
// their votes: as many voters run as before, unless too few pods remain for that.
// A pod that a fault has hit may be unable to give or take a vote, so checkVotes
// doesn't rely on it. A voter that has crashed keeps its seat until the autopilot
// replaces it.
func (f *fleet) checkVotes(before voteCount, began time.Time) error {
	hit := f.hitSince(began.Add(-faultLingers))
	healthy := len(without(before.voters, hit...))
	if healthy <= before.seats/2 {
		return nil // no vote can move without a quorum
	}
	want := min(fleetVoters, healthy, len(without(before.heirs, hit...)))
	// The last change may still be on its way to the pods that stay. The wait is
	// too short for the autopilot of a new leader to make up for a lost vote.
	for end := time.Now().Add(time.Second); ; time.Sleep(10 * time.Millisecond) {
		got, absent := f.votes()
		crashed := slices.DeleteFunc(absent, func(id string) bool { return slices.Contains(before.stopping, id) })
		if len(got) >= min(want, fleetVoters-len(crashed)) {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("the running voters are %v, want %d of %v; before, they were %v", got, want, before.heirs, before.voters)
		}
	}
}

// listedVoters returns the running pods that have a vote, according to the pod
// that has applied the most. Unlike voters, it needs no leader.
func (f *fleet) listedVoters() []*pod {
	running, _ := f.votes()
	return running
}

// votes is like listedVoters, and also returns the IDs of the voters that do not run.
func (f *fleet) votes() (running []*pod, absent []string) {
	var newest *zk.Member
	pods := slices.DeleteFunc(f.running(), func(p *pod) bool { return !f.c.Up(p.slot) })
	for _, p := range pods {
		if m := f.c.Member(p.slot); newest == nil || m.Applied() > newest.Applied() {
			newest = m
		}
	}
	if newest == nil {
		return nil, nil
	}
	for _, m := range listMembers(newest) {
		if m.Voter {
			absent = append(absent, m.ID)
		}
	}
	for _, p := range pods {
		if i := slices.Index(absent, f.c.Member(p.slot).ID()); i >= 0 {
			running, absent = append(running, p), slices.Delete(absent, i, i+1)
		}
	}
	return running, absent
}

// listMembers returns the members that m knows, without waiting for their answers.
func listMembers(m *zk.Member) []zk.MemberInfo {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	members, _ := m.Members(ctx)
	return members
}
