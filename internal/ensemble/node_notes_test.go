// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"testing"
)

// Notes outlast a new storage id, which an instance with only a first entry gets at
// each start. Those about a log end with it.
func TestNotesLastAsLongAsTheLog(t *testing.T) {
	m := unstarted(t)
	want := []string{"7"}
	for _, x := range []*note{m.notes.met, m.notes.superseded} {
		x.update(func([]string) []string { return want })
	}
	restart := func() notes {
		n := &node{cfg: m.cfg, store: m.store}
		n.notes = newNotes(n)
		if err := n.loadNotes(); err != nil {
			t.Fatal(err)
		}
		return n.notes
	}
	m.store.StorageID = "another"
	if got := restart().superseded.get(); !slices.Equal(got, want) {
		t.Errorf("with a new storage id it was left behind by %q, want %q", got, want)
	}
	restart().forgetLog()
	if got := restart().superseded.get(); got != nil {
		t.Errorf("without its log it was left behind by %q, want by none", got)
	}
	if got := restart().met.get(); !slices.Equal(got, want) {
		t.Errorf("it has met %q, want %q", got, want)
	}
}
