// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"bytes"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Without a terminal the output is plain lines, at a limited rate.
func TestPlainScreenLimitsLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		s := newScreen(&out)
		for range 100 { // 10 s
			s.show("status")
			time.Sleep(100 * time.Millisecond)
		}
		s.say("event")
		if n := strings.Count(out.String(), "s  status\n"); n != 5 || !strings.HasSuffix(out.String(), "10.0s  event\n") || strings.ContainsAny(out.String(), "\r\x1b") {
			t.Errorf("%d status lines, want 5, the event last, and no control characters:\n%q", n, out.String())
		}
	})
}

// On a terminal the last line is rewritten at each change, and is never long
// enough to wrap. Other lines stay.
func TestLiveScreenRewritesLastLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		s := newScreen(&out)
		s.live = true
		for range 3 {
			s.show("status " + strings.Repeat("x", 100))
		}
		s.say("event")
		s.show("status")
		s.clear()
		const clear = "\r\x1b[K"
		seen := ""
		for line := range strings.SplitSeq(strings.ReplaceAll(out.String(), clear, "\n"+clear), "\n") {
			line = strings.TrimPrefix(line, clear)
			if len(line) > columns {
				t.Errorf("%d columns, want at most %d: %q", len(line), columns, line)
			}
			seen += line + "\n"
		}
		if n := strings.Count(out.String(), clear); n != 4 || !regexp.MustCompile(`(?s)^(  0.0s  status x+\n){3}  0.0s  event\n  0.0s  status\n`).MatchString(seen) {
			t.Errorf("%d times rewritten, want 4, and three status lines before the event: %q", n, out.String())
		}
	})
}

func TestFileIsNotATerminal(t *testing.T) {
	f, err := os.Create(t.TempDir() + "/out")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if newScreen(f).live {
		t.Error("a file is mistaken for a terminal")
	}
}
