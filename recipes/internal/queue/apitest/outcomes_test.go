// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func TestOutcomesAreCountedAndPurged(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, _ *zk.Session, q *textQueue) {
		add := func(id string) { enqueue(t, ctx, q, id, recipes.EnqueueOptions{ID: id, Keep: time.Hour}, true) }
		for _, id := range []string{"a", "b"} {
			add(id)
			must(t, failureOf(q.Take(ctx)))
		}
		add("failed")
		giveUpAll(t, ctx, q)
		add("canceled")
		must(t, failureOf(q.Cancel(ctx, "canceled")))
		add("waiting")
		left := 4
		for status, n := range map[recipes.JobStatus]int{recipes.JobDone: 2, recipes.JobFailed: 1, recipes.JobCanceled: 1} {
			if st, err := q.Stats(ctx); st.Outcomes != left || st.Jobs != 1 || err != nil {
				t.Errorf("got %+v, %v, want %d outcomes and one job", st, err, left)
			}
			counts(t, n)(q.Purge(ctx, status))
			left -= n
		}
		wantNoJob(t, ctx, q, "a")
		wantValues(t, ctx, q, "", "waiting")
	})
}

func TestPurgeDeletesMoreOutcomesThanATransactionHolds(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{MaxTxnOps: 100}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s := session(t, ctx, c.Member(0))
		outcome := zk.OpCreate("/q/outcomes/id-", []byte(`{"status":"done"}`), zk.Sequential|zk.Parents)
		for range 3 {
			must(t, failureOf(s.Txn(ctx, slices.Repeat([]zk.Op{outcome}, 100)...)))
		}
		counts(t, 300)(recipes.NewQueue[string](s, "/q").Purge(ctx, recipes.JobDone))
	})
}

func TestPurgeOfDeadLettersNeedsNoAccessToOutcomes(t *testing.T) {
	for _, denied := range []zk.Perm{zk.PermRead, zk.PermDelete} {
		withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, dead *textQueue) {
			jobs := recipes.NewQueue[string](s, "/jobs")
			must(t, jobs.Put(ctx, "x"))
			failAll(t, ctx, jobs, dead, 1, 1)
			must(t, failureOf(s.Create(ctx, "/q/outcomes/id-a", []byte(`{"status":"failed"}`), zk.Parents)))
			must(t, failureOf(s.Create(ctx, "/q/outcomes/id-b", []byte(`{"status":"done"}`), 0)))
			acl := []zk.ACL{{Perm: zk.PermAll &^ denied, Scheme: "world", ID: "anyone"}}
			must(t, failureOf(s.SetACL(ctx, "/q/outcomes", acl, zk.AnyVersion)))
			counts(t, 1)(dead.Purge(ctx, recipes.JobFailed))
			wants(t, failureOf(dead.Purge(ctx, recipes.JobDone)), zk.ErrNoAuth)
		})
	}
}

// If an outcome had its job's ACL, this producer could neither get the result
// nor use the ID again.
func TestProducerReadsTheOutcomeOfAJobThatItMayNotRead(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, _ *textQueue) {
		for _, dir := range []string{"/q/entries", "/q/ids", "/q/outcomes"} {
			must(t, failureOf(s.Create(ctx, dir, nil, zk.Parents)))
		}
		producer := recipes.NewQueue[string](s.WithACL(digestACL("worker", zk.PermAll)), "/q")
		options := recipes.EnqueueOptions{ID: "a", Keep: time.Hour}
		enqueue(t, ctx, producer, "secret", options, true)
		must(t, failureOf(recipes.NewQueue[string](sessionAs(t, ctx, c, "worker"), "/q").Take(ctx)))
		if job, err := producer.Job(ctx, "a"); job.Status != recipes.JobDone {
			t.Errorf("got %+v, %v, want it done", job, err)
		}
		enqueue(t, ctx, producer, "again", options, true)
	})
}
