// SPDX-License-Identifier: Apache-2.0

package hostclock

import (
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestJump(t *testing.T) {
	for _, tc := range []struct {
		name        string
		step, slept time.Duration
		known       bool
		want        Jump
	}{
		{"within the margin", time.Second, time.Second, true, None},
		{"set back", -time.Hour, 0, true, None},
		{"set ahead", time.Hour, 0, true, Set},
		{"a sleep", time.Hour, time.Hour, true, Slept},
		{"the system does not count sleep", time.Hour, time.Hour, false, Set},
	} {
		synctest.Test(t, func(t *testing.T) {
			var step, slept time.Duration
			c := Clock{Slept: func() (time.Duration, bool) { return slept, tc.known }}
			c.Start(func() time.Time { return time.Now().Add(step) })
			step, slept = tc.step, tc.slept
			if got := c.Jump(time.Second); got != tc.want {
				t.Errorf("%s: %v, want %v", tc.name, got, tc.want)
			}
			c.Mark(c.Now())
			if got := c.Jump(time.Second); got != None {
				t.Errorf("%s: %v after Mark, want %v", tc.name, got, None)
			}
		})
	}
}
