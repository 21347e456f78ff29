// SPDX-License-Identifier: Apache-2.0

package testsize

import (
	"flag"
	"fmt"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// row is a test that only records whether it was skipped.
type row struct {
	testing.TB
	skipped bool
}

func (r *row) Skip(...any) { r.skipped = true }

func TestSizes(t *testing.T) {
	type outcome struct {
		size, scale            string
		longOnly, notByDefault bool // whether such a test runs
		rows                   int  // of 100
	}
	defer flag.Set("test.short", fmt.Sprint(testing.Short()))
	for _, c := range []struct {
		variable string
		short    bool
		want     outcome
	}{
		{"", false, outcome{"quick", "default", false, false, 25}},
		{"0", false, outcome{"quick", "default", false, false, 25}},
		{"", true, outcome{"quick", "default", false, false, 25}},
		{"1", true, outcome{"quick", "quick", false, true, 25}},
		{"1", false, outcome{"long", "long", true, true, 100}},
	} {
		t.Setenv("ZK_TEST_LONG", c.variable)
		flag.Set("test.short", fmt.Sprint(c.short))
		longOnly, notByDefault := &row{TB: t}, &row{TB: t}
		LongOnly(longOnly, "")
		SkipByDefault(notByDefault, "")
		got := outcome{Pick("quick", "long"), Scale("default", "quick", "long"), !longOnly.skipped, !notByDefault.skipped, 0}
		for i := range 100 {
			r := &row{TB: t}
			LongUnless(r, i < 25)
			if !r.skipped {
				got.rows++
			}
		}
		if got != c.want {
			t.Errorf("ZK_TEST_LONG=%q, -short=%v: got %+v, want %+v", c.variable, c.short, got, c.want)
		}
	}
}
