// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// DefaultRate is how many znodes a second a command reads that goes through a whole tree, while others write to it: on two cores, where
// the servers and zkctl have to share them, that costs the writers less than a twentieth (BenchmarkOperating).
const DefaultRate = 3000

// What else costs servers and zkctl as much as to read a znode and its access control list.
const (
	namesPerZnode = 8
	BytesPerZnode = 2048
)

// burstInterval is how often a command reads some znodes and then rests. To wake it and a server up for a few costs more than to read them.
const burstInterval = 100 * time.Millisecond

// Limiter spreads what is read over time. nil does not.
type Limiter struct {
	perZnode time.Duration // for one znode
	mu       sync.Mutex
	began    time.Time
	spent    time.Duration // for what was read since then
}

// Wait returns when it is the turn of so many znodes more.
func (p *Limiter) Wait(ctx context.Context, znodes int) error {
	if p == nil {
		return nil
	}
	t := time.NewTimer(time.Until(p.Reserve(znodes)))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Reserve makes others wait for as long as so many znodes take, and returns when their turn is: at the last beat before the time of what
// came first is over.
func (p *Limiter) Reserve(znodes int) (turn time.Time) {
	if p == nil {
		return turn
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := time.Now(); now.Sub(p.began) > p.spent { // nobody has asked for a while
		p.began, p.spent = now, 0
	}
	turn = p.began.Add(p.spent.Truncate(burstInterval))
	p.spent += time.Duration(znodes) * p.perZnode
	return turn
}

// Allowance is how many of some znodes can be read in a time, at least one.
func (p *Limiter) Allowance(d time.Duration, some int) int {
	if p == nil {
		return some
	}
	return min(some, max(int(d/p.perZnode), 1))
}

// NewLimiter returns a limit of rate znodes a second. A rate of 0 is no limit.
func NewLimiter(rate int) (*Limiter, error) {
	switch {
	case rate < 0 || rate > int(time.Second):
		return nil, exit.Usagef("--rate %d: it is a number of znodes a second, or 0", rate)
	case rate == 0:
		return nil, nil
	}
	return &Limiter{perZnode: time.Second / time.Duration(rate)}, nil
}
