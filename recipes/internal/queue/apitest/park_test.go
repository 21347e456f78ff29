// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// stopIntake takes away the permission to create entries in /q.
func stopIntake(t *testing.T, ctx context.Context, s *zk.Session) {
	noCreate := []zk.ACL{{Perm: zk.PermAll &^ zk.PermCreate, Scheme: "world", ID: "anyone"}}
	must(t, failureOf(s.SetACL(ctx, "/q/entries", noCreate, zk.AnyVersion)))
}

// The only worker runs the other job, and the snoozed one does not die.
func TestJobKeepsADelayThatAnACLDenies(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		must(t, q.PutAll(ctx, "fail", "snooze", "work"))
		stopIntake(t, ctx, s)
		var failures, snoozes atomic.Int64
		retry := recipes.Retry[string]{Times: 5, Failed: recipes.NewQueue[string](s, "/dead")}
		stop := startWork(t, ctx, q, 1, retry, func(ctx context.Context, m *textMessage) error {
			switch m.Value {
			case "fail":
				failures.Add(1)
				return errors.New("down")
			case "snooze":
				snoozes.Add(1)
				return m.Nack(ctx, 1500*time.Millisecond)
			}
			return nil
		})
		time.Sleep(10 * time.Second)
		stop()
		if failures.Load() != 4 || snoozes.Load() != 7 {
			t.Errorf("got %d failures and %d snoozes, want 4 and 7", failures.Load(), snoozes.Load())
		}
		wantValues(t, ctx, q, "", "fail", "snooze")
		wantValues(t, ctx, q, recipes.JobWaiting, "fail", "snooze") // Work has released them
	})
}

func TestClaimOfAParkedJobHoldsUpNoOtherJob(t *testing.T) {
	for _, event := range []string{"limit", "cancel"} {
		t.Run(event, func(t *testing.T) {
			withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
				enqueue(t, ctx, q, "first", recipes.EnqueueOptions{ID: "a", OrderKey: "k"}, true)
				enqueue(t, ctx, q, "second", recipes.EnqueueOptions{OrderKey: "k"}, true)
				stopIntake(t, ctx, s)
				retryNext(t, ctx, q, time.Hour)
				time.Sleep(time.Second)
				wantValues(t, ctx, q, recipes.JobRunning, "first")
				if event == "limit" {
					must(t, q.SetLimit(ctx, 1))
				} else {
					must(t, failureOf(q.Cancel(ctx, "a")))
				}
				brief, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				must(t, failureOf(q.Take(brief)))
			})
		})
	}
}

func TestParkedJobDoesNotBlockItsTenant(t *testing.T) {
	const tenant = "a/c me"
	limits := map[string]func(context.Context, *textQueue) error{
		"every tenant": func(ctx context.Context, q *textQueue) error { return q.SetTenantLimit(ctx, 1) },
		"this tenant":  func(ctx context.Context, q *textQueue) error { return q.Tenant(tenant).SetLimit(ctx, 1) },
	}
	for name, setLimit := range limits {
		for _, when := range []string{"before", "after"} {
			t.Run(name+" "+when, func(t *testing.T) {
				withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
					enqueue(t, ctx, q, "first", recipes.EnqueueOptions{Tenant: tenant}, true)
					enqueue(t, ctx, q, "second", recipes.EnqueueOptions{Tenant: tenant}, true)
					must(t, q.Tenant("other").SetLimit(ctx, 1))
					stopIntake(t, ctx, s)
					if when == "before" {
						must(t, setLimit(ctx, q))
					}
					retryNext(t, ctx, q, time.Hour)
					if when == "after" {
						time.Sleep(time.Second)
						wantValues(t, ctx, q, recipes.JobRunning, "first")
						must(t, setLimit(ctx, q))
					}
					brief, cancel := context.WithTimeout(ctx, time.Minute)
					defer cancel()
					must(t, failureOf(q.Take(brief)))
				})
			})
		}
	}
}

// The jobs beyond the limit lose their delay, and hold up no other job.
func TestTooManyParkedJobsStopNoWorker(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		for range 2 {
			must(t, q.PutAll(ctx, make([]string, 510)...))
		}
		must(t, q.Put(ctx, "healthy"))
		stopIntake(t, ctx, s)
		defer startWork(t, ctx, q, 1, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
			if m.Value == "healthy" || m.Deliveries() > 1 {
				return nil
			}
			return m.Nack(ctx, time.Hour)
		})()
		time.Sleep(5 * time.Second)
		counts(t, 1000)(q.Len(ctx))
	})
}

// Parked jobs leave most of a session's ephemeral znodes to its workers
// and locks.
func TestParkedJobsSpareASmallSession(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue) {
		must(t, q.PutAll(ctx, make([]string, 60)...))
		stopIntake(t, ctx, s)
		small, err := newSession(ctx, c.Member(0), zk.SessionConfig{MaxEphemerals: 50})
		must(t, err)
		worked := recipes.NewQueue[string](small, "/q")
		defer startWork(t, ctx, worked, 1, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
			if m.Deliveries() > 1 {
				return nil
			}
			return m.Nack(ctx, time.Hour)
		})()
		time.Sleep(5 * time.Second)
		counts(t, 5)(q.Len(ctx))
		must(t, failureOf(recipes.NewLock(small, "/lock").TryAcquire(ctx)))
	})
}
