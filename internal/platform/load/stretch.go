// SPDX-License-Identifier: Apache-2.0

package load

import (
	"context"
	"sync"
	"time"
)

const (
	// laps is the number of times that one call between members may have to
	// wait for a CPU, counting both ends, and including a dial. The allowance
	// is this multiple of the scheduling delay.
	laps = 8

	// MaxAllowance is the longest time that is added to a timeout.
	MaxAllowance = 20 * time.Second
)

// Allowance returns how much time to add to the timeout of a call between hosts
// that have the given scheduling delay. It returns 0 if the delay is less than
// Busy.
func Allowance(delay time.Duration) time.Duration {
	if delay < Busy {
		return 0
	}
	return laps * min(delay, MaxAllowance/laps)
}

// Allowance returns how much time to add to the timeout of a call under the
// current load. It returns 0 while the hosts are idle.
func (m *Meter) Allowance() time.Duration { return max(Allowance(m.Delay()), m.Lasting()) }

// Lasting is like [Meter.Allowance], but it counts only sustained delays, so a
// single pause of the process does not raise the result. As a consequence, it
// reacts to a burst of load later than Allowance does. The difference is the
// time of one pass through Go's run queue.
func (m *Meter) Lasting() time.Duration { return Allowance(m.lasting()) }

// Beyond returns how much longer to wait for a remote host that is busier than
// this one. delay is the remote host's scheduling delay. The result is the
// allowance for that delay minus this Meter's own allowance, which the caller's
// timeout already includes. It is never negative.
func (m *Meter) Beyond(delay time.Duration) time.Duration {
	return max(Allowance(delay)-m.Allowance(), 0)
}

// Stretch returns timeout plus the current allowance.
func (m *Meter) Stretch(timeout time.Duration) time.Duration { return timeout + m.Allowance() }

// Discount returns the part of a measured duration that CPU load does not
// explain, by subtracting the current allowance. For a positive duration, the
// result is always positive.
func (m *Meter) Discount(took time.Duration) time.Duration {
	if took <= 0 {
		return took
	}
	return max(took-m.Allowance(), 1)
}

// WithTimeout is like context.WithTimeout, but it extends the timeout by the
// allowance. The allowance is evaluated again while the context runs, because a
// burst of load may begin or end during a call. The expiry time is therefore
// not known in advance, and the context's Deadline method reports only the
// parent's deadline.
func (m *Meter) WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	c := &stretched{parent: parent, meter: m, due: time.Now().Add(timeout)}
	c.Context, c.cancel = context.WithCancelCause(parent)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timer = time.AfterFunc(timeout, c.check)
	return c, func() {
		c.cancel(nil)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.timer.Stop()
	}
}

type stretched struct {
	context.Context
	cancel context.CancelCauseFunc
	parent context.Context
	meter  *Meter
	due    time.Time // when the context expires if the allowance is 0

	mu    sync.Mutex // guards timer
	timer *time.Timer
}

func (c *stretched) check() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if left := c.meter.Stretch(time.Until(c.due)); left > 0 && c.Err() == nil {
		c.timer.Reset(min(left, halfLife))
	} else {
		c.cancel(context.DeadlineExceeded)
	}
}

// Value looks up key directly in the parent, in order to hide the embedded
// context from package context. That package uses Value to find a cancelable
// context, and attaches derived contexts to the one that it finds. If it found
// the embedded context, derived contexts would report context.Canceled after a
// timeout, and not context.DeadlineExceeded as Err does.
func (c *stretched) Value(key any) any { return c.parent.Value(key) }

// AfterFunc lets package context propagate cancellation to derived contexts
// without starting a goroutine for each of them.
func (c *stretched) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.Context, f) }

func (c *stretched) Err() error {
	err := c.Context.Err()
	if err != nil && context.Cause(c.Context) == context.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return err
}
