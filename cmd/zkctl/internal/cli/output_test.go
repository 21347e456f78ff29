// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"text/tabwriter"
	"time"
)

func TestLongStepsReportProgressWithoutATerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		p := &printer{err: &log}
		for _, seconds := range []int{3, 3, 12} {
			for i := range seconds {
				p.Progress(fmt.Sprint(i, " of ", seconds))
				time.Sleep(time.Second)
			}
			p.Progress("")
		}
		if got := log.String(); got != "zkctl: 5 of 12\nzkctl: 10 of 12\n" {
			t.Errorf("it printed %q, want 5 and then 10 of 12", got)
		}
	})
}

func TestStepsWithoutACountReportTheirTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		p := &printer{err: &log}
		p.during("short", func() { time.Sleep(4 * time.Second) })
		p.during("long", func() { time.Sleep(12 * time.Second) })
		if got := log.String(); got != "zkctl: long: 5s so far\nzkctl: long: 10s so far\n" {
			t.Errorf("it printed %q, want a line at 5s and one at 10s", got)
		}
	})
}

// recordedWrites has one element for each call of Write.
type recordedWrites []string

func (w *recordedWrites) Write(p []byte) (int, error) {
	*w = append(*w, string(p))
	return len(p), nil
}

// Each write to the standard output costs a goroutine and a system call.
func TestLongTableTakesFewWrites(t *testing.T) {
	var writes recordedWrites
	err := (&printer{out: &writes}).table("A\tB", func(w *tabwriter.Writer) {
		fmt.Fprint(w, strings.Repeat("a\tb\n", 1000))
	})
	if got := strings.Join(writes, ""); err != nil || got != strings.Repeat("a  b\n", 1000) || len(writes) > 2 {
		t.Errorf("got %d bytes in %d writes, %v; want 5000 bytes in at most 2", len(got), len(writes), err)
	}
}
