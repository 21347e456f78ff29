// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"slices"
	"strings"
)

// An instance that has met an ensemble knows that there is data. That stays true
// when the ensemble falls silent, or is no longer discovered: its members may only
// be restarting. So the instance neither bootstraps nor lets others count on it,
// until all members of that ensemble say at once that they have no data.

// waitsSuffix is added to Status.Members by an instance that has met an ensemble.
// Earlier releases take it for another list, and so do not bootstrap either.
const waitsSuffix = " (has met an ensemble)"

// Waiting returns the status of an instance without a log that has met an ensemble.
func Waiting(peers []Peer) Status {
	return Status{Members: List(peers) + waitsSuffix, Peers: List(peers)}
}

// ids returns the ids in Members.
func (s Status) ids() []string {
	if s.Members == "" {
		return nil
	}
	return strings.Split(strings.ReplaceAll(s.Members, observerSuffix, ""), ", ")
}

// Met returns the sorted ids of the members that may have an ensemble's data. before
// is its last result, and answers are those of one round, by id.
func Met(before []string, answers map[string]Status) []string {
	met := slices.Clone(before)
	for id, s := range answers {
		if s.LastIndex > 1 {
			met = append(append(met, id), s.ids()...)
		}
	}
	mayHaveData := func(id string) bool {
		s, answered := answers[id]
		return !answered || s.LastIndex > 1
	}
	if !slices.ContainsFunc(met, mayHaveData) {
		return nil
	}
	slices.Sort(met)
	return slices.Compact(met)
}

// Answers returns what probes have found, for Met. A log that names no ensemble yet
// has no data, and its bootstrap may still be aborted. A handshake that names one
// counts without a response, which a member does not give while it starts.
func Answers(probes []Probe) map[string]Status {
	answers := map[string]Status{}
	for _, p := range probes {
		id := p.Instance.ID
		switch _, twice := answers[id]; {
		case p.Instance.Cluster != "":
			answers[id] = Status{LastIndex: max(p.LastIndex, 2), Members: p.Members}
		case p.Err == nil && !twice:
			answers[id] = Status{}
		}
	}
	return answers
}
