// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testproc"
)

// programBound is how long a suite may run.
const programBound = 4 * time.Minute

// suite runs a program that is one row of the table.
func suite(t *testing.T, e *ensemble, cases int, what, name string, args ...string) {
	t.Helper()
	program(t, e, newRow(t, cases, what), name, args...)
}

// program runs a program as doc.go describes, and records its results in row.
// Each of its cases becomes a subtest.
func program(t *testing.T, e *ensemble, row *row, name string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), programBound)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8")
	cmd.WaitDelay = 5 * time.Second
	p := testproc.Start(t, cmd)
	began := time.Now()
	for {
		line, err := p.ReadLine(t.Context()) // ctx kills a program that hangs
		if err != nil {
			break
		}
		word, rest, _ := strings.Cut(line, " ")
		first, reason, _ := strings.Cut(rest, " ")
		switch word {
		case "client":
			row.client, row.version = first, reason
		case "ok":
			row.passed++
			t.Run(first, func(*testing.T) {})
		case "FAIL":
			row.failed++
			t.Run(first, func(t *testing.T) { t.Error(reason) })
		case "skip":
			row.skipped++
			t.Run(first, func(t *testing.T) { t.Skip("SKIPPED: ", reason) })
		case "ask":
			answer := e.answer(ctx, rest)
			t.Logf("%6.2f s: %s: %s", time.Since(began).Seconds(), rest, answer)
			fmt.Fprintln(p.Stdin, answer)
		default:
			t.Log(line)
		}
	}
	if code := p.Wait(t); code != 0 {
		row.failed++
		t.Errorf("%s: exit code %d, want 0", name, code)
	}
	if row.passed+row.failed == 0 {
		t.Error("no case was run")
	}
	if !t.Failed() && testing.Verbose() { // testproc logs it for a failure
		t.Logf("its standard error:\n%s", p.Stderr())
	}
}

// answer carries out a program's request.
func (e *ensemble) answer(ctx context.Context, request string) string {
	var text string
	var err error
	switch request {
	case "leader":
		var s *server
		if s, err = e.leader(ctx); err == nil {
			text = s.addr
		}
	case "kill leader":
		text, err = e.killLeader(ctx)
	case "restart":
		text, err = "done", e.restart(ctx)
	default:
		err = fmt.Errorf("unknown request %q", request)
	}
	if err != nil {
		return "error " + strings.ReplaceAll(err.Error(), "\n", " ")
	}
	return text
}

// row is one row of the table.
type row struct {
	client, version, what   string
	passed, failed, skipped int
}

var table struct {
	mu   sync.Mutex
	rows []*row
}

// newRow adds a row for a suite of so many cases. Its test fails if another
// number ran, because a suite that stops early has no case that fails.
func newRow(t *testing.T, cases int, what string) *row {
	r := &row{client: "?", version: "?", what: what}
	t.Cleanup(func() {
		selected := strings.Contains(flag.Lookup("test.run").Value.String(), "/") || flag.Lookup("test.skip").Value.String() != ""
		whole := *against == "zk" && !selected && r.skipped == 0 && !t.Skipped() && !t.Failed()
		if whole && r.passed != cases {
			t.Errorf("%s ran %d cases, want %d", r.client, r.passed, cases)
		}
	})
	table.mu.Lock()
	defer table.mu.Unlock()
	table.rows = append(table.rows, r)
	return r
}

// printTable prints the table of docs/zookeeper/compatibility.md, with the number of cases.
func printTable(w io.Writer) {
	table.mu.Lock()
	defer table.mu.Unlock()
	if len(table.rows) == 0 {
		return
	}
	slices.SortFunc(table.rows, func(a, b *row) int {
		return cmp.Or(strings.Compare(strings.ToLower(a.client), strings.ToLower(b.client)), strings.Compare(a.what, b.what))
	})
	fmt.Fprintln(w, "| client | version | what was run | passed | failed | skipped |")
	fmt.Fprintln(w, "|---|---|---|---|---|---|")
	var sum row
	for _, r := range table.rows {
		fmt.Fprintf(w, "| %s | %s | %s | %d | %d | %d |\n", r.client, r.version, r.what, r.passed, r.failed, r.skipped)
		sum.passed, sum.failed, sum.skipped = sum.passed+r.passed, sum.failed+r.failed, sum.skipped+r.skipped
	}
	fmt.Fprintf(w, "\nagainst %s: %d passed, %d failed, %d skipped\n", *against, sum.passed, sum.failed, sum.skipped)
}

// compareTable reports the suites of a full run that the document's table lacks
// and, in CI, those in the table that were not run whole. Versions may differ,
// because they depend on the machine.
func compareTable(document string) error {
	text, err := os.ReadFile(document)
	if err != nil {
		return err
	}
	_, rows, found := strings.Cut(string(text), "| client | version | what was run |\n|---|---|---|\n")
	if !found {
		return fmt.Errorf("%s has no table of clients", document)
	}
	rows, _, _ = strings.Cut(rows, "\n\n")
	shown := map[string]bool{}
	for line := range strings.Lines(rows) {
		cells := strings.Split(strings.TrimSpace(line), " | ")
		if len(cells) != 3 {
			return fmt.Errorf("%s has a malformed row: %s", document, line)
		}
		shown[cells[0]+" | "+cells[2]] = true
	}
	table.mu.Lock()
	defer table.mu.Unlock()
	for _, r := range table.rows {
		if r.skipped > 0 {
			continue
		}
		line := fmt.Sprintf("| %s | %s |", r.client, r.what)
		if !shown[line] {
			return fmt.Errorf("%s does not show %s", document, line)
		}
		delete(shown, line)
	}
	for line := range shown {
		if os.Getenv("CI") != "" {
			return fmt.Errorf("%s shows %s, which no test has run whole", document, line)
		}
	}
	return nil
}
