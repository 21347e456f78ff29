// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Q-S14: a client reads a job in several round trips, and the job ends between
// each two of them.
func TestPolledJobNeverGoesBack(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		c.ClientNetwork().Latency(time.Millisecond, time.Millisecond)
		client, err := c.Client(ctx, "web")
		must(t, err)
		jobs, web := recipes.NewQueue[string](c.Member(0), "/jobs"), recipes.NewQueue[string](client, "/jobs")
		for ms := range 30 {
			id := fmt.Sprint(ms)
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: id, Keep: time.Hour}, true)
			m, err := jobs.Receive(ctx)
			must(t, err)
			done := started(1, func(int) error {
				time.Sleep(time.Duration(ms) * time.Millisecond)
				return m.Ack(ctx)
			})
			job, err := web.Job(ctx, id)
			if err != nil || job.Status != recipes.JobRunning && job.Status != recipes.JobDone {
				t.Errorf("with an Ack after %d ms: got %q, %v, want running or done", ms, job.Status, err)
			}
			all(t, "Ack", 1, done)
		}
	})
}

// Q-S14: the id always has a job or an outcome.
func TestPolledJobIsFoundWhileItsIDIsReused(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		c.ClientNetwork().Latency(time.Millisecond, time.Millisecond)
		client, err := c.Client(ctx, "web")
		must(t, err)
		jobs, web := recipes.NewQueue[string](c.Member(0), "/jobs"), recipes.NewQueue[string](client, "/jobs")
		opt := recipes.EnqueueOptions{ID: "export", Keep: time.Hour}
		enqueue(t, ctx, jobs, "x", opt, true)
		for ms := range 10 {
			_, err := jobs.Cancel(ctx, opt.ID)
			must(t, err)
			done := started(1, func(int) error {
				time.Sleep(time.Duration(ms) * time.Millisecond)
				_, err := jobs.Enqueue(ctx, "x", opt)
				return err
			})
			if _, err := web.Job(ctx, opt.ID); err != nil {
				t.Errorf("with an Enqueue after %d ms: got %v, want the old job or the new one", ms, err)
			}
			all(t, "Enqueue", 1, done)
		}
	})
}
