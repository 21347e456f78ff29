// SPDX-License-Identifier: Apache-2.0

package testsize

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestSearch(t *testing.T) {
	defer flag.Set("test.short", fmt.Sprint(testing.Short()))
	t.Setenv("ZK_TEST_SEED", "1000")
	for name, c := range map[string]struct {
		variable string
		short    bool
		asked    int
		want     []uint64
	}{
		"default": {"", false, 0, []uint64{1, 2}},
		"quick":   {"1", true, 0, []uint64{1, 2, 70}},
		"long":    {"1", false, 0, []uint64{1, 2, 70, 1000, 1001, 1002}},
		"asked":   {"1", false, 3, []uint64{1, 2, 3}},
	} {
		t.Setenv("ZK_TEST_LONG", c.variable)
		flag.Set("test.short", fmt.Sprint(c.short))
		searchBudget = time.Hour
		var got []uint64
		tried := Search(t, Seeds{First: 1, Count: 2, Known: []uint64{70, 2}, Asked: c.asked}, func(t *testing.T, seed uint64) {
			if seed >= 1000 && seed <= 1002 {
				t.Parallel() // Search must still wait for each fresh seed
			}
			if seed > 1002 {
				searchBudget = 0
			}
			if got = append(got, seed); seed == 1002 {
				searchBudget = 0
			}
		})
		if !slices.Equal(got, c.want) || tried != len(got) {
			t.Errorf("%s: got %v, counted as %d, want %v", name, got, tried, c.want)
		}
	}
}
