// SPDX-License-Identifier: Apache-2.0

package testsize

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// searchBudget is how long each search goes on starting fresh seeds.
var searchBudget = 10 * time.Second

// Seeds says which seeds a randomized test tries. See [Search].
type Seeds struct {
	// Every run tries Count consecutive seeds, beginning with First.
	First uint64
	Count int

	// Known lists the seeds that have failed before, or that reach a rare case.
	// Only a default run leaves them out.
	Known []uint64

	// Asked is the value of the test's flag for larger searches. If it is not 0,
	// it replaces Count, and no other seeds are tried.
	Asked int

	// Parallel lets the seeds run in parallel, except for the fresh ones.
	Parallel bool
}

// Search calls try in a subtest named seed=N for each seed, and returns the
// number of seeds.
//
// With the long sizes, it then tries fresh seeds for 10 s, so that each nightly
// run covers new ground. They are consecutive, and begin at a random number, or
// at the value of the environment variable ZK_TEST_SEED.
func Search(t *testing.T, seeds Seeds, try func(t *testing.T, seed uint64)) (tried int) {
	t.Helper()
	var fixed []uint64
	for i := range cmp.Or(seeds.Asked, seeds.Count) {
		fixed = append(fixed, seeds.First+uint64(i))
	}
	if seeds.Asked == 0 && !Default() {
		fixed = slices.Compact(slices.Sorted(slices.Values(append(fixed, seeds.Known...))))
	}
	for _, seed := range fixed {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if seeds.Parallel {
				t.Parallel()
			}
			try(t, seed)
		})
	}
	if seeds.Asked != 0 || !Long() {
		return len(fixed)
	}
	return len(fixed) + searchFresh(t, try)
}

func searchFresh(t *testing.T, try func(t *testing.T, seed uint64)) (tried int) {
	t.Helper()
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("ZK_TEST_SEED"), fmt.Sprint(rand.Uint32())), 10, 64)
	if err != nil {
		t.Fatal("ZK_TEST_SEED: ", err)
	}
	for seed, began := first, time.Now(); time.Since(began) < searchBudget; seed++ {
		selected := false // the command's pattern may select another seed
		passed := t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			selected = true
			t.Cleanup(func() {
				if t.Failed() {
					t.Log("to repeat this seed:", repeatCommand(t, seed))
				}
			})
			// With a subtest of its own, the seed has ended when the outer t.Run
			// returns, even if try calls t.Parallel.
			t.Run("fresh", func(t *testing.T) { try(t, seed) })
		})
		if selected {
			tried++
		}
		if !selected || !passed {
			break
		}
	}
	t.Logf("tried %d fresh seeds, beginning with %d", tried, first)
	return tried
}

// repeatCommand returns the command that runs only the fresh seed of t. It names
// the package's directory, because elsewhere the pattern would match no test, and
// go test would pass.
func repeatCommand(t *testing.T, seed uint64) string {
	dir, _ := os.Getwd()
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	command := fmt.Sprintf("ZK_TEST_LONG=1 ZK_TEST_SEED=%d go -C '%s' test -run '%s'", seed, dir, pattern)
	flag.Visit(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") { // such as -recipes.clients
			command += fmt.Sprintf(" '-%s=%s'", f.Name, f.Value)
		}
	})
	return command
}
