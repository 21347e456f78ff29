// SPDX-License-Identifier: Apache-2.0

package house

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	specDir    = "docs/internals/spec/"
	designFile = "docs/internals/design.md"

	// family is the shape of what comes before a rule's number: DM-, LOCK-S, 2PC-L, P.
	family = `2?[A-Z]+-[SL]?|[PE]`
)

var (
	// ruleRow is where docs/internals/spec defines a rule: the first cell of a row of a table.
	ruleRow = regexp.MustCompile(`(?m)^\| ([A-Z0-9]+-[A-Z]?\d+|[A-Z]\d{1,2}) \|`)

	// decisionRow is where docs/internals/design.md defines a decision.
	decisionRow = regexp.MustCompile(`(?m)^\| (D\d+) \|`)

	// citation is one rule, or a run of them: DM-12, DM-12 to DM-14, P9–P12.
	citation = regexp.MustCompile(`\b(` + family + `)(\d+)\b(?:(?: to |[-–…])(` + family + `)?(\d+)\b)?`)

	// notRules have the shape of a family, and are none.
	notRules = []string{"UTF-", "SHA-", "CRC-", "CURATOR-", "ZOOKEEPER-", "GH-"}

	decision = regexp.MustCompile(`\bD(\d{1,2})\b`)
)

// cites lists the rules that a text names.
func cites(text string) []string {
	var list []string
	for _, c := range citation.FindAllStringSubmatch(text, -1) {
		prefix, from := c[1], c[2]
		if slices.Contains(notRules, prefix) {
			continue
		}
		if len(prefix) == 1 && len(from) > 2 { // the curve P256, the character U+E000
			continue
		}
		list = append(list, prefix+from)
		first, _ := strconv.Atoi(from)
		last, _ := strconv.Atoi(c[4])
		if c[4] == "" || c[3] != "" && c[3] != prefix || last-first > 200 {
			continue
		}
		for n := first + 1; n <= last; n++ {
			list = append(list, fmt.Sprintf("%s%0*d", prefix, len(from), n))
		}
	}
	return list
}

// linesWithDigits drops the lines that cannot cite anything, on which the regular expressions would spend most of
// their time.
func linesWithDigits(text string) string {
	var kept strings.Builder
	for line := range strings.Lines(text) {
		if strings.ContainsAny(line, "0123456789") {
			kept.WriteString(line)
		}
	}
	return kept.String()
}

// rules returns the rules that docs/internals/spec defines, and the file of each.
func rules(t *testing.T, m *module) map[string]string {
	t.Helper()
	defined := map[string]string{}
	for _, name := range m.texts {
		if path.Dir(name)+"/" != specDir || path.Ext(name) != ".md" {
			continue
		}
		for _, row := range ruleRow.FindAllStringSubmatch(m.read(t, name), -1) {
			if before := defined[row[1]]; before != "" {
				t.Errorf("%s is defined in %s and again in %s", row[1], before, name)
			}
			defined[row[1]] = name
		}
	}
	if len(defined) == 0 {
		t.Fatalf("%s defines no rules", specDir)
	}
	return defined
}

// TestCitationsExist checks that what comments and tests cite can be looked up: rules in docs/internals/spec,
// decisions in docs/internals/design.md.
func TestCitationsExist(t *testing.T) {
	m := source(t)
	defined := rules(t, m)
	decided := map[string]bool{}
	for _, row := range decisionRow.FindAllStringSubmatch(m.read(t, designFile), -1) {
		if decided[row[1]] {
			t.Errorf("%s: %s is there twice", designFile, row[1])
		}
		decided[row[1]] = true
	}
	check := func(name, text string) {
		text = linesWithDigits(text)
		for _, r := range cites(text) {
			if defined[r] == "" {
				t.Errorf("%s cites %s, which %s does not define: if it is no rule, add its prefix to notRules", name, r, specDir)
			}
		}
		for _, d := range decision.FindAllString(text, -1) {
			if !decided[d] {
				t.Errorf("%s cites %s, which %s does not define", name, d, designFile)
			}
		}
	}
	for _, f := range m.files {
		if f.dir == "internal/test/house" {
			continue
		}
		var comments strings.Builder
		for _, g := range f.ast.Comments {
			comments.WriteString(g.Text() + "\n")
		}
		check(f.name, comments.String())
	}
	for _, name := range m.texts {
		if strings.HasPrefix(name, "docs/") && path.Ext(name) == ".md" {
			check(name, m.read(t, name))
		}
	}
}

func TestCitationRangesAreExpanded(t *testing.T) {
	for text, want := range map[string]string{
		"DM-12":                     "DM-12",
		"(DM-12 to DM-14)":          "DM-12 DM-13 DM-14",
		"WT-20…22, P9–P11":          "WT-20 WT-21 WT-22 P9 P10 P11",
		"PEER-01 and HELD-S3, P256": "PEER-01 HELD-S3",
		"LOCK-S1 to LOCK-S3":        "LOCK-S1 LOCK-S2 LOCK-S3",
		"XP4 UTF-8 SHA-256 GH-1290": "",
		"UP-4, NEW-S1 and 2PC-L1":   "UP-4 NEW-S1 2PC-L1",
		"PEER-08 to PEER-11":        "PEER-08 PEER-09 PEER-10 PEER-11",
		"OP-30 to OP-32":            "OP-30 OP-31 OP-32",
	} {
		if got := strings.Join(cites(text), " "); got != want {
			t.Errorf("cites(%q) = %q, want %q", text, got, want)
		}
	}
}
