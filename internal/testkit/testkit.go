// SPDX-License-Identifier: Apache-2.0

package testkit

import (
	"testing"
	"time"
)

// Must ends the test unless err is nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Poll returns a function that calls ok at intervals until it is true, and ends
// the test if that takes longer than limit. In a synctest bubble both times are
// simulated.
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
