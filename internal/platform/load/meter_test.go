// SPDX-License-Identifier: Apache-2.0

package load

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/util/wait"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// host is a Meter whose goroutine waits for lap at each yield.
type host struct {
	Meter
	lap, pushed atomic.Int64
}

func onHost(t *testing.T, test func(*testing.T, *host)) {
	synctest.Test(t, func(t *testing.T) {
		h := new(host)
		yield := func() { wait.Sleep(t.Context(), time.Duration(h.lap.Load())) }
		go h.Run(t.Context(), yield, func() { h.pushed.Store(int64(h.Allowance())) })
		test(t, h)
	})
}

func (h *host) run(lap, d time.Duration) {
	h.lap.Store(int64(lap))
	time.Sleep(d)
}

func TestTimeoutsFollowTheLoad(t *testing.T) {
	for lap, want := range map[time.Duration]time.Duration{
		0: time.Second, Busy - 1: time.Second, time.Second: 9 * time.Second, time.Minute: 21 * time.Second,
	} {
		onHost(t, func(t *testing.T, h *host) {
			began := time.Now()
			ctx, cancel := h.WithTimeout(t.Context(), time.Second)
			defer cancel()
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			h.run(lap, 0)
			<-ctx.Done()
			if got := time.Since(began); got != want || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
				t.Errorf("a lap of %v: %v after %v, want a timeout after %v", lap, ctx.Err(), got, want)
			}
		})
	}
}

func TestBurstIsReportedBeforeItsFirstSampleEnds(t *testing.T) {
	onHost(t, func(t *testing.T, h *host) {
		h.run(2*time.Second, Every+Busy+1)
		for waited := Busy; waited < 2*time.Second; waited += Busy {
			if got := time.Duration(h.pushed.Load()); got < 2*waited {
				t.Fatalf("the allowance is %v after a wait of %v, want it well ahead", got, waited)
			}
			time.Sleep(Busy)
		}
	})
}

func TestAllowanceOutlastsABurstBriefly(t *testing.T) {
	onHost(t, func(t *testing.T, h *host) {
		h.run(time.Second, 10*time.Second)
		if got := h.BusyFor(); got < 8*time.Second {
			t.Errorf("busy for %v, want nearly 10 s", got)
		}
		h.run(0, 2*time.Second)
		if h.Allowance() < 2*time.Second || h.Delay() != 0 || h.BusyFor() != 0 {
			t.Errorf("allowance %v, delay %v, busy for %v; want only an allowance", h.Allowance(), h.Delay(), h.BusyFor())
		}
		time.Sleep(10 * time.Second)
		if got := h.Allowance(); got != 0 {
			t.Errorf("the allowance stays at %v, want 0", got)
		}
	})
}

// Voters would otherwise pass a delay back and forth, and keep it up for ever.
func TestLastingDelayIsTheHostsOwn(t *testing.T) {
	onHost(t, func(t *testing.T, h *host) {
		h.run(100*time.Millisecond, 2*time.Second)
		h.Raise(time.Second)
		if got := h.LastingDelay(); got != 100*time.Millisecond {
			t.Errorf("the lasting delay is %v, want 100ms", got)
		}
	})
}

func TestOnePauseDoesNotLast(t *testing.T) {
	onHost(t, func(t *testing.T, h *host) {
		h.run(5*time.Second, Every+1)
		for range 520 {
			h.run(0, 10*time.Millisecond)
			if h.Lasting() != 0 || h.LastingDelay() != 0 || h.BusyFor() != 0 {
				t.Fatalf("lasting allowance %v and delay %v, busy for %v; want none", h.Lasting(), h.LastingDelay(), h.BusyFor())
			}
		}
		if got := h.Allowance(); got != 0 {
			t.Errorf("the allowance is %v soon after the pause, want 0", got)
		}
	})
}
