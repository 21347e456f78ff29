// SPDX-License-Identifier: Apache-2.0

package testsize

import (
	"os"
	"testing"
)

// Default reports whether this is a default test run, which means that
// ZK_TEST_LONG is unset, empty or "0".
//
// Call Default and the other functions of this package from a test, not from an
// initializer. The go command tracks only the environment variables that are
// read while the tests run. If ZK_TEST_LONG were read only in an initializer,
// go test would reuse a cached result after the variable has changed.
func Default() bool {
	v := os.Getenv("ZK_TEST_LONG")
	return v == "" || v == "0"
}

// Long reports whether this run uses the long sizes, which it does if
// ZK_TEST_LONG is set and the -short flag is not.
func Long() bool { return !Default() && !testing.Short() }

// Pick returns long if this run uses the long sizes (see [Long]), and quick
// otherwise.
func Pick[T any](quick, long T) T {
	if Long() {
		return long
	}
	return quick
}

// Scale is like [Pick], but returns a third, smallest value, byDefault, in a
// default run. Use it for an expensive quantity, such as the number of seeds of
// a slow test.
func Scale[T any](byDefault, quick, long T) T {
	if Default() {
		return byDefault
	}
	return Pick(quick, long)
}

// LongOnly skips the test unless this run uses the long sizes. The argument why
// explains what makes the test slow.
func LongOnly(t testing.TB, why string) {
	t.Helper()
	if !Long() {
		t.Skip("only with ZK_TEST_LONG=1, and without -short: ", why)
	}
}

// SkipByDefault skips the test unless ZK_TEST_LONG is set. Unlike [LongOnly],
// it lets the test run with -short, so that CI runs the test for every change.
func SkipByDefault(t testing.TB, why string) {
	t.Helper()
	if Default() {
		t.Skip("only with ZK_TEST_LONG=1: ", why)
	}
}

// LongUnless selects which rows of a table-driven test run in every test run.
// Call it in each row's subtest. If quick is true, the row always runs.
// Otherwise the row is skipped unless this run uses the long sizes.
func LongUnless(t testing.TB, quick bool) {
	t.Helper()
	if !quick {
		LongOnly(t, "its table marks this row as long")
	}
}
