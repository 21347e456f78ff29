// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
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
