// SPDX-License-Identifier: Apache-2.0

package autopilot

import (
	"testing"
	"time"
)

// A leader hands over when another disk has been much faster than its own for
// several seconds. Each further transfer needs a longer cooldown.
func TestSlowDiskTriggersTransfer(t *testing.T) {
	const ms = time.Millisecond
	type disks = map[string]time.Duration
	slow, fine := disks{"b": 4 * ms, "c": 2 * ms}, disks{"b": 40 * ms, "c": 45 * ms}
	type step struct {
		after time.Duration // the step before
		here  time.Duration
		there disks
		want  string
	}
	const half = slowFor / 2
	for name, steps := range map[string][]step{
		"the fastest one":           {{0, 50 * ms, slow, ""}, {slowFor - 1, 50 * ms, slow, ""}, {1, 50 * ms, slow, "c"}},
		"the first of equals":       {{0, 50 * ms, disks{"c": ms, "b": ms}, ""}, {slowFor, 50 * ms, disks{"c": ms, "b": ms}, "b"}},
		"one in memory":             {{0, 50 * ms, disks{"b": 1}, ""}, {slowFor, 50 * ms, disks{"b": 1}, "b"}},
		"not on end":                {{0, 50 * ms, slow, ""}, {half, 5 * ms, slow, ""}, {half, 50 * ms, slow, ""}, {half, 50 * ms, slow, ""}, {half, 50 * ms, slow, "c"}},
		"slow everywhere":           {{0, 50 * ms, fine, ""}, {slowFor, 50 * ms, fine, ""}, {slowFor, 50 * ms, fine, ""}},
		"a difference of no matter": {{0, 5 * ms, disks{"b": ms / 10}, ""}, {slowFor, 5 * ms, disks{"b": ms / 10}, ""}},
		"a third of the time":       {{0, 30 * ms, disks{"b": 10 * ms}, ""}, {slowFor, 30 * ms, disks{"b": 10 * ms}, ""}},
		"an unknown latency":        {{0, 50 * ms, disks{"b": 0}, ""}, {slowFor, 50 * ms, disks{"b": 0}, ""}, {slowFor, 50 * ms, nil, ""}},
		"nothing is written here":   {{0, 0, slow, ""}, {slowFor, 0, slow, ""}},
		"longer rests": {
			{0, 50 * ms, slow, ""}, {slowFor, 50 * ms, slow, "c"},
			{0, 50 * ms, slow, ""}, {time.Minute - 1, 50 * ms, slow, ""}, {1, 50 * ms, slow, "c"},
			{0, 50 * ms, slow, ""}, {2*time.Minute - 1, 50 * ms, slow, ""}, {1, 50 * ms, slow, "c"},
			{0, 50 * ms, slow, ""}, {4*time.Minute - 1, 50 * ms, slow, ""}, {1, 50 * ms, slow, "c"},
		},
		"forgotten": {
			{0, 50 * ms, slow, ""}, {slowFor, 50 * ms, slow, "c"},
			{0, 50 * ms, slow, ""}, {time.Minute, 50 * ms, slow, "c"},
			{0, 50 * ms, slow, ""}, {20*time.Minute + 1, 50 * ms, slow, "c"},
			{0, 50 * ms, slow, ""}, {time.Minute, 50 * ms, slow, "c"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var s SlowDisk
			now := time.Now()
			for i, step := range steps {
				now = now.Add(step.after)
				if got := s.Transferee(now, step.here, step.there); got != step.want {
					t.Errorf("step %d: %q, want %q", i, got, step.want)
				}
			}
		})
	}
	var s SlowDisk // the disks are slow by turns, for a day
	moves, now := 0, time.Now()
	for range int(24 * time.Hour / pollEvery) {
		if now = now.Add(pollEvery); s.Transferee(now, 50*ms, slow) != "" {
			moves++
		}
	}
	if moves < 20 || moves > 30 {
		t.Errorf("leadership moved %d times in a day, want 20 to 30", moves)
	}
}
