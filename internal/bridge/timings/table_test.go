// SPDX-License-Identifier: Apache-2.0

package timings

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestOldestRunIsTheFirstThatHasNotEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		var runs []*Run
		for range 3 {
			runs = append(runs, table.Begin(Job, "/q", "/q", ""))
			time.Sleep(time.Second)
		}
		for _, step := range []struct {
			end  int
			want time.Duration
		}{{1, 3 * time.Second}, {0, time.Second}, {2, 0}} {
			runs[step.end].End(OK)
			if got := table.Read()[0].Oldest; got != step.want {
				t.Errorf("after run %d the oldest has %v, want %v", step.end, got, step.want)
			}
		}
	})
}

func TestIdleQueuesTakeNoLabelsFromBusyOnes(t *testing.T) {
	table := newTable()
	for i := range 10 * maxPaths {
		defer table.Use(Job, fmt.Sprint("/idle", i), "a", "b", "c")()
	}
	for i := range maxPaths + 5 {
		table.Begin(Job, fmt.Sprint("/busy", i), "/q", "a").End(OK)
	}
	all := table.Read()
	if len(all) != maxPaths+1 {
		t.Errorf("got %d paths, want %d and other", len(all), maxPaths)
	}
	for _, r := range all {
		want := int64(1)
		if r.Path == other {
			want = 5
		}
		if k := r.ByKind[0]; k.Kind != "a" || k.Runs[OK] != want {
			t.Errorf("%s has %d runs of kind %q, want %d of a", r.Path, k.Runs[OK], k.Kind, want)
		}
	}
}

func TestKindsAreBounded(t *testing.T) {
	table := newTable()
	for i := range 10 * maxKinds {
		table.Begin(Job, "/q", "/q", fmt.Sprint(i, "\xff")).End(Failed)
		table.Begin(Job, "/q", "/q", fmt.Sprint(i, "\xfe")).End(Failed) // has the same label
	}
	kinds := table.Read()[0].ByKind
	if last := kinds[len(kinds)-1]; len(kinds) != maxKinds+1 || last.Kind != other || last.Runs[Failed] != 18*maxKinds {
		t.Errorf("got %d kinds, and %v runs of %q; want %d, and the rest as other", len(kinds), last.Runs, last.Kind, maxKinds+1)
	}
}

func TestPathIsKnownWhileItIsUsed(t *testing.T) {
	table := newTable()
	for _, done := range []func(){table.Use(Job, "/dead"), table.Use(Job, "/dead")} {
		if got := table.Paths(Job); !slices.Equal(got, []string{"/dead"}) {
			t.Errorf("got %q, want /dead", got)
		}
		done()
	}
	if got := table.Paths(Job); got != nil {
		t.Errorf("got %q, want none", got)
	}
}
