// SPDX-License-Identifier: Apache-2.0

package load

import (
	"context"
	"sync"
	"time"
)

const (
	// laps is how often a call may wait for a processor, at both ends together. It may have to dial.
	laps = 8

	// MaxAllowance is the most that is added to a timeout.
	MaxAllowance = 20 * time.Second
)

// Allowance returns how much longer a call may take between hosts with that delay.
func Allowance(delay time.Duration) time.Duration {
	if delay < Busy {
		return 0
	}
	return laps * min(delay, MaxAllowance/laps)
}

// Allowance returns how much longer a call may take now. It is 0 on idle hosts.
func (m *Meter) Allowance() time.Duration { return max(Allowance(m.Delay()), m.Lasting()) }

// Lasting is Allowance, but a single pause of the process adds nothing. In return it
// notices a burst one lap later.
func (m *Meter) Lasting() time.Duration { return Allowance(m.lasting()) }

// Beyond returns what a call to a host with that delay needs beyond the allowance.
func (m *Meter) Beyond(delay time.Duration) time.Duration {
	return max(Allowance(delay)-m.Allowance(), 0)
}

// Stretch adds the allowance to a timeout.
func (m *Meter) Stretch(timeout time.Duration) time.Duration { return timeout + m.Allowance() }

// Discount returns the part of a duration that the load does not explain. What is above 0 stays so.
func (m *Meter) Discount(took time.Duration) time.Duration {
	if took <= 0 {
		return took
	}
	return max(took-m.Allowance(), 1)
}

// WithTimeout is context.WithTimeout for a stretched timeout. That follows the load, because
// a burst may begin or end during a call. So the context adds no Deadline.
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
	due    time.Time // on an idle host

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

// Value skips the inner context. Package context would otherwise find it, and give
// derived contexts its error in place of that of Err.
func (c *stretched) Value(key any) any { return c.parent.Value(key) }

// AfterFunc spares each derived context a goroutine.
func (c *stretched) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.Context, f) }

func (c *stretched) Err() error {
	err := c.Context.Err()
	if err != nil && context.Cause(c.Context) == context.DeadlineExceeded {
		return context.DeadlineExceeded
	}
	return err
}
