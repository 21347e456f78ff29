// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"context"
	"fmt"
	"time"

	"github.com/zk/zk"
)

// wallClock returns a clock that is ahead of now by the total time that Advance
// has skipped. If now is nil, it uses time.Now.
func (c *Cluster) wallClock(now func() time.Time) func() time.Time {
	if now == nil {
		now = time.Now
	}
	return func() time.Time { return now().Add(time.Duration(c.advanced.Load())) }
}

// Advance sets the wall clocks of all members forward by d, and waits until
// zk.Session.Now on the leader reflects the change. The time in between is
// skipped and not simulated, so advancing by a day is as fast as advancing by a
// minute. For example, to test a nightly job:
//
//	c.Advance(ctx, 24*time.Hour)
//	tick := <-ran // the job of a recipes.Cron sends it
//
// Advance needs a quorum. If ctx is done first, Advance returns an error, but
// the clocks are still set forward. A negative d is an error.
//
// # What Advance affects
//
// A recipes.Cron notices the new time within two simulated minutes, and treats
// the skipped ticks as missed. The Cron must have started before you call
// Advance. To make sure that it has, wait until a call of its Status method
// succeeds.
//
// In package recipes, a queue's delayed jobs and retries notice the new time
// within ten simulated seconds. So do a Rate, a TimedLease and the deadline of
// a TwoPhase. If such a recipe runs on a client (see [Cluster.Client]), it
// notices the new time once the client has received a message from the member
// that it is connected to.
//
// Apart from zk.Session.Now and the recipes named above, Advance affects
// nothing. In particular, it does not affect time.Now, timers or contexts. It
// does not make sessions or znodes with a TTL expire sooner, and does not
// shorten the Grace period of a recipes.Lock.
func (c *Cluster) Advance(ctx context.Context, d time.Duration) error {
	if d < 0 {
		return fmt.Errorf("zktest: cannot advance by %v: %w", d, zk.ErrBadArguments)
	}
	before, err := c.awaitTime(ctx, time.Time{})
	c.advanced.Add(int64(d))
	if err == nil {
		_, err = c.awaitTime(ctx, before.Add(d))
	}
	return err
}

// awaitTime waits until the ensemble's time has reached goal, and returns that
// time.
func (c *Cluster) awaitTime(ctx context.Context, goal time.Time) (time.Time, error) {
	for {
		now, err := c.leaderTime(ctx)
		if err == nil && !now.Before(goal) {
			return now, nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return time.Time{}, context.Cause(ctx)
		}
	}
}

// leaderTime returns the ensemble's time as the leader sees it. Members learn
// the time from writes, so leaderTime first causes a write by opening a session
// on the leader.
func (c *Cluster) leaderTime(ctx context.Context) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // the leader may be cut off by a partition
	defer cancel()
	i, err := c.Leader(ctx)
	if err != nil {
		return time.Time{}, err
	}
	s, err := c.Member(i).NewSession(ctx, zk.SessionConfig{Name: "zktest clock"})
	if err != nil {
		return time.Time{}, err
	}
	defer s.Close()
	return s.Now(), nil
}
