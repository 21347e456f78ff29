// SPDX-License-Identifier: Apache-2.0

package recipetest

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/test/testkit"
)

// Eventually lets virtual time pass until ok, ten minutes at most. It polls
// less often in a long wait, because ok often costs a round of messages.
var Eventually = testkit.Poll(10*time.Millisecond, 10*time.Minute)

// Soon waits for ch to deliver, or be closed, while virtual time passes.
func Soon[T any](t *testing.T, what string, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-time.After(10 * time.Minute):
		t.Fatal(what)
	}
	return v
}

// Started runs fn n times concurrently, and returns when all calls are blocked
// or done.
func Started(n int, fn func(i int) error) <-chan error {
	done := make(chan error, n)
	for i := range n {
		go func() { done <- fn(i) }()
	}
	synctest.Wait()
	return done
}

// Still fails if ch delivers anything within three seconds.
func Still[T any](t *testing.T, what string, ch <-chan T) {
	t.Helper()
	time.Sleep(3 * time.Second)
	synctest.Wait()
	select {
	case v := <-ch:
		t.Fatalf("%s: got %v, want nothing", what, v)
	default:
	}
}

// AllSucceed receives n nils.
func AllSucceed(t *testing.T, what string, n int, ch <-chan error) {
	t.Helper()
	for range n {
		if err := Soon(t, what, ch); err != nil {
			t.Fatalf("%s: got %v, want no error", what, err)
		}
	}
}

// FailureOf returns the error of a call that has two results.
func FailureOf[T any](_ T, err error) error { return err }

// SameInts fails unless got is want.
func SameInts(t *testing.T, what string, got []int, want ...int) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s: %v, want %v", what, got, want)
	}
}
