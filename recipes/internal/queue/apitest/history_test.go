// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// withHistory runs fn with the queue /q.
func withHistory(t *testing.T, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue)) {
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		s := session(t, ctx, c.Member(0))
		fn(t, ctx, c, s, recipes.NewQueue[string](s, "/q"))
	})
}

// failDue fails the jobs that are due, which are then retried in a day.
func failDue(t *testing.T, ctx context.Context, q *textQueue, text string) {
	defer startWork(t, ctx, q, 4, recipes.Retry[string]{}, func(context.Context, *textMessage) error {
		return recipes.RetryAfter(24*time.Hour, "%s", text)
	})()
	time.Sleep(time.Second)
}

func histories(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	return len(slices.DeleteFunc(below(t, ctx, c.Member(0), "/q/job-history"), func(p string) bool { return !strings.Contains(p, "/job-0") }))
}

func wantRetries(t *testing.T, ctx context.Context, q *textQueue, retrying, failing int) {
	t.Helper()
	if st, err := q.Stats(ctx); st.Retrying != retrying || st.Failing != failing || err != nil {
		t.Errorf("got %+v, %v, want %d retrying and %d failing", st, err, retrying, failing)
	}
}

// oldRetryOps create a retry as earlier releases do, without a history.
func oldRetryOps(seq int) []zk.Op {
	path := fmt.Sprintf("/q/entries/entry-100-@9999999999999-%010d", seq)
	return []zk.Op{zk.OpCreate(path, []byte(`"old"`), zk.Parents), zk.OpCreate(path+"/claimed", nil, 0), zk.OpDelete(path+"/claimed", zk.AnyVersion)}
}

// addReminders adds n times 500 jobs that are due in an hour.
func addReminders(t *testing.T, ctx context.Context, s *zk.Session, n int) {
	prefix := fmt.Sprintf("/q/entries/entry-100-@%013d-", s.Now().Add(time.Hour).UnixMilli())
	for range n {
		_, err := s.Txn(ctx, slices.Repeat([]zk.Op{zk.OpCreate(prefix, []byte(`"later"`), zk.Sequential|zk.Parents)}, 500)...)
		must(t, err)
	}
}

func TestJobKeepsItsErrorAndItsAge(t *testing.T) {
	for _, id := range []string{"", "a"} {
		withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue) {
			enqueue(t, ctx, q, "x", recipes.EnqueueOptions{ID: id}, true)
			began := listJobs(t, ctx, q)[0].Created
			want := func(q *textQueue, text string) {
				t.Helper()
				if job := listJobs(t, ctx, q)[0]; job.Error != text || !job.Enqueued.Equal(began) {
					t.Errorf("got %+v, want the error %q, and enqueued at %v", job, text, began)
				}
			}
			for _, text := range []string{"one", "two", "three", "four"} {
				failDue(t, ctx, q, text)
				want(q, text)
				counts(t, 1)(q.RunNow(ctx, recipes.JobRetrying))
				want(q, text)
			}
			m, err := q.Receive(ctx)
			must(t, err)
			if m.LastError() != "four" {
				t.Errorf("got the last error %q, want four", m.LastError())
			}
			must(t, m.Nack(ctx, time.Second))
			want(q, "four")
			dead := recipes.NewQueue[string](s, "/dead")
			failAll(t, ctx, q, dead, 6, 1)
			want(dead, "cannot send x")
			if n := histories(t, ctx, c); n != 0 {
				t.Errorf("%d histories are left, want none", n)
			}
		})
	}
}

func TestHistoryEndsWithItsJob(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, _ *zk.Session, q *textQueue) {
		for how, end := range map[string]func() error{
			"Cancel": func() error { _, err := q.Cancel(ctx, "a"); return err },
			"Delete": func() error { return q.Delete(ctx, listJobs(t, ctx, q)[0].Name) },
			"Purge":  func() error { _, err := q.Purge(ctx, recipes.JobWaiting); return err },
			"Take":   func() error { _, err := q.Take(ctx); return err },
			"Ack after releases": func() error {
				for {
					m, err := q.Receive(ctx)
					must(t, err)
					if m.Attempt() == 5 {
						return m.Ack(ctx)
					}
					must(t, m.Release(ctx))
				}
			},
		} {
			addRetry(t, ctx, q, "x", recipes.EnqueueOptions{ID: "a"})
			counts(t, 1)(q.RunNow(ctx, recipes.JobRetrying))
			before := histories(t, ctx, c)
			must(t, end())
			if after := histories(t, ctx, c); before != 1 || after != 0 {
				t.Fatalf("%s: got %d histories and then %d, want 1 and 0", how, before, after)
			}
		}
	})
}

// Other consumers end most jobs, and retry one.
func TestOrphanedHistoriesAreSwept(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue) {
		must(t, q.PutAll(ctx, make([]string, 300)...))
		defer startWork(t, ctx, q, 4, recipes.Retry[string]{After: time.Hour}, func(context.Context, *textMessage) error { return errors.New("down") })()
		eventually(t, "jobs have no history", func() bool { return histories(t, ctx, c) == 300 })
		var ops []zk.Op
		for _, name := range names(t, ctx, s, "/q/entries") {
			if seq, _ := zk.Sequence(name); seq >= 30 {
				ops = append(ops, zk.OpDelete("/q/entries/"+name, zk.AnyVersion))
			}
		}
		_, err := s.Txn(ctx, append(ops, oldRetryOps(99)...)...)
		must(t, err)
		time.Sleep(130 * time.Second)
		if n, last := histories(t, ctx, c), listJobs(t, ctx, q)[30]; n != 31 || last.Error != "down" {
			t.Errorf("got %d histories and %+v, want 31 and its error", n, last)
		}
	})
}

