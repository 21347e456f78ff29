// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"
)

// screen prints the progress of the run. On a terminal it keeps rewriting a
// status line below the other output. Otherwise it prints a new status line
// every statusInterval.
type screen struct {
	out   io.Writer
	live  bool
	began time.Time
	shown time.Time
	dirty bool // the cursor is at the end of a line that will be rewritten
}

const (
	statusInterval = 2 * time.Second // time between status lines if the output is not a terminal
	columns        = 79
)

func newScreen(out io.Writer) *screen {
	s := &screen{out: out, began: time.Now()}
	if f, ok := out.(*os.File); ok {
		info, err := f.Stat()
		s.live = err == nil && info.Mode()&os.ModeCharDevice != 0
	}
	return s
}

// say prints a permanent line, which the status line does not overwrite.
func (s *screen) say(format string, args ...any) {
	s.clear()
	fmt.Fprintf(s.out, "%5.1fs  %s\n", time.Since(s.began).Seconds(), fmt.Sprintf(format, args...))
}

// show displays the current status line.
func (s *screen) show(status string) {
	switch {
	case s.live:
		s.clear()
		line := fmt.Sprintf("%5.1fs  %s", time.Since(s.began).Seconds(), status)
		fmt.Fprint(s.out, line[:min(len(line), columns)]) // a line that wraps cannot be rewritten
		s.dirty = true
	case time.Since(s.shown) >= statusInterval:
		s.shown = time.Now()
		s.say("%s", status)
	}
}

func (s *screen) clear() {
	if s.dirty {
		fmt.Fprint(s.out, "\r\x1b[K")
		s.dirty = false
	}
}

// status returns the status line, which shows the overall progress and each
// process's count.
func (d *director) status() string {
	var b strings.Builder
	if d.stored == 0 {
		return "waiting for the first result"
	}
	fmt.Fprintf(&b, "%3d%%  %d/%d", d.percent(), d.stored, len(d.files))
	for _, c := range d.children {
		mark := ""
		switch {
		case !c.running:
			mark = " down"
		case c.id == d.leader:
			mark = " leads"
		}
		fmt.Fprintf(&b, "  %s %d%s", c.id, c.before+c.counted, mark)
	}
	return b.String()
}
