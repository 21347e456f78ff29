// SPDX-License-Identifier: Apache-2.0

package zktest

import (
	"context"
	"fmt"
	"time"

	"github.com/zk/zk"
)

// wallClock returns now, or the real clock, with what Advance has added.
func (c *Cluster) wallClock(now func() time.Time) func() time.Time {
	if now == nil {
		now = time.Now
	}
	return func() time.Time { return now().Add(time.Duration(c.advanced.Load())) }
}

// Advance sets the wall clocks of all members forward by d, and waits until the
// leader's zk.Session.Now has followed. It costs the same for a day as for a
// minute, because the time in between is skipped and not simulated. Use it to
// test a nightly job:
//
//	c.Advance(ctx, 24*time.Hour)
//	tick := <-ran // the job of a recipes.Cron sends it
//
// A Cron notices the new time within two simulated minutes. For it the skipped
// ticks were missed, so wait for its first Status before you advance. Delayed
// jobs and retries, a Rate, a TimedLease and the deadline of a TwoPhase notice
// it within ten simulated seconds, or on a client once it has heard from its
// member. Nothing else ages: time.Now, timers, contexts, sessions, znodes with
// a time to live and a waiter for a Lock's Grace go on as before.
//
// Advance needs a quorum. If ctx ends first, the clocks are set all the same. A
// negative d is an error.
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

// awaitTime returns the ensemble's time once it has reached goal.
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

// leaderTime opens a session on the leader. That is a write, from which the
// members learn the time.
func (c *Cluster) leaderTime(ctx context.Context) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // the leader may have been partitioned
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
