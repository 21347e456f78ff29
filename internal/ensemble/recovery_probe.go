// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
)

// survivor is what a running member reports about itself before a recovery of
// the quorum. In the field comments, "it" is that member.
type survivor struct {
	id              string // not sent; filled in by the caller
	leader          string
	generation      uint64   // its own generation, or a later one that it knows was formed without it
	index, lastTerm uint64   // the index and the term of its last log entry
	voters          []string // the voters in its configuration; empty if it could not lead and serve
	applied         state.Zxid
	mayVote         bool
	zone            string
	clock           int64 // its wall clock, in milliseconds
	maxTimeout      int64 // its longest session timeout, in milliseconds
}

func appendSurvivor(b []byte, s survivor) []byte {
	b = codec.AppendString(b, s.leader)
	for _, v := range [...]uint64{s.generation, s.index, s.lastTerm} {
		b = codec.AppendUvarint(b, v)
	}
	b = codec.AppendVarint(state.AppendIDs(b, s.voters), int64(s.applied))
	b = codec.AppendString(codec.AppendBool(b, s.mayVote), s.zone)
	return codec.AppendVarint(codec.AppendVarint(b, s.clock), s.maxTimeout)
}

func readSurvivor(r *codec.Reader, id string) (survivor, error) {
	s := survivor{
		id: id, leader: r.String(), generation: r.Uvarint(), index: r.Uvarint(), lastTerm: r.Uvarint(),
		voters: state.ReadIDs(r), applied: state.Zxid(r.Varint()), mayVote: r.Bool(), zone: r.String(),
		clock: r.Varint(), maxTimeout: r.Varint(),
	}
	return s, r.Err()
}

// compareLogs compares the logs of two survivors as raft does in an election:
// by the term of the last entry, and then by its index. The result is positive
// if a has the newer log.
func compareLogs(a, b survivor) int {
	return cmp.Or(cmp.Compare(a.lastTerm, b.lastTerm), cmp.Compare(a.index, b.index))
}

// probeRound is the result of Recoverer.probe: which of the members that this
// member knows have answered, and which have not. Its methods do no I/O and use
// no other state.
type probeRound struct {
	survivors []survivor // the members that have answered, newest log first
	silent    []string   // the IDs of the members that have not answered, sorted
	gone      []string   // silent members that an unfinished recovery has already left out
}

// sort puts the survivors in an order that is the same on every member. The
// newest log comes first. Among equal logs, survivors that may vote come first,
// and the ID breaks any remaining tie.
func (v *probeRound) sort() {
	slices.Sort(v.silent)
	slices.SortFunc(v.survivors, func(a, b survivor) int {
		switch newer := compareLogs(b, a); {
		case newer != 0:
			return newer
		case a.mayVote == b.mayVote:
			return cmp.Compare(a.id, b.id)
		case a.mayVote:
			return -1
		}
		return 1
	})
}

// checkQuorumLost fails with ErrHasQuorum if no recovery is needed, because a
// survivor has a leader or could be elected by the other survivors. Each
// survivor is judged by its own configuration, even though that may be out of
// date.
func (v *probeRound) checkQuorumLost() error {
	for _, s := range v.survivors {
		if s.leader != "" {
			return errLed(s.id, s.leader)
		}
	}
	for _, s := range v.survivors {
		if !slices.Contains(s.voters, s.id) {
			continue
		}
		var votes []string
		for _, o := range v.survivors {
			grants := o.generation == s.generation && o.index > 0 && compareLogs(o, s) <= 0
			if grants && slices.Contains(s.voters, o.id) {
				votes = append(votes, o.id)
			}
		}
		if len(votes) > len(s.voters)/2 {
			return refusal(state.ErrHasQuorum, "of the voters %q, %q answer, and can elect a leader", s.voters, votes)
		}
	}
	return nil
}

func errLed(id, leader string) error {
	return refusal(state.ErrHasQuorum, "%q knows the leader %q", id, leader)
}

// refusal returns an error with the given code and message. Unlike an error
// that wraps the code, its text does not include the code's own text.
func refusal(code state.Code, format string, args ...any) error {
	return &remoteError{code, fmt.Sprintf(format, args...)}
}

// pickVoters chooses the new voters among the survivors, up to the given
// number, and returns their sorted IDs. The survivor with the newest log is
// always chosen, because it has to become the leader. The other voters are
// spread over the zones.
func (v *probeRound) pickVoters(want int) []string {
	voters, inZone := []string{v.survivors[0].id}, map[string]int{v.survivors[0].zone: 1}
	left := slices.DeleteFunc(slices.Clone(v.survivors[1:]), func(s survivor) bool { return !s.mayVote })
	for len(voters) < want && len(left) > 0 {
		next := slices.MinFunc(left, func(a, b survivor) int { return cmp.Compare(inZone[a.zone], inZone[b.zone]) })
		voters = append(voters, next.id)
		inZone[next.zone]++
		left = slices.DeleteFunc(left, func(s survivor) bool { return s.id == next.id })
	}
	slices.Sort(voters)
	return voters
}

// clock returns the median of the survivors' wall clocks. With an even number
// of survivors it takes the later of the two middle values, because the new
// zxids are derived from this time and must be higher than the lost zxids.
func (v *probeRound) clock() int64 {
	var clocks []int64
	for _, s := range v.survivors {
		clocks = append(clocks, s.clock)
	}
	slices.Sort(clocks)
	return clocks[len(clocks)/2]
}

// nextTerm picks a new generation that is later than the generation of every
// survivor, and returns its first term.
//
// If both sides of a partition recover, they must pick different generations,
// or neither side would yield to the other. Each member therefore has its own
// set of generations to pick from. With n members, the member at position i
// among the sorted IDs picks a generation that equals i modulo n. nextTerm also
// skips a random number of generations, which matters only if the two sides
// have different lists of members.
func (v *probeRound) nextTerm(random uint64) uint64 {
	newest := slices.MaxFunc(v.survivors, func(a, b survivor) int { return cmp.Compare(a.generation, b.generation) })
	ids := slices.Concat(v.silent, v.gone)
	for _, s := range v.survivors {
		ids = append(ids, s.id)
	}
	slices.Sort(ids)
	members, rank := uint64(len(ids)), uint64(slices.Index(ids, v.survivors[0].id))
	least := newest.generation + 1 + random%generationSteps
	return firstTermOf(least + (rank+members-least%members)%members)
}
