// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/doc"
	"strings"
	"testing"
)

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
		if draws[dir] && !seeded[dir] && !under(dir, "internal/test/house") {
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
