// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// DefaultRate is the default of --rate: the number of znodes per second that a
// command such as backup reads. When the servers and zkctl share two cores,
// reading at this rate slows writers down by less than 5% (BenchmarkOperating).
const DefaultRate = 3000

// The rate limit is measured in znodes, and these constants convert other work
// to that unit. Listing namesPerZnode names, or reading BytesPerZnode bytes of
// data, costs as much as reading one znode with its ACL.
const (
	namesPerZnode = 8
	BytesPerZnode = 2048
)

// burstInterval is the time between two bursts of rate-limited reads. The reads
// are grouped into bursts instead of being spaced evenly, because waking zkctl
// and the server for a few znodes costs more than reading those znodes.
const burstInterval = 100 * time.Millisecond

// Limiter limits how many znodes are read per second. Several goroutines may
// share one Limiter. A nil Limiter imposes no limit.
type Limiter struct {
	perZnode time.Duration // the time that one znode costs
	mu       sync.Mutex
	began    time.Time
	spent    time.Duration // the total cost of the reservations since began
}

// Wait blocks until the caller may read the given number of znodes, or until
// ctx is done.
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

// Reserve counts the given number of znodes against the limit without blocking,
// and returns the time at which they may be read. That is the time at which all
// earlier reservations would have been read at the limited rate, rounded down
// to the start of a burst.
func (p *Limiter) Reserve(znodes int) (at time.Time) {
	if p == nil {
		return at
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := time.Now(); now.Sub(p.began) > p.spent { // idle time is not saved up for later reads
		p.began, p.spent = now, 0
	}
	at = p.began.Add(p.spent.Truncate(burstInterval))
	p.spent += time.Duration(znodes) * p.perZnode
	return at
}

// Allowance takes the number of znodes that the caller wants to read, and
// returns how many of them may be read within the duration d. It allows at
// least one znode if any are wanted, so that the caller always makes progress.
func (p *Limiter) Allowance(d time.Duration, some int) int {
	if p == nil {
		return some
	}
	return min(some, max(int(d/p.perZnode), 1))
}

// NewLimiter returns a Limiter that allows rate znodes per second. If rate is
// 0, it returns nil, which imposes no limit.
func NewLimiter(rate int) (*Limiter, error) {
	switch {
	case rate < 0 || rate > int(time.Second):
		return nil, exit.Usagef("--rate %d: expected a number of znodes per second, or 0", rate)
	case rate == 0:
		return nil, nil
	}
	return &Limiter{perZnode: time.Second / time.Duration(rate)}, nil
}
