// SPDX-License-Identifier: Apache-2.0

package testsize

import (
	"hash/fnv"
	"os"
	"strings"
	"testing"
)

// Long reports whether ZK_TEST_LONG is set to anything but "" or "0".
//
// Call it from a test, not from an initializer: go test repeats a cached test
// only if a variable has changed that was read while the tests ran.
func Long() bool {
	v := os.Getenv("ZK_TEST_LONG")
	return v != "" && v != "0"
}

// Pick returns the value for the size of this run. -short wins over [Long].
func Pick[T any](short, usual, long T) T {
	switch {
	case testing.Short():
		return short
	case Long():
		return long
	}
	return usual
}

// LongOnly skips a test unless this run has the long form. why says what makes
// the test slow.
func LongOnly(t testing.TB, why string) {
	t.Helper()
	if !Pick(false, false, true) {
		t.Skip("only with ZK_TEST_LONG=1: ", why)
	}
}

// SampleRows skips three in four rows of a table with -short. That is for the
// race detector, which sees the same code in each row.
func SampleRows(t testing.TB) {
	t.Helper()
	h := fnv.New32a()
	h.Write([]byte(t.Name()))
	if testing.Short() && strings.Contains(t.Name(), "/") && h.Sum32()%4 != 0 {
		t.Skip("one in four with -short")
	}
}
