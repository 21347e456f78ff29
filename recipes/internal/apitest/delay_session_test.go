// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// cutOffClient returns a client whose session has expired without its knowledge.
// The client's machine has slept for the given time, during which its monotonic
// clock stood still. Its network comes back after outage.
func cutOffClient(t *testing.T, ctx context.Context, c *zktest.Cluster, slept, outage time.Duration) *zk.Remote {
	t.Helper()
	holdClients(c)
	client, err := c.Client(ctx, "laptop")
	must(t, err)
	first, err := client.Session(ctx)
	must(t, err)
	c.ClientNetwork().Isolate("laptop")
	if slept > 0 {
		must(t, c.Advance(ctx, slept))
	}
	time.Sleep(2 * first.Timeout())
	must(t, first.Err())
	time.AfterFunc(outage, c.Heal)
	return client
}

// A call that moves to a new session counts its delay from the start of the
// call, by the time of the new session.
func TestDelayCountsFromTheCallOnANewSession(t *testing.T) {
	const delay = 30 * time.Minute
	calls := map[string]func(ctx context.Context, q *textQueue) error{
		"Enqueue": func(ctx context.Context, q *textQueue) error {
			_, err := q.Enqueue(ctx, "job", recipes.EnqueueOptions{Delay: delay})
			return err
		},
		"PutAfter": func(ctx context.Context, q *textQueue) error { return putAfter(ctx, q, "job", delay) },
		"PrepareEnqueue": func(ctx context.Context, q *textQueue) error {
			ops, err := q.PrepareEnqueue(ctx, "job", recipes.EnqueueOptions{Key: "key", Delay: delay})
			if err != nil {
				return err
			}
			s, err := q.Session.Session(ctx)
			if err == nil {
				_, err = s.Txn(ctx, ops...)
			}
			return err
		},
	}
	for fault, row := range map[string]struct{ slept, outage time.Duration }{
		"sleep":  {slept: time.Hour, outage: 2 * time.Second},
		"outage": {outage: time.Minute},
	} {
		for name, call := range calls {
			t.Run(fault+"/"+name, func(t *testing.T) {
				bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					s, err := c.Member(0).Session(ctx)
					must(t, err)
					client := cutOffClient(t, ctx, c, row.slept, row.outage)
					want := s.Now().Add(delay)
					must(t, call(ctx, recipes.NewQueue[string](client, "/jobs")))
					var due []time.Time
					for job, err := range recipes.NewQueue[string](s, "/jobs").Jobs(ctx, "") {
						must(t, err)
						due = append(due, job.Due)
					}
					if len(due) != 1 || due[0].Sub(want).Abs() > 10*time.Millisecond {
						t.Errorf("jobs are due at %v, want one at %v", due, want)
					}
				})
			})
		}
	}
}

func TestEnqueueOpsNeedsNoRoundTripForADelay(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](clientSessions(t, ctx, c, 1, 10*time.Millisecond)[0], "/jobs")
		began := time.Now()
		_, err := q.EnqueueOps(ctx, "job", recipes.EnqueueOptions{Delay: time.Minute})
		if took := time.Since(began); err != nil || took != 0 {
			t.Errorf("got %v after %v, want the operations without a wait", err, took)
		}
	})
}

func TestRateUsesTheTimeOfANewSession(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client := cutOffClient(t, ctx, c, time.Hour, 2*time.Second)
		must(t, recipes.NewRate(c.Member(0), "/rate", 100, time.Second).Wait(ctx, 1))
		waiting, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := recipes.NewRate(client, "/rate", 100, time.Second).Wait(waiting, 1); err != nil {
			t.Errorf("got %v, want an event from a rate that has room", err)
		}
	})
}

func TestRegisterUsesTheTimeOfANewSession(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		client := cutOffClient(t, ctx, c, time.Hour, 2*time.Second)
		began := s.Now()
		here, err := recipes.NewRegistry[string](client, "/services").Offer(ctx, "search", "10.0.0.7:9000", "")
		must(t, err)
		defer here.Close()
		stored, err := recipes.NewRegistry[string](s, "/services").Instances(ctx, "search")
		must(t, err)
		got := here.Instance().Registered
		if got.Before(began) || len(stored) != 1 || !stored[0].Registered.Equal(got) {
			t.Errorf("registered at %v and stored %v, want one instance with a time after %v", got, stored, began)
		}
	})
}
