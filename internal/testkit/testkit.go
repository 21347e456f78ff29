// SPDX-License-Identifier: Apache-2.0

package testkit

import (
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

// Poll returns a function that waits for a condition. The function calls ok
// once every interval until ok returns true. If that takes longer than limit,
// it fails the test immediately with the message what. In a synctest bubble,
// interval and limit are in simulated time.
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
