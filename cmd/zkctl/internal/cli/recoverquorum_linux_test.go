// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testproc"
	"golang.org/x/sys/unix"
)

// openTerminal returns both ends of a new pseudoterminal.
func openTerminal(t *testing.T) (master, terminal *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { master.Close() })
	must(t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	must(t, err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	must(t, err)
	t.Cleanup(func() { terminal.Close() })
	return master, terminal
}

// On a terminal the operator sees the plan first. Only a yes recovers, and then
// for the members that were shown as lost.
func TestRecoverQuorumAsksOnTerminal(t *testing.T) {
	t.Parallel()
	const asked, done = "{Lost:[] MaxTimeoutMs:5000 DryRun:true}", "{Lost:[a b] MaxTimeoutMs:5000 DryRun:false}"
	for _, c := range []struct {
		typed, requests string
		code            int
	}{
		{"y\n", asked + done, exit.OK},
		{"no\n", asked, exit.Usage},
		{"\n", asked, exit.Usage},
		{"\x04", asked, exit.Usage}, // end of input
	} {
		var requests strings.Builder
		console := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var q recoveryRequest
			if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
				t.Error(err)
			}
			fmt.Fprintf(&requests, "%+v", q)
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"source":"c","survivors":["c"],"voters":["c"],"lost":["a","b"],"zxid":"0x2a"}`)
		}))
		master, terminal := openTerminal(t)
		fmt.Fprint(master, c.typed)
		cmd := command(t, "recover-quorum", "--max-timeout", "5s", console.URL)
		cmd.Stdin = terminal
		r := testproc.Run(t, cmd)
		console.Close()
		plan, _, asks := strings.Cut(r.Stderr, "[y/N]")
		if !asks || !strings.Contains(plan, "lost:       a,b") || !strings.Contains(plan, "after zxid 0x2a") {
			t.Errorf("%q: it asked %q, want a plan with a,b lost after zxid 0x2a, and then [y/N]", c.typed, r.Stderr)
		}
		if r.Code != c.code || requests.String() != c.requests || (r.Stdout != "") != (c.code == exit.OK) {
			t.Errorf("%q: %+v after %s, want code %d after %s, and output only on success", c.typed, r, &requests, c.code, c.requests)
		}
	}
}
