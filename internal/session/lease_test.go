// SPDX-License-Identifier: Apache-2.0

package session

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk/internal/platform/hostclock"
	"github.com/zk/zk/internal/state"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// silentBackend sends no heartbeats.
type silentBackend struct{ Backend }

func (silentBackend) RenewNow(hostclock.Jump) {}
func (silentBackend) ReportSuspended()        {}

// A lease ends when the clock says so, whether or not a timer has run. It ends at
// once if the host has slept for longer than the margin, and not for a clock that
// was set back (SS-36, D28).
func TestLeaseFollowsTheClock(t *testing.T) {
	const timeout, margin = 10 * time.Second, time.Second
	for _, tc := range []struct {
		name string
		ago  time.Duration // the lease began
		step time.Duration
		want State
	}{
		{"in time", timeout / 2, 0, Active},
		{"at its end", timeout - margin, 0, Suspended},
		{"a short sleep", 0, margin / 2, Active},
		{"a sleep", 0, margin + time.Millisecond, Suspended},
		{"an hour's sleep", 0, time.Hour, Suspended},
		{"set back", 0, -time.Hour, Active},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var slept, step time.Duration
			clock := &hostclock.Clock{Slept: func() (time.Duration, bool) { return slept, true }}
			clock.Start(func() time.Time { return time.Now().Add(step) })
			var l Lease // without its timer
			l.Grant(Terms{Timeout: timeout, Margin: margin, Backend: silentBackend{}, Clock: clock}, nil,
				time.Now().Add(timeout-margin-tc.ago))
			defer l.Finish(state.ErrClosed, nil)
			ctx := l.Context()
			step, slept = tc.step, max(tc.step, 0)
			if st := l.State(); st != tc.want {
				t.Errorf("state %v, want %v", st, tc.want)
			}
			lapsed := errors.Is(context.Cause(ctx), state.ErrSuspended)
			if lapsed != (tc.want == Suspended) || lapsed != (ctx.Err() != nil) {
				t.Errorf("the lease's context: %v, want it ended exactly if the lease is suspended", context.Cause(ctx))
			}
			// The next acknowledged heartbeat renews it, unless the answer comes too late.
			clock.Mark(clock.Now())
			l.Renew(time.Now().Add(margin - timeout))
			if st := l.State(); st != tc.want {
				t.Errorf("after a late answer: %v, want %v", st, tc.want)
			}
			l.Renew(time.Now())
			if st := l.State(); st != Active || l.Context().Err() != nil {
				t.Errorf("after a heartbeat: %v, %v; want active without an error", st, l.Context().Err())
			}
			if tc.want == Suspended && ctx.Err() == nil {
				t.Error("the context of the lapsed lease is no longer canceled")
			}
		})
	}
}
