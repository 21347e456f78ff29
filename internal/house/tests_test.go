// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/doc"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestTestsLieBesideTheirCode checks that a test file is named after a source file of its package, with or without a
// suffix. A package with a single source file, such as one that has only tests, leaves no doubt.
func TestTestsLieBesideTheirCode(t *testing.T) {
	general := regexp.MustCompile(`(^|/)(main|export|(example|helpers)(_\w+)?)_test\.go$|^recipes/(all|cookbook)_`)
	sources := map[string][]string{}
	for _, f := range source(t).files {
		if !f.test {
			sources[f.dir] = append(sources[f.dir], strings.TrimSuffix(path.Base(f.name), ".go"))
		}
	}
	for _, f := range source(t).files {
		if !f.test || len(sources[f.dir]) <= 1 || general.MatchString(f.name) {
			continue
		}
		tests := func(name string) bool { return strings.HasPrefix(path.Base(f.name), name+"_") }
		if !slices.ContainsFunc(sources[f.dir], tests) {
			t.Errorf("%s matches no source file: name it NAME_test.go or NAME_suffix_test.go, after NAME.go", f.name)
		}
	}
}

// TestLeaksAreLookedFor checks that every package with tests fails when they leave a goroutine behind. Modules of
// their own choose what they require.
func TestLeaksAreLookedFor(t *testing.T) {
	looked := map[string]bool{}
	for _, f := range source(t).files {
		if f.test && !f.nested {
			looked[f.dir] = looked[f.dir] || strings.Contains(string(f.src), "goleak.VerifyTestMain(")
		}
	}
	for dir, ok := range looked {
		if !ok {
			t.Errorf("%s has tests, and no TestMain that calls goleak.VerifyTestMain", dir)
		}
	}
}

// TestPropertiesAreSeeded checks that property tests draw the same cases in every run: a new one is for who looks for
// faults, with -rapid.seed=0.
func TestPropertiesAreSeeded(t *testing.T) {
	draws, seeded := map[string]bool{}, map[string]bool{}
	for _, f := range source(t).files {
		draws[f.dir] = draws[f.dir] || f.test && strings.Contains(string(f.src), "rapid.Check(")
		seeded[f.dir] = seeded[f.dir] || f.test && strings.Contains(string(f.src), `flag.Set("rapid.seed"`)
	}
	for dir := range draws {
		if draws[dir] && !seeded[dir] && !under(dir, "internal/house") {
			t.Errorf("%s has property tests without a seed", dir)
		}
	}
}

// TestExamples checks that every package for importers shows its use, in examples that are run.
func TestExamples(t *testing.T) {
	shown := map[string]bool{}
	for _, f := range source(t).files {
		if f.nested && !under(f.dir, "integrations") || f.isMain() || isInternal(f.dir) || under(f.dir, "cmd") {
			continue
		}
		shown[f.dir] = shown[f.dir] || f.test && strings.Contains(string(f.src), "// Output:") && len(doc.Examples(f.ast)) > 0
	}
	for dir, ok := range shown {
		if !ok {
			t.Errorf("%s has no example with an output", dir)
		}
	}
}
