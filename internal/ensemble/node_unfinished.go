// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// A recovery that has failed leaves its configuration in some logs, and raft would
// elect a leader by it as soon as it can. That may be days later, when the lost
// voters are back and have acknowledged writes. So a survivor campaigns only once it
// has seen the recovery succeed, or while it carries that out for an operator (D55).

const interruptedRecovery = "a recovery of the quorum has not finished here: " +
	"call RecoverQuorum (zkctl recover-quorum) again, or, if the others have a leader, " +
	"start this member again with an empty directory"

var errUnfinished = errors.New(interruptedRecovery)

// attempt is a recovery that this member carries out.
type attempt struct {
	generation uint64
	deadline   time.Time // of the operator's call
}

func formatGeneration(generation uint64) string { return strconv.FormatUint(generation, 10) }

// generationIn returns the generation that a marker begins with, or 0.
func generationIn(values []string) (generation uint64) {
	if len(values) > 0 {
		generation, _ = strconv.ParseUint(values[0], 10, 64)
	}
	return generation
}

// awaitsRecovery reports whether this member has entered a generation, and has not
// seen its first leader commit. The log shows that where there is no marker: after a
// crash just before it was written, or a promise of an earlier release.
func (n *node) awaitsRecovery() bool {
	generation := n.generation()
	if generation == 0 {
		return false
	}
	_, term := n.store.Last()
	return term <= firstTermOf(generation) || generationIn(n.markers.unfinished.get()) == generation
}

func (n *node) mayCampaign() bool {
	a := n.attempt.Load()
	recovers := a != nil && a.generation == n.generation() && time.Now().Before(a.deadline)
	return recovers || !n.awaitsRecovery() && !n.copiesFounder()
}

// noteRecoveryBegun reports whether it has stored that a generation is unfinished.
func (n *node) noteRecoveryBegun(generation uint64) bool {
	members := n.formerMembers()
	for _, s := range n.servers() {
		members = append(members, string(s.ID))
	}
	return n.markers.unfinished.update(func([]string) []string {
		return append([]string{formatGeneration(generation)}, union(members)...)
	})
}

// noteLeader is called with the term of each committed epoch. An elected leader
// shows that the recovery has succeeded, so it clears the marker unfinished.
func (n *node) noteLeader(term uint64) {
	n.markers.unfinished.update(func(values []string) []string {
		if isElected(term) && generationOf(term) >= generationIn(values) {
			return nil
		}
		return values
	})
}

// formerMembers returns the members that only an unfinished recovery has left out.
func (n *node) formerMembers() []string {
	values := n.markers.unfinished.get()
	if len(values) == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(values[1:]), n.isServer)
}

// guardedVotes keeps raft from voting for this member while it may not campaign. A
// lone voter asks no other member, so the transport cannot stop its election.
type guardedVotes struct {
	raft.StableStore
	node *node
}

func (v guardedVotes) Set(key, value []byte) error {
	if string(key) == "LastVoteCand" && string(value) == v.node.cfg.ID && !v.node.mayCampaign() {
		return errUnfinished
	}
	return v.StableStore.Set(key, value)
}
