// SPDX-License-Identifier: Apache-2.0

package state

import "testing"

func TestReplayAppliesEpochsAndLeavesNoEffects(t *testing.T) {
	s, stamp := New(), Stamp{Now: 1000, Feature: NewestFormat, Term: 3}
	s.Configure([]Server{{"m1", true}, {"m2", true}}) // which changes the config znode
	if _, err := s.Replay(AppendEpoch(nil, &Epoch{Cluster: "c"}), stamp); err != nil {
		t.Fatal(err)
	}
	if s.Cluster != "c" || s.Term != 3 || len(s.Changes) > 0 {
		t.Errorf("ensemble %q, term %d, changes %v", s.Cluster, s.Term, s.Changes)
	}
	if _, err := s.Replay(nil, stamp); err == nil {
		t.Error("an empty command is accepted")
	}
}
