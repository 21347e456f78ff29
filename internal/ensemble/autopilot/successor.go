// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

const (
	// BusyDelay is how long a runnable goroutine waits on a busy host.
	BusyDelay = 50 * time.Millisecond

	slowFactor = 3                    // by which a successor has to be faster
	slowMargin = 5 * time.Millisecond // by which its disk has to be faster too

	// farFactor is by how much a successor has to be closer to a quorum, so that jitter
	// cannot be the reason.
	farFactor = 50

	// illWrite is the time for a write from which a voter does not score as a healthy leader.
	illWrite = time.Second

	// maxSearched is up to how many voters a survey tries all majorities.
	maxSearched = 9
)

// Candidate is what a survey has found out about one voter.
type Candidate struct {
	ID    string
	Trips Trips
	Write time.Duration // of its disk; 0 if unknown
	Delay time.Duration // for which its goroutines wait for a processor
	Has   uint64        // the last index of the leader's log that it has
	Quick int           // how many of the leader's last polls it has answered quickly
	Fit   bool          // it works, has caught up, and is not stopping

	Unsteady []string // voters to which its streams keep breaking
}

// FasterDisk reports whether c's disk is much faster than the leader's, or may be.
func (c Candidate) FasterDisk(leader Candidate) bool {
	return leader.Write > max(slowFactor*c.Write, c.Write+slowMargin)
}

// LessBusy reports whether c's host is much less busy than the leader's.
func (c Candidate) LessBusy(leader Candidate) bool {
	return c.Delay < BusyDelay && slowFactor*c.Delay < leader.Delay
}

func (c Candidate) serves(id string) bool { return id == c.ID || c.Trips.Reaches(id) }

// Survey has the facts from which a leader chooses its successor.
type Survey struct {
	Voters  []string
	Leader  Candidate
	Others  []Candidate // the voters that have answered
	Lost    []string    // members that the leader has missed for long
	Stalled []string    // members whose disks hang, so that no leader is of use to them
	Tardy   []string    // voters whose disks have not taken a write in time
	Starved []string    // voters whose narrow links to the leader hold up its entries, or their writes
	Width   int         // how many large probes a link had to carry to count; 0 unless a link may be narrow
	Resting bool        // leadership has moved lately, so only a healthy voter is worth another move

	// Expiring is set if the leader is new, and a short session is about to expire. A move
	// would give it a full timeout once more.
	Expiring bool
}

// DropUnsteadyLinks counts the links whose streams keep breaking as cut. It leaves them
// if no majority is healthy without them, because a leader then has to use them anyway.
func (s *Survey) DropUnsteadyLinks() {
	steady := func(c Candidate) Candidate {
		c.Trips = maps.Clone(c.Trips)
		maps.DeleteFunc(c.Trips, func(id string, _ time.Duration) bool { return slices.Contains(c.Unsteady, id) })
		return c
	}
	strict := *s
	strict.Leader, strict.Others = steady(s.Leader), nil
	for _, c := range s.Others {
		if slices.Contains(s.Leader.Unsteady, c.ID) { // a voter does not test its link to the leader
			c.Unsteady = append(slices.Clip(c.Unsteady), s.Leader.ID)
		}
		strict.Others = append(strict.Others, steady(c))
	}
	if len(strict.healthyVoters()) > 0 {
		*s = strict
	}
}

// Successor returns the best voter that would end a trouble, or "". Unless the
// leader's disk is stalled, it has a better score, or the same and a lower cost. So
// leadership cannot go round while the faults stand still.
func (s *Survey) Successor(t Trouble) (id string) {
	healthy := s.healthyVoters()
	var best Candidate
	for _, c := range s.Others {
		if !c.Fit || !s.canWin(c, !t.OfDisk() && t != NarrowLinks) || !s.ends(t, c, healthy) {
			continue
		}
		if best.ID == "" || cmp.Or(s.compare(c, best, healthy), s.breakTie(t, c, best)) > 0 {
			best = c
		}
	}
	return best.ID
}

// breakTie compares two successors that have the same score.
func (s *Survey) breakTie(t Trouble, a, b Candidate) int {
	switch t {
	case StalledDisk, NarrowLinks: // they may get no more entries, and a voter with more refuses the other
		return cmp.Or(cmp.Compare(a.Has, b.Has), cmp.Compare(s.cost(b), s.cost(a)))
	case CutVoter, CutObserver:
		// One that keeps pausing may happen to run during a survey. A late poll counts
		// for little, or one hiccup would let a slow disk win.
		return cmp.Compare(s.cost(b)-s.cost(a), time.Duration(b.Quick-a.Quick)*slowMargin)
	}
	return cmp.Compare(s.cost(b), s.cost(a))
}

// Replaceable reports whether the others could elect a voter that ends a trouble without
// the leader's vote, even if none is fit for a transfer.
func (s *Survey) Replaceable(t Trouble) bool {
	healthy := s.healthyVoters()
	return slices.ContainsFunc(s.Others, func(c Candidate) bool { return s.canWin(c, false) && s.ends(t, c, healthy) })
}

