// SPDX-License-Identifier: Apache-2.0

package state

import "testing"

// Each leap is named by two stamps. The list stays short, and a snapshot has it.
func TestLeapsCountOnceAndNeverAgeAZnode(t *testing.T) {
	const count, by = 3 * leapsKept, 5000
	w := newWorld()
	w.open()
	first := w.Now
	for range count {
		st := Stamp{Now: w.Now + by, Format: FormatLeaps, Leap: Leap{w.Now, by, by}}
		w.Advance(st)
		w.Advance(st)
	}
	leaps := restored(t, w.State).Leaps
	if got := leaps.VoidBetween(first, w.Now); got != count*by || len(leaps.list) != leapsKept {
		t.Errorf("%d ms in %d leaps, want %d in %d", got, len(leaps.list), count*by, leapsKept)
	}
	for mtime := first; mtime < w.Now; mtime += by {
		if age := w.Now - mtime - leaps.VoidBetween(mtime, w.Now); age > 0 {
			t.Fatalf("a znode of %d has aged by %d, want by nothing", mtime, age)
		}
	}
}
