// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestBreaksFormASeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		_, port := member(t, h, "b", nil)
		a.Call(t.Context(), "b", 1, nil)
		for _, step := range []struct{ after, series time.Duration }{
			{0, 0}, {BreakGap, BreakGap}, {BreakGap / 2, BreakGap * 3 / 2}, {BreakGap + 1, 0},
		} {
			time.Sleep(step.after)
			port.reset()
			a.Call(t.Context(), "b", 1, nil)
			if first, last := a.Breaks("b"); last.Sub(first) != step.series || time.Since(last) != 0 {
				t.Errorf("after %v: the series is from %v to %v, want %v until now", step.after, first, last, step.series)
			}
		}
	})
}

func TestSeriesBeginsAfterTheLastUsefulStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		_, port := member(t, h, "b", nil)
		a.Call(t.Context(), "b", 1, nil)
		for range 3 {
			time.Sleep(BreakGap / 4) // a handshake takes no time here
			a.Call(t.Context(), "b", 1, nil)
			time.Sleep(BreakGap / 2)
			port.reset()
			a.Call(t.Context(), "b", 1, nil)
		}
		if first, last := a.Breaks("b"); last.Sub(first) != BreakGap/2 {
			t.Errorf("the series lasts %v, want %v", last.Sub(first), BreakGap/2)
		}
	})
}

// Replication takes an idle stream and puts it back, to see whether a member is reachable.
func TestStreamThatWasOnlyLentIsNotUseful(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		_, port := member(t, h, "b", nil)
		a.Call(t.Context(), "b", 1, nil)
		for range 3 {
			port.reset()
			time.Sleep(BreakGap / 2)
			calls := &a.peer("b").calls
			s, err := calls.get(t.Context(), 0)
			if err != nil {
				t.Fatal(err)
			}
			calls.put(s)
			a.Call(t.Context(), "b", 1, nil)
		}
		if first, last := a.Breaks("b"); last.Sub(first) != BreakGap {
			t.Errorf("the series lasts %v, want %v", last.Sub(first), BreakGap)
		}
	})
}

func TestOtherFailuresAreNoBreaks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		member(t, h, "slow", func(c *Config) {
			c.Handle = func(ctx context.Context, _ Identity, _ byte, _ []byte) []byte {
				<-ctx.Done()
				return nil
			}
		})
		for _, id := range []string{"slow", "absent"} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := a.Call(ctx, id, 1, nil)
			cancel()
			if _, last := a.Breaks(id); err == nil || !last.IsZero() {
				t.Errorf("%s: got %v and a break at %v, want an error and no break", id, err, last)
			}
		}
	})
}
