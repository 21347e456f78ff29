// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"testing"
)

// A directory that is only partly emptied gets a new storage id, and keeps its notes.
func TestNotesAboutALogBelongToItsStorage(t *testing.T) {
	m := unstarted(t)
	if err := m.loadNotes(); err != nil {
		t.Fatal(err)
	}
	want := []string{"7"}
	for _, x := range []*note{m.notes.met, m.notes.superseded} {
		x.update(func([]string) []string { return want })
	}
	m.store.StorageID = "another"
	restarted := &node{cfg: m.cfg, store: m.store}
	restarted.notes = newNotes(restarted)
	if err := restarted.loadNotes(); err != nil {
		t.Fatal(err)
	}
	if got := restarted.notes.superseded.get(); got != nil {
		t.Errorf("the new storage was left behind by %q, want by none", got)
	}
	if got := restarted.notes.met.get(); !slices.Equal(got, want) {
		t.Errorf("it has met %q, want %q", got, want)
	}
}
