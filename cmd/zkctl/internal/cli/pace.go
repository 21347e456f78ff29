// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"sync"
	"time"
)

// readRate is how many znodes a second a command reads that goes through a whole tree, while others write to it: on two cores, where
// the servers and zkctl have to share them, that costs the writers less than a twentieth (BenchmarkOperating).
const readRate = 3000

// What else costs servers and zkctl as much as to read a znode and its access control list.
const (
	namesPerZnode = 8
	bytesPerZnode = 2048
)

// beat is how often a command reads some znodes and then rests. To wake it and a server up for a few costs more than to read them.
const beat = 100 * time.Millisecond

// pace spreads what is read over time. nil does not.
type pace struct {
	each  time.Duration // for one znode
	mu    sync.Mutex
	began time.Time
	spent time.Duration // for what was read since then
}

// wait returns when it is the turn of so many znodes more.
func (p *pace) wait(ctx context.Context, znodes int) error {
	if p == nil {
		return nil
	}
	t := time.NewTimer(time.Until(p.take(znodes)))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// take makes others wait for as long as so many znodes take, and returns when their turn is: at the last beat before the time of what
// came first is over.
func (p *pace) take(znodes int) (turn time.Time) {
	if p == nil {
		return turn
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := time.Now(); now.Sub(p.began) > p.spent { // nobody has asked for a while
		p.began, p.spent = now, 0
	}
	turn = p.began.Add(p.spent.Truncate(beat))
	p.spent += time.Duration(znodes) * p.each
	return turn
}

// within is how many of some znodes can be read in a time, at least one.
func (p *pace) within(d time.Duration, some int) int {
	if p == nil {
		return some
	}
	return min(some, max(int(d/p.each), 1))
}

// newPace returns a limit of rate znodes a second. A rate of 0 is no limit.
func newPace(rate int) (*pace, error) {
	switch {
	case rate < 0 || rate > int(time.Second):
		return nil, usagef("--rate %d: it is a number of znodes a second, or 0", rate)
	case rate == 0:
		return nil, nil
	}
	return &pace{each: time.Second / time.Duration(rate)}, nil
}
