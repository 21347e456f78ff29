// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
)

// situation is something that an ensemble gets into.
type situation struct {
	name string
	play func(*memberRun) error
}

// situations have cost acknowledged writes, or service, before.
var situations = []situation{
	{"a copy made while the member ran", func(e *memberRun) error { return e.follower(func(i int) error { return e.rollBack(i, true) }) }},
	{"a reply is lost after a snapshot", func(e *memberRun) error { return e.loseReply(firstEntries, 0, false) }},
	{"a reply is lost after a snapshot and the leader dies", func(e *memberRun) error { return e.loseReply(firstEntries, 0, true) }},
	{"leadership for a member that receives a snapshot", (*memberRun).handOverToLaggard},
	{"the leader is partitioned while it sends a snapshot", (*memberRun).loseSender},
	{"a short pause of the leader", func(e *memberRun) error {
		for range 5 {
			l, err := e.leader()
			if err == nil {
				err = e.pause(l, 1500*time.Millisecond, time.Second)
			}
			if err == nil { // until it follows again, the next pause would be one of two voters
				_, err = e.writeThrough(l, unlucky)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}},
	{"the leader's host vanishes", (*memberRun).loseLeaderHosts},
	{"members are lost while all are busy", (*memberRun).loseBusyMembers},
	{"sequence counters are advanced", (*memberRun).advanceSequences},
	{"containers with data", func(e *memberRun) error {
		sleep(e.whole, 20*time.Second)
		return nil
	}},
	{"first start while the others are down", func(e *memberRun) error { return e.arrive(listed, othersDown, true) }},
	{"first start while the others are silent", func(e *memberRun) error { return e.arrive(listed, othersSilent, true) }},
	{"a copy made while the member was down", func(e *memberRun) error { return e.follower(func(i int) error { return e.rollBack(i, false) }) }},
	{"all members on new addresses", func(e *memberRun) error { return e.move(true, true) }},
	{"a slow disk at the leader", func(e *memberRun) error { return e.slowLeader(200 * time.Millisecond) }},
	{"slow disks at the followers", func(e *memberRun) error { return e.slowFollowers(2 * time.Second) }},
	{"a wrong clock at an election", func(e *memberRun) error { return e.wrongClock(year) }},
	{"sessions are closed on a member that stops", (*memberRun).closeWhileStopping},
	{"the leader is removed through itself", (*memberRun).leaveThroughItself},
	{"members that cannot be dialed shut down", (*memberRun).stopListening},
	{"a member is downgraded", (*memberRun).downgrade},
	{"a disk is lost, and turns up again", (*memberRun).loseDisk},
	{"two disks are lost, and a member that lags is left with the empty ones", (*memberRun).loseTwoDisks},
	{"a disk is lost while another member lags, and then the leader", (*memberRun).replaceWhileOneLags},
	{"two new members bootstrap an ensemble with one that is down", (*memberRun).arriveInPairs},
}

// longSituations take many idle minutes of virtual time. The race detector
// learns nothing from that.
var longSituations = []situation{
	{"voters are lost one after the other", (*memberRun).loseVoters},
	{"a voter is lost while leaders change", (*memberRun).loseVoterAmidElections},
	{"members are replaced by edits to Peers", (*memberRun).editPeers},
}

// TestEnsembleSurvivesKnownSituations puts an ensemble into each of them. Some
// known faults show with only one of the two seeds, so the long form runs both.
func TestEnsembleSurvivesKnownSituations(t *testing.T) {
	testsize.SkipByDefault(t, "each situation takes minutes of simulated time")
	t.Parallel()
	seeds, all := []uint64{*first, *first + 3}, slices.Concat(situations, longSituations)
	seeds = seeds[:testsize.Pick(1, 2)]
	if !testsize.Long() {
		all = situations
	}
	for _, s := range all {
		for _, seed := range seeds {
			t.Run(fmt.Sprintf("%s/seed=%d", s.name, seed), func(t *testing.T) {
				t.Parallel()
				runMembers(t, seed, s.play)
			})
		}
	}
}
