// SPDX-License-Identifier: Apache-2.0

package recipes

import "testing"

// Package contend declares the layouts again and supplies their names, so a
// wrong name here means that the two sets of values disagree.
func TestLayoutsAgreeWithContend(t *testing.T) {
	for l, want := range map[Layout]string{
		0: "default", Curator: "curator", Kazoo: "kazoo", Selector: "selector",
		CuratorDelay: "curator delay", Shallow: "kazoo shallow", 200: "unknown",
	} {
		if got := l.String(); got != want {
			t.Errorf("Layout(%d).String() = %q, want %q", l, got, want)
		}
	}
}
