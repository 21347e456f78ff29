// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func giveUp(context.Context, *textMessage) error {
	return fmt.Errorf("status 401: %w", recipes.ErrGiveUp)
}

// giveUpAll gives up each job of q, and returns the queue of given-up jobs.
func giveUpAll(t *testing.T, ctx context.Context, q *textQueue) *textQueue {
	t.Helper()
	workUntil(t, ctx, q, 0, func(ctx context.Context) error { return q.Work(ctx, 1, recipes.Retry[string]{}, giveUp) })
	if q.Layout == 0 || q.Layout == recipes.Kazoo {
		return recipes.NewQueue[string](q.Session, q.Path+"/zk-given-up")
	}
	return recipes.NewQueue[string](q.Session, q.Path+"-zk-given-up")
}

// withGivenUp runs fn with the queue /app/q, in a tree that enforces quotas.
func withGivenUp(t *testing.T, fn func(ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue, log *logged)) {
	var log logged
	cfg := logTo(&log)
	cfg.Base.EnforceQuota = true
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s := session(t, ctx, c.Member(0))
		fn(ctx, c, s, recipes.NewQueue[string](s, "/app/q"), &log)
	})
}

func TestGivenUpJobIsKeptAndRedriven(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, jobs, _ *textQueue) {
		holdClients(c)
		must(t, jobs.PutAll(ctx, "ada", "bob"))
		kept := giveUpAll(t, ctx, jobs)
		got := listJobs(t, ctx, kept)
		if len(got) != 2 || got[0].Source != jobs.Path {
			t.Fatalf("got %+v, want two dead letters from %s", got, jobs.Path)
		}
		wantDeadLetter(t, got[0], `"ada"`, "status 401", 1)
		counts(t, 2)(kept.Redrive(ctx, nil))
		wantValues(t, ctx, jobs, recipes.JobWaiting, "ada", "bob")
	})
}

func TestOnlyTheNewestGivenUpJobsAreKept(t *testing.T) {
	withGivenUp(t, func(ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue, log *logged) {
		must(t, recipes.NewQueue[string](s, "/app/q-dead").Put(ctx, "own"))
		must(t, recipes.NewQueue[string](s, "/app/q/zk-given-up").Put(ctx, "no dead letter"))
		for i, size := range []int{200_000, 200_000, 200_000, 600_000} {
			enqueue(t, ctx, q, strings.Repeat("x", size), recipes.EnqueueOptions{ID: fmt.Sprint("job", i)}, true)
		}
		var ids []string
		for _, job := range listJobs(t, ctx, giveUpAll(t, ctx, q)) {
			ids = append(ids, job.ID)
		}
		if want := []string{"", "job1", "job2"}; !slices.Equal(ids, want) {
			t.Errorf("got the IDs %q, want %q", ids, want)
		}
		dropped := log.LinesWith("given-up job dropped")
		if len(dropped) != 2 || !strings.Contains(dropped[0], "job0") || !strings.Contains(dropped[1], "job3") {
			t.Errorf("got %q, want the oldest job and the one that is too large", dropped)
		}
		wantValues(t, ctx, recipes.NewQueue[string](s, "/app/q-dead"), "", "own")
	})
}

func TestGivenUpJobsUseNoHardQuota(t *testing.T) {
	for limit, kept := range map[string]int{"countHardLimit=40": 0, "byteHardLimit=20000": 0, "count=40": 30, "": 30} {
		for name, layout := range map[string]recipes.Layout{"kazoo": recipes.Kazoo, "curator": recipes.Curator} {
			t.Run(limit+"/"+name, func(t *testing.T) {
				withGivenUp(t, func(ctx context.Context, c *zktest.Cluster, s *zk.Session, _ *textQueue, log *logged) {
					must(t, failureOf(s.Create(ctx, "/app", nil, 0)))
					if limit != "" {
						must(t, failureOf(s.Create(ctx, "/zookeeper/quota/app/zookeeper_limits", []byte(limit), zk.Parents)))
						must(t, failureOf(s.Create(ctx, "/zookeeper/quota/app/zookeeper_stats", nil, 0)))
					}
					client, err := c.Client(ctx, "worker")
					must(t, err)
					defer client.Close()
					q := &textQueue{Session: recipes.NewTree(client, "/app"), Path: "/q", Layout: layout}
					var dead *textQueue
					for range 30 {
						must(t, q.Put(ctx, strings.Repeat("x", 1000)))
						dead = giveUpAll(t, ctx, q)
					}
					counts(t, kept)(dead.Len(ctx))
					if n := log.Count("a hard quota applies"); n != 30-kept {
						t.Errorf("%d jobs are logged as dropped, want %d", n, 30-kept)
					}
				})
			})
		}
	}
}

func TestGivenUpJobsOfManyQueuesLeaveTheTreeFree(t *testing.T) {
	const limit = 4 << 20
	bubble(t, 1, zktest.Config{Base: zk.Config{MaxDataBytes: limit}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s := session(t, ctx, c.Member(0))
		for i := range 60 {
			q := recipes.NewQueue[string](s, fmt.Sprint("/imports/", i))
			must(t, q.Put(ctx, strings.Repeat("x", 80_000)))
			giveUpAll(t, ctx, q)
		}
		if size := c.Member(0).Stats().SizeBytes; size < limit*2/5 || size > limit*3/5 {
			t.Errorf("the tree has %d bytes, want about half of %d", size, limit)
		}
	})
}

func TestGivenUpJobThatCannotBeKeptDoesNotRunAgain(t *testing.T) {
	withGivenUp(t, func(ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue, log *logged) {
		must(t, q.Put(ctx, "x"))
		must(t, failureOf(s.Do(ctx, zk.OpCreate("/app/q/zk-given-up", nil, 0).WithACL(zk.ReadACL()...))))
		giveUpAll(t, ctx, q)
		if runs, dropped := log.Count("job failed"), log.Count("given-up job dropped"); runs != 1 || dropped != 1 {
			t.Errorf("the job ran %d times, and was logged as dropped %d times, want 1 and 1", runs, dropped)
		}
	})
}

func TestGivenUpJobsExpire(t *testing.T) {
	withGivenUp(t, func(ctx context.Context, c *zktest.Cluster, _ *zk.Session, q *textQueue, log *logged) {
		must(t, q.PutAll(ctx, "ada", "bob"))
		kept := giveUpAll(t, ctx, q)
		if n := log.Count("keep=168h"); n != 2 {
			t.Errorf("%d lines of the log say how long a job is kept, want 2", n)
		}
		wantValues(t, ctx, kept, recipes.JobFailed, "ada", "bob")
		if n := c.Member(0).Stats().TTLCreated; n != 4 {
			t.Errorf("%d znodes have a TTL, want the entry and the failure record of each job", n)
		}
	})
}

func TestGivenUpJobsAreKeptWithoutTTLs(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{RefuseTTL: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/q")
		must(t, q.Put(ctx, "ada"))
		wantValues(t, ctx, giveUpAll(t, ctx, q), recipes.JobFailed, "ada")
	})
}

func TestGivenUpJobIsKeptUnderAQuotaThatIsNotEnforced(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		must(t, q.Put(ctx, "x"))
		must(t, failureOf(s.Create(ctx, "/zookeeper/quota/q/zookeeper_limits", []byte("countHardLimit=40"), zk.Parents)))
		must(t, failureOf(s.Create(ctx, "/zookeeper/quota/q/zookeeper_stats", nil, 0)))
		counts(t, 1)(giveUpAll(t, ctx, q).Len(ctx))
	})
}
