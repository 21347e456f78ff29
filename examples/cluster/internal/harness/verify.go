// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// verify counts all files again, in this process and without zk. It prints a
// summary table, and returns an error if the members' results differ from the
// recount.
func (d *director) verify(ctx context.Context, took time.Duration) error {
	began := time.Now()
	truth, err := d.recount(ctx)
	if err != nil {
		return err
	}
	t := compare(d.files, truth, d.results)
	d.printTable(t, took, time.Since(began))
	if len(t.faults) > 0 {
		return wrongResults(t.faults)
	}
	fmt.Fprintln(d.screen.out, "The recount matches every result.")
	return nil
}

func (d *director) recount(ctx context.Context) (map[string]Counts, error) {
	truth := make(map[string]Counts, len(d.files))
	for i, file := range d.files {
		if i%100 == 0 {
			d.screen.show(fmt.Sprintf("recounting in one process: %d of %d files", i, len(d.files)))
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
		}
		c, err := CountFile(d.dir, file)
		if err != nil {
			return nil, err
		}
		truth[file] = c
	}
	return truth, nil
}

// tally holds the totals of the results, and a list of the faults found in
// them.
type tally struct {
	sum                           Counts
	by                            map[string]int // the number of results from each process
	redelivered, duplicated, lost int
	faults                        []string
}

// compare checks that each file has exactly one result, and that the result
// matches the file's counts in truth.
func compare(files []string, truth map[string]Counts, results []Result) tally {
	t := tally{by: map[string]int{}}
	fault := func(format string, args ...any) { t.faults = append(t.faults, fmt.Sprintf(format, args...)) }
	seen := map[string]bool{}
	for _, r := range results {
		t.sum.Add(r.Counts)
		t.by[r.By]++
		if r.Deliveries > 1 {
			t.redelivered++
		}
		switch want, known := truth[r.File]; {
		case !known:
			fault("%s has a result, but is not a file of the directory", r.File)
		case seen[r.File]:
			t.duplicated++
			fault("%s: a second result", r.File)
		case r.Counts != want:
			fault("%s: the result is %s, the recount is %s", r.File, r.Counts, want)
		}
		seen[r.File] = true
	}
	for _, file := range files {
		if !seen[file] {
			t.lost++
			fault("%s: no result", file)
		}
	}
	return t
}

func (d *director) printTable(t tally, took, recount time.Duration) {
	var b strings.Builder
	row := func(name string, value any) { fmt.Fprintf(&b, "  %-46s%10v\n", name, value) }
	row("files", len(d.files))
	row("results", len(d.results))
	for _, c := range d.children {
		note := ""
		if c == d.victim {
			note = ", which was killed and restarted"
		}
		row("  by "+c.id+note, t.by[c.id])
	}
	row("lines", t.sum.Lines)
	row("words", t.sum.Words)
	row("identifiers", t.sum.Idents)
	if d.kill {
		row("from the kill to the next acknowledged write", d.gap.Round(time.Millisecond))
	}
	row("redeliveries", t.redelivered)
	row("results duplicated", t.duplicated)
	row("results lost", t.lost)
	row("from start to end", took.Round(10*time.Millisecond))
	row("to recount in one process", recount.Round(10*time.Millisecond))
	d.screen.clear()
	fmt.Fprintf(d.screen.out, "\n%s\n", b.String())
}

// wrongResults returns an error that lists the first few faults.
func wrongResults(faults []string) error {
	const maxFaults = 10
	more := ""
	if n := len(faults) - maxFaults; n > 0 {
		more = fmt.Sprintf("\n  and %d more", n)
		faults = faults[:maxFaults]
	}
	return fmt.Errorf("the results are wrong:\n  %s%s", strings.Join(faults, "\n  "), more)
}

// String returns the counts with their labels.
func (c Counts) String() string {
	return fmt.Sprintf("%d files, %d lines, %d words, %d identifiers", c.Files, c.Lines, c.Words, c.Idents)
}
