// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// This file has the tests of docs/testing.md.

func TestNextHolder(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		if _, err := recipes.NewLock(c.Member(0), "/lock").Acquire(ctx); err != nil {
			t.Fatal(err)
		}
		if err := c.Crash(0); err != nil {
			t.Fatal(err)
		}
		if _, err := recipes.NewLock(c.Member(1), "/lock").Acquire(ctx); err != nil {
			t.Error(err)
		}
	})
}

func TestNightlyReport(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		job := recipes.NewCron(c.Member(0), "/app/report", recipes.Daily(2, 30))
		ran := make(chan time.Time, 1)
		go job.Run(ctx, func(_ context.Context, tick *recipes.Tick) error {
			ran <- tick.Time
			return nil
		})
		for _, err := job.Status(ctx); err != nil && ctx.Err() == nil; _, err = job.Status(ctx) {
			time.Sleep(time.Second) // simulated: wait until the job has started
		}
		if err := c.Advance(ctx, 24*time.Hour); err != nil {
			t.Fatal(err)
		}
		if due := <-ran; due.Hour() != 2 {
			t.Errorf("the job was due at %v, want hour 2", due)
		}
	})
}