// The numbers of an empty queue begin anew.
func TestJobDoesNotInheritAnOrphanedHistory(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		must(t, q.PutAll(ctx, "a", "b"))
		failDue(t, ctx, q, "of another job")
		must(t, s.DeleteTree(ctx, "/q/entries"))
		must(t, q.Put(ctx, "new"))
		wantRetries(t, ctx, q, 0, 0)
		began := listJobs(t, ctx, q)[0].Created
		time.Sleep(time.Second)
		m, err := q.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Hour))
		_, err = s.Txn(ctx, oldRetryOps(1)...)
		must(t, err)
		got := withStatus(t, ctx, q, recipes.JobRetrying)
		if len(got) != 2 || got[0].Error+got[1].Error != "" || !got[0].Enqueued.Equal(began) {
			t.Errorf("got %+v, want two retries without errors, the first enqueued at %v", got, began)
		}
	})
}

func TestRetryKeepsItsDelayIfAnACLRefusesItsHistory(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		_, err := s.Do(ctx, zk.OpCreate("/q", nil, 0))
		must(t, err)
		_, err = s.Do(ctx, zk.OpCreate("/q/job-history", nil, 0).WithACL(zk.ReadACL()...))
		must(t, err)
		addRetry(t, ctx, q, "x", recipes.EnqueueOptions{})
		wantValues(t, ctx, q, recipes.JobRetrying, "x")
		wantRetries(t, ctx, q, 1, 0)
	})
}

func TestStatsCountsRetriesBehindScheduledJobs(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue) {
		addReminders(t, ctx, s, testsize.Pick(12, 200))
		must(t, q.PutAll(ctx, make([]string, 30)...))
		for range 2 {
			failDue(t, ctx, q, "down")
			counts(t, 30)(q.RunNow(ctx, recipes.JobRetrying))
			wantRetries(t, ctx, q, 30, 0)
		}
		must(t, q.PutAll(ctx, make([]string, 25)...))
		failDue(t, ctx, q, "down")
		before := c.Member(0).Stats().Scanned
		wantRetries(t, ctx, q, 55, 30)
		if n := c.Member(0).Stats().Scanned - before; n > 3000 {
			t.Errorf("%d znodes were scanned, want at most 3000", n)
		}
	})
}

func TestClientListsRetriesInFewRoundTrips(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue) {
		addReminders(t, ctx, s, 6)
		must(t, q.PutAll(ctx, make([]string, 150)...))
		failDue(t, ctx, q, "down")
		_, err := s.Txn(ctx, oldRetryOps(9999)...)
		must(t, err)
		if n := len(withStatus(t, ctx, recipes.NewQueue[string](c.Member(0), "/q"), recipes.JobScheduled)); n != 3000 {
			t.Errorf("got %d scheduled jobs, want 3000", n)
		}
		c.ClientNetwork().Latency(5*time.Millisecond, 5*time.Millisecond)
		client, err := c.Client(ctx, "tool")
		must(t, err)
		tool, began := recipes.NewQueue[string](client, "/q"), time.Now()
		got := withStatus(t, ctx, tool, recipes.JobRetrying)
		counts(t, 151)(tool.RunNow(ctx, recipes.JobRetrying))
		number := func(job recipes.Job[string]) string { return job.Name[strings.LastIndex(job.Name, "-"):] }
		sorted := slices.IsSortedFunc(got, func(a, b recipes.Job[string]) int { return strings.Compare(number(a), number(b)) })
		if trips := time.Since(began) / (10 * time.Millisecond); len(got) != 151 || !sorted || trips > 150 {
			t.Errorf("got %d retries, sorted: %v, in %d round trips, want 151, sorted, in at most 150", len(got), sorted, trips)
		}
	})
}

func TestClientFindsARetryInALargeQueue(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session, q *textQueue) {
		addReminders(t, ctx, s, 21)
		must(t, q.Put(ctx, "x"))
		failDue(t, ctx, q, "down")
		must(t, s.DeleteTree(ctx, "/q/job-history")) // A full tree has no room for a history.
		c.ClientNetwork().Latency(5*time.Millisecond, 5*time.Millisecond)
		client, err := c.Client(ctx, "tool")
		must(t, err)
		began := time.Now()
		wantValues(t, ctx, recipes.NewQueue[string](client, "/q"), recipes.JobRetrying, "x")
		if trips := time.Since(began) / (10 * time.Millisecond); trips > 60 {
			t.Errorf("got %d round trips, want at most 60", trips)
		}
	})
}

// Q-S11
func TestMissingNameDoesNotStopTheOthers(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		const gone = "entry-100-0000000099.1"
		want := func(n int, err error) {
			t.Helper()
			if n != 1 || !errors.Is(err, zk.ErrNoNode) {
				t.Fatalf("got %d, %v, want 1 and ErrNoNode", n, err)
			}
		}
		addRetry(t, ctx, q, "x", recipes.EnqueueOptions{})
		want(q.RunJobsNow(ctx, recipes.JobDelayed, gone, listJobs(t, ctx, q)[0].Name))
		dead := recipes.NewQueue[string](s, "/dead")
		want(dead.RedriveJobs(ctx, nil, gone, failAll(t, ctx, q, dead, 2, 1)[0].Name))
	})
}
