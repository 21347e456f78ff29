// SPDX-License-Identifier: Apache-2.0

package bootstrap

import (
	"reflect"
	"slices"
	"testing"
)

// proofs is the table of D70. Each row is enough, and nothing else is.
var proofs = [][]string{
	{"Vouched"},
	{"SameList"},
	{"Listed", "Named"},
	{"Listed", "Settled"},
	{"Listed", "Lasted"},
	{"Listed", "Several"},
	{"Listed", "Only"},
	{"Calls", "Lasted"},
}

func hasProof(facts []string) bool {
	return slices.ContainsFunc(proofs, func(row []string) bool {
		return !slices.ContainsFunc(row, func(fact string) bool { return !slices.Contains(facts, fact) })
	})
}

func TestEvidenceProvesOnlyWhatTheTableSays(t *testing.T) {
	fields := reflect.VisibleFields(reflect.TypeFor[Evidence]())
	for set := range 1 << len(fields) {
		var e Evidence
		var facts []string
		for i, field := range fields {
			if set>>i&1 == 1 {
				reflect.ValueOf(&e).Elem().Field(i).SetBool(true)
				facts = append(facts, field.Name)
			}
		}
		now, later := hasProof(facts), hasProof(append(facts, "Lasted"))
		if e.Proves() != now || e.NeedsTime() != (later && !now) {
			t.Errorf("%q proves: %t, and needs time: %t; want %t and %t", facts, e.Proves(), e.NeedsTime(), now, later && !now)
		}
	}
}
