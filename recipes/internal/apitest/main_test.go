// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"flag"
	"runtime/debug"
	"testing"

	"go.uber.org/goleak"
)

var full = flag.Bool("recipes.full", false, "run the large tests at their full size")

// size is how large a large test is: with -recipes.full, and without.
func size(whole, ci int) int {
	if *full {
		return whole
	}
	return ci
}

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	flag.Set("rapid.seed", "1")
	goleak.VerifyTestMain(m)
}
