// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk/internal/testsize"
)

// situation is something that an ensemble gets into.
type situation struct {
	name string
	play func(*company) error
}

// situations have cost acknowledged writes, or service, before.
var situations = []situation{
	{"a copy made while the member ran", func(e *company) error { return e.follower(func(i int) error { return e.rollBack(i, true) }) }},
	{"an answer is lost behind a snapshot", func(e *company) error { return e.loseAnswer(firstEntries, 0, false) }},
	{"an answer is lost behind a snapshot and the leader dies", func(e *company) error { return e.loseAnswer(firstEntries, 0, true) }},
	{"leadership for a member that receives a snapshot", (*company).handOverToLaggard},
	{"the leader is cut off while it sends a snapshot", (*company).loseSender},
	{"a short pause of the leader", func(e *company) error {
		for range 5 {
			l, err := e.leader()
			if err == nil {
				err = e.pause(l, 1500*time.Millisecond, time.Second)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}},
	{"the leader's host vanishes", (*company).loseLeaderHosts},
	{"members are lost while all are busy", (*company).loseBusyMembers},
	{"containers with data", func(e *company) error {
		sleep(e.whole, 20*time.Second)
		return nil
	}},
	{"first start while the others are down", func(e *company) error { return e.arrive(listed, othersDown, true) }},
	{"first start while the others are silent", func(e *company) error { return e.arrive(listed, othersSilent, true) }},
	{"a copy made while the member was down", func(e *company) error { return e.follower(func(i int) error { return e.rollBack(i, false) }) }},
	{"all members on new addresses", func(e *company) error { return e.move(true, true) }},
	{"a slow disk at the leader", func(e *company) error { return e.slowLeader(200 * time.Millisecond) }},
	{"slow disks at the followers", func(e *company) error { return e.slowFollowers(2 * time.Second) }},
	{"a wrong clock at an election", func(e *company) error { return e.wrongClock(year) }},
	{"sessions are closed on a member that stops", (*company).closeWhileStopping},
	{"the leader is removed through itself", (*company).leaveThroughItself},
	{"members that cannot be dialed shut down", (*company).stopListening},
	{"a member is downgraded", (*company).downgrade},
	{"a disk is lost, and turns up again", (*company).loseDisk},
	{"two disks are lost, and a member that lags is with those without memory", (*company).loseMemories},
	{"a disk is lost while another member lags, and then the leader", (*company).succeedBesideLaggard},
	{"two new members found an ensemble with one that is down", (*company).arriveInPairs},
}

// longSituations take many minutes of the members' time, in which little happens. The race detector learns nothing from that.
var longSituations = []situation{
	{"voters are lost one after the other", (*company).loseVoters},
	{"a voter is lost while leaders change", (*company).loseVoterAmidElections},
}

// TestSituations puts an ensemble into each of them. Some known faults show with
// only one of the two seeds, so the long form runs both.
func TestSituations(t *testing.T) {
	t.Parallel()
	seeds, all := []uint64{*first, *first + 3}, slices.Concat(situations, longSituations)
	seeds = seeds[:testsize.Pick(1, 1, 2)]
	if testing.Short() {
		all = situations
	}
	for _, s := range all {
		for _, seed := range seeds {
			t.Run(fmt.Sprintf("%s/seed=%d", s.name, seed), func(t *testing.T) {
				t.Parallel()
				inCompany(t, seed, s.play)
			})
		}
	}
}
