// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A pause lasts as long as requested, unless its context is canceled. Retries
// are fast at first, and slow down to ten a second.
func TestPausesBackOffAndCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		brief, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		for _, c := range []struct {
			d, took time.Duration
			ok      bool
		}{{0, 0, true}, {time.Second, time.Second, true}, {time.Minute, 2 * time.Second, false}, {0, 0, false}} {
			began := time.Now()
			if ok := Sleep(brief, c.d); ok != c.ok || time.Since(began) != c.took {
				t.Errorf("a pause of %v takes %v, %t; want %v, %t", c.d, time.Since(began), ok, c.took, c.ok)
			}
		}
	})
	for attempt, want := range []time.Duration{5, 10, 20, 40, 80, 100, 100, 100} {
		if got := Backoff(attempt); got != want*time.Millisecond {
			t.Errorf("after attempt %d it waits for %v, want %v", attempt, got, want*time.Millisecond)
		}
	}
	if Backoff(1000) != 100*time.Millisecond {
		t.Error("after many attempts it waits for the wrong time")
	}
}

// A wait that keeps failing is skipped more and more often. After a success it
// is no longer skipped.
func TestOptionalSkipsAfterFailures(t *testing.T) {
	var o Optional
	skipped := func() (n int) {
		for o.Skip() {
			n++
		}
		return n
	}
	for _, want := range []int{0, 1, 3, 7, 15, 31, 63, 63} {
		if got := skipped(); got != want {
			t.Errorf("it skips %d times, want %d", got, want)
		}
		o.Record(false)
	}
	o.Record(true)
	if skipped() != 0 {
		t.Error("it skips after a success")
	}
}

func TestCauseMatchesCauseAndContextError(t *testing.T) {
	enough := errors.New("enough")
	ctx, end := context.WithCancelCause(t.Context())
	if err := Cause(ctx); err != nil {
		t.Errorf("a live context has the cause %v", err)
	}
	end(enough)
	if err := Cause(ctx); !errors.Is(err, enough) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want both the cause and context.Canceled", err)
	}
	plain, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Cause(plain); err != context.Canceled {
		t.Errorf("got %v, want context.Canceled itself", err)
	}
}