// OutOfTouch reports whether a transfer would take longer than an election, and may fail:
// no quorum hears the leader in time, or entries would have to cross its bad links.
func (s *Survey) OutOfTouch(t Trouble) bool {
	_, heard := s.Leader.Trips.ToQuorum(s.Voters)
	lacksEntries := slices.ContainsFunc(s.Others, func(c Candidate) bool { return c.Has < s.Leader.Has })
	switch t {
	case CutVoter: // entries still get through between two breaks, and a successor that lacks some would lose
		return !heard && len(s.Leader.Unsteady) == 0
	case NarrowLinks:
		return !heard && lacksEntries
	case FarLinks:
		return !heard || lacksEntries
	}
	return false
}

// Grave reports whether a trouble is worth an election, if no transfer ends it.
func (s *Survey) Grave(t Trouble) bool {
	_, heard := s.Leader.Trips.ToQuorum(s.Voters)
	return t == StalledDisk || t == NarrowLinks || t == FarLinks || t == CutVoter && !heard
}

// ends reports whether c would end a trouble.
func (s *Survey) ends(t Trouble, c Candidate, healthy map[string]bool) bool {
	more := s.compare(c, s.Leader, healthy)
	better := more >= 0 && s.cost(c) < s.cost(s.Leader)
	switch t {
	case StalledDisk:
		return true
	case NarrowLinks: // in this survey, only links that have carried large probes count
		// A far voter gets few of those from anyone, so it has to be close to c.
		helps := func(id string) bool { return c.serves(id) && c.Trips[id] < SlowTrip }
		return more > 0 && slices.ContainsFunc(s.Starved, helps) && c.Write < SlowTrip
	case SlowDisk:
		return better && c.FasterDisk(s.Leader)
	case BusyHost:
		return better && c.LessBusy(s.Leader)
	case FarLinks:
		return better && s.toQuorum(s.Leader) >= farQuorum && farFactor*s.toQuorum(c) < s.toQuorum(s.Leader)
	case SlowLinks:
		return better && s.Leader.Trips.FarFromQuorum(s.Voters) && slowFactor*s.toQuorum(c) < s.toQuorum(s.Leader)
	}
	return more > 0 && slices.ContainsFunc(s.Lost, func(id string) bool {
		// A member behind a full link is lost to each leader in turn, while another
		// voter happens to reach it slowly.
		waits := s.Resting || s.Expiring && c.Trips[id] >= SlowTrip
		// If all links are slow, no voter is healthy, and then any lost member counts.
		worth := !waits || healthy[id] || len(healthy) == 0
		return worth && slices.Contains(s.Voters, id) == (t == CutVoter) && c.serves(id) && !s.Leader.serves(id)
	})
}

// canWin reports whether c reaches a quorum whose disks take a vote. If every quorum
// needs the disk or the links that are the trouble, a transfer would only add an election.
func (s *Survey) canWin(c Candidate, withLeader bool) bool {
	votes := slices.DeleteFunc(slices.Clone(s.Voters), func(id string) bool {
		unable := slices.Contains(s.Stalled, id) || slices.Contains(s.Tardy, id)
		return unable || !c.serves(id) || id == s.Leader.ID && !withLeader
	})
	return len(votes) > len(s.Voters)/2 && slices.Contains(votes, c.ID)
}

// compare compares the scores of two voters.
func (s *Survey) compare(a, b Candidate, healthy map[string]bool) int {
	return slices.Compare(s.score(a, healthy), s.score(b, healthy))
}

// score has the healthy voters that c would serve as the leader, 1 if it is healthy itself,
// and then the other voters and the observers that it would serve. Scores compare in that
// order. So a far or slow leader does not stay for a member that only it reaches.
func (s *Survey) score(c Candidate, healthy map[string]bool) []int {
	score := make([]int, 4)
	if healthy[c.ID] && c.Write < illWrite {
		score[1] = 1
	}
	for _, id := range slices.AppendSeq([]string{c.ID}, maps.Keys(c.Trips)) {
		switch {
		case slices.Contains(s.Stalled, id):
		case healthy[id]:
			score[0]++
		case slices.Contains(s.Voters, id):
			score[2]++
		default:
			score[3]++
		}
	}
	return score
}

// cost is how long a write would take under c.
func (s *Survey) cost(c Candidate) time.Duration { return s.toQuorum(c) + c.Write + c.Delay }

func (s *Survey) toQuorum(c Candidate) time.Duration {
	if trip, ok := c.Trips.ToQuorum(s.Voters); ok {
		return trip
	}
	return time.Hour
}

// healthyVoters returns those that belong to a majority with good links between all
// its members. Counting voters is not enough: a leader that reaches an ill one in
// place of a healthy one would stay.
func (s *Survey) healthyVoters() map[string]bool {
	healthy := map[string]bool{}
	if len(s.Voters) > maxSearched {
		return healthy
	}
	for set := range uint(1) << len(s.Voters) {
		var ids []string
		for i, id := range s.Voters {
			if set>>i&1 == 1 && !slices.Contains(s.Stalled, id) {
				ids = append(ids, id)
			}
		}
		if len(ids) > len(s.Voters)/2 && s.connected(ids) {
			for _, id := range ids {
				healthy[id] = true
			}
		}
	}
	return healthy
}

// connected reports whether none of some voters has a bad link to another. A link
// between two that have not answered counts as good.
func (s *Survey) connected(ids []string) bool {
	for _, c := range append([]Candidate{s.Leader}, s.Others...) {
		bad := func(id string) bool { return !c.serves(id) || c.Trips[id] >= SlowTrip }
		if slices.Contains(ids, c.ID) && slices.ContainsFunc(ids, bad) {
			return false
		}
	}
	return true
}
