// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// DefaultRate is how many znodes a second a command reads of a whole tree. On
// two cores that the servers and zkctl share, it costs writers less than 5%
// (BenchmarkOperating).
const DefaultRate = 3000

// Listing this many names, or reading this many bytes, costs as much as reading
// one znode with its ACL.
const (
	namesPerZnode = 8
	BytesPerZnode = 2048
)

// burstInterval is how often a reader sends a burst of requests. Waking zkctl
// and the server for a few znodes costs more than reading them.
const burstInterval = 100 * time.Millisecond

// Limiter spreads the reads of several goroutines over time. A nil Limiter sets
// no limit.
type Limiter struct {
	perZnode time.Duration // for one znode
	mu       sync.Mutex
	began    time.Time
	spent    time.Duration // the cost of what was reserved since began
}

// Wait blocks until the caller may read so many znodes.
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

// Reserve charges so many znodes to the limit, and returns when they may be
// read: at the start of the burst in which the earlier reservations end.
func (p *Limiter) Reserve(znodes int) (at time.Time) {
	if p == nil {
		return at
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := time.Now(); now.Sub(p.began) > p.spent { // an idle time earns no credit
		p.began, p.spent = now, 0
	}
	at = p.began.Add(p.spent.Truncate(burstInterval))
	p.spent += time.Duration(znodes) * p.perZnode
	return at
}

// Allowance returns how many of some znodes may be read within d. It is at
// least one, so that the caller makes progress.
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
		return nil, exit.Usagef("--rate %d: expected a number of znodes per second, or 0", rate)
	case rate == 0:
		return nil, nil
	}
	return &Limiter{perZnode: time.Second / time.Duration(rate)}, nil
}
