// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"errors"
	"testing"
	"time"
)

// TestDecideByProbes checks whom instance c endorses next. Of the tickets, a's
// is the oldest and c's the newest.
func TestDecideByProbes(t *testing.T) {
	claim := func(id string) Endorsement {
		return Endorsement{Ticket: Ticket(time.Unix(int64(id[0]), 0), "disk-"+id, true), Addr: id, MayVote: true}
	}
	endorses := func(id, whom string) Probe {
		return Probe{Addr: id, Instance: Instance{ID: id, Storage: "disk-" + id, Addr: id}, Endorses: claim(whom)}
	}
	silent := Probe{Addr: "a", Err: errors.New("timeout")}
	for _, tc := range []struct {
		name, own string
		probes    []Probe
		timedOut  bool
		want      Step
		oldest    string
	}{
		{"the oldest of two claims", "c", []Probe{endorses("b", "b"), endorses("a", "a")}, false, EndorseOldest, "a"},
		{"in either order", "c", []Probe{endorses("a", "a"), endorses("b", "b")}, false, EndorseOldest, "a"},
		{"not one that has stepped back", "c", []Probe{endorses("b", "b"), endorses("a", "b")}, false, EndorseOldest, "b"},
		{"all endorse this one", "c", []Probe{endorses("a", "c"), endorses("b", "c")}, false, Bootstrap, ""},
		{"the endorsed one stands", "a", []Probe{endorses("a", "a"), endorses("b", "a")}, true, Wait, "a"},
		{"it steps back", "b", []Probe{endorses("b", "a")}, false, EndorseSelf, ""},
		{"it is silent", "a", []Probe{silent, endorses("b", "a")}, false, Wait, ""},
		{"for too long", "a", []Probe{silent, endorses("b", "a")}, true, EndorseSelf, ""},
	} {
		v := Observe(claim(tc.own), tc.probes)
		if got := v.Decide(claim(tc.own), tc.own == "c", tc.timedOut, 3); got != tc.want || v.Oldest.Addr != tc.oldest {
			t.Errorf("%s: step %d and oldest %q, want %d and %q", tc.name, got, v.Oldest.Addr, tc.want, tc.oldest)
		}
	}
}
