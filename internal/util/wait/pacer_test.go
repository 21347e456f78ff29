// SPDX-License-Identifier: Apache-2.0

package wait

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// longestPause returns the longest pause that could follow attempts of the given
// lengths.
func longestPause(ctx context.Context, attempts ...time.Duration) (longest time.Duration) {
	var p Pacer
	for _, attempt := range attempts {
		p.Begin()
		time.Sleep(attempt)
		longest = p.Conflict(ctx)
	}
	return longest
}

func TestPacerMeasuresPausesInAttempts(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		attempts      []time.Duration
		timeout, want time.Duration
	}{
		"first conflict":  {[]time.Duration{ms}, time.Hour, 0},
		"second conflict": {[]time.Duration{ms, ms}, time.Hour, 4 * ms},
		"slow attempts":   {[]time.Duration{50 * ms, 50 * ms, 50 * ms}, time.Hour, 800 * ms},
		"coarse clock":    {[]time.Duration{0, 0}, time.Hour, 2 * ms},
		"outage":          {[]time.Duration{ms, time.Minute}, time.Hour, 4 * ms},
		"many conflicts":  {[]time.Duration{ms, ms, ms, ms, ms, ms, ms}, time.Hour, 256 * ms},
		"longest pause":   {[]time.Duration{time.Minute, time.Minute}, time.Hour, 30 * time.Second},
		"near deadline":   {[]time.Duration{ms, ms, ms, ms}, 16 * ms, 10 * ms},
		"past deadline":   {[]time.Duration{ms, ms}, ms, ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
				defer cancel()
				if got := longestPause(ctx, tt.attempts...); got != tt.want {
					t.Errorf("pauses last up to %v, want %v", got, tt.want)
				}
			})
		})
	}
}

func TestPacerStartsWithPausesForItsCrowd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := Pacer{Crowd: 32}
		for _, want := range []time.Duration{0, 32 * time.Millisecond, 128 * time.Millisecond} {
			time.Sleep(time.Millisecond)
			if got := p.Conflict(t.Context()); got != want {
				t.Errorf("pauses last up to %v, want %v", got, want)
			}
			p.Begin()
		}
	})
}

func TestPacerPausesLessAmongFewCallers(t *testing.T) {
	p := Pacer{spread: 64}
	for n, want := range map[int]time.Duration{8: 8 * time.Second, 200: 64 * time.Second} {
		if got := p.Among(n, 64*time.Second); got != want {
			t.Errorf("among %d callers: got %v, want %v", n, got, want)
		}
	}
}

func TestPacerStopsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p := NewPacer()
	p.Conflict(ctx)
	if err := p.Pause(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}
