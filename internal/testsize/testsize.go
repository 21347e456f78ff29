// SPDX-License-Identifier: Apache-2.0

package testsize

import (
	"os"
	"testing"
)

// Default reports whether this is an everyday run: ZK_TEST_LONG is "" or "0".
//
// Call it, like the other functions, from a test and not from an initializer: go
// test repeats a cached test only if a variable has changed that was read while
// the tests ran.
func Default() bool {
	v := os.Getenv("ZK_TEST_LONG")
	return v == "" || v == "0"
}

// Long reports whether this run has the long sizes. -short turns them off.
func Long() bool { return !Default() && !testing.Short() }

// Pick returns the value for the size of this run.
func Pick[T any](quick, long T) T {
	if Long() {
		return long
	}
	return quick
}

// Scale is [Pick] for a value that has a third, smallest size in an everyday run,
// such as a number of costly seeds.
func Scale[T any](byDefault, quick, long T) T {
	if Default() {
		return byDefault
	}
	return Pick(quick, long)
}

// LongOnly skips a test unless this run has the long sizes. why says what makes
// the test slow.
func LongOnly(t testing.TB, why string) {
	t.Helper()
	if !Long() {
		t.Skip("only with ZK_TEST_LONG=1, and without -short: ", why)
	}
}

// SkipByDefault skips a test unless ZK_TEST_LONG is set. Unlike [LongOnly] it lets
// the test run with -short, so that CI runs it for every change.
func SkipByDefault(t testing.TB, why string) {
	t.Helper()
	if Default() {
		t.Skip("only with ZK_TEST_LONG=1: ", why)
	}
}

// LongUnless marks the rows of a table as long, except those for which quick is
// true. It skips a long row unless this run has the long sizes.
func LongUnless(t testing.TB, quick bool) {
	t.Helper()
	if !quick {
		LongOnly(t, "its table marks this row as long")
	}
}
