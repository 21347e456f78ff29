// SPDX-License-Identifier: Apache-2.0

package testkit

import (
	"os"
	"testing"
	"time"
)

// Must fails the test immediately if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Need skips a long test if err, which says what the machine lacks, is not nil.
// Under CI it fails the test instead, so that no check passes by skipping.
func Need(t testing.TB, err error) {
	t.Helper()
	if err != nil && os.Getenv("CI") == "" {
		t.Skip("SKIPPED: ", err)
	}
	Must(t, err)
}

// Poll returns a function that waits for a condition. That function calls its
// ok argument once every interval, until the result is true. If the wait takes
// longer than limit, the function fails the test immediately, using its string
// argument as the message. In a synctest bubble, interval and limit are in
// simulated time.
func Poll(interval, limit time.Duration) func(t testing.TB, what string, ok func() bool) {
	return func(t testing.TB, what string, ok func() bool) {
		t.Helper()
		for end := time.Now().Add(limit); !ok(); time.Sleep(interval) {
			if time.Now().After(end) {
				t.Fatalf("after %v: %s", limit, what)
			}
		}
	}
}
