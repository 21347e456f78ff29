// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// wantTenants checks the tenants of the jobs with a status, in the order of the
// listing. Tenants are letters, as in enqueueFor.
func wantTenants(t *testing.T, ctx context.Context, q *textQueue, status recipes.JobStatus, want string) {
	t.Helper()
	got := ""
	for _, job := range withStatus(t, ctx, q, status) {
		got += job.Tenant
		if job.Tenant == "" {
			got += "-"
		}
	}
	if got != want {
		t.Errorf("%s has jobs of %q with the status %q, want %q", q.Path, got, status, want)
	}
}

// Q-S44
func TestTenantsRunNowAndPurgeLeaveOtherJobs(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		for _, name := range []string{"a", "ab", ""} {
			addRetry(t, ctx, q, "retry", recipes.EnqueueOptions{Tenant: name, OrderKey: "k"})
			enqueue(t, ctx, q, "later", recipes.EnqueueOptions{Tenant: name, Delay: time.Hour}, true)
		}
		enqueueFor(t, ctx, q, "a")
		running, err := q.Receive(ctx)
		must(t, err)
		enqueueFor(t, ctx, q, strings.Repeat("a", 200)+"b-")
		a := q.Tenant("a")
		counts(t, 200)(a.Purge(ctx, recipes.JobWaiting))
		counts(t, 1)(a.RunNow(ctx, recipes.JobRetrying))
		wantTenants(t, ctx, q, recipes.JobWaiting, "ab-")
		counts(t, 1)(a.Purge(ctx, recipes.JobDelayed))
		counts(t, 0)(a.RunNow(ctx, recipes.JobDelayed))
		counts(t, 0)(q.Tenant("unknown").Purge(ctx, recipes.JobWaiting))
		wantTenants(t, ctx, q, recipes.JobDelayed, "abab--")
		must(t, running.Ack(ctx))
	})
}

// Q-S44
func TestTenantsDeadLettersAreRedrivenInOrderAndPurged(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		dead := recipes.NewQueue[string](s, "/dead")
		var want, got []string
		for i := range 70 {
			want = append(want, fmt.Sprint(i))
			enqueue(t, ctx, q, want[i], recipes.EnqueueOptions{Tenant: "a", OrderKey: "k"}, true)
		}
		enqueue(t, ctx, q, "kept", recipes.EnqueueOptions{Tenant: "c", ID: "kept", Keep: time.Hour}, true)
		enqueueFor(t, ctx, q, "bb-")
		failAll(t, ctx, q, dead, 1, 74)
		counts(t, 2)(dead.Tenant("b").Purge(ctx, recipes.JobFailed))
		counts(t, 0)(q.Tenant("b").Purge(ctx, recipes.JobFailed))
		awaitJob(t, ctx, q, "kept", recipes.JobFailed)
		counts(t, 70)(dead.Tenant("a").Redrive(ctx, nil))
		wantValues(t, ctx, dead, "", "-", "kept")
		for _, job := range listJobs(t, ctx, q) {
			got = append(got, job.Value)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		other := recipes.NewQueue[string](s, "/other")
		counts(t, 1)(dead.Tenant("c").Redrive(ctx, other))
		wantTenants(t, ctx, other, "", "c")
	})
}

func TestTenantsBulkActionsDoNotReadOtherJobs(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
		cost := func() int64 {
			p := spend(t, ctx, c, func() {
				counts(t, 0)(q.Tenant("a").Purge(ctx, recipes.JobWaiting))
				counts(t, 0)(q.Tenant("a").RunNow(ctx, recipes.JobDelayed))
				counts(t, 0)(q.Tenant("a").Redrive(ctx, nil))
				counts(t, 0)(q.Tenant("a").Delete(ctx))
			})
			if p.Writes != 0 {
				t.Errorf("got %d writes for a tenant without jobs", p.Writes)
			}
			return p.Reads + p.Scanned
		}
		enqueueFor(t, ctx, q, "b")
		before := cost()
		enqueueFor(t, ctx, q, strings.Repeat("b", 300))
		if after := cost(); after > before+10 {
			t.Errorf("another tenant's jobs raise the reads from %d to %d", before, after)
		}
	})
}

func TestOneJobOfATenantIsCanceledByName(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		enqueueFor(t, ctx, q, "aa")
		ended := make(chan error, 2)
		defer startWork(t, ctx, q, 2, recipes.Retry[string]{}, func(ctx context.Context, _ *textMessage) error {
			<-ctx.Done()
			ended <- context.Cause(ctx)
			return ctx.Err()
		})()
		eventually(t, "the jobs do not start", func() bool { return len(withStatus(t, ctx, q, recipes.JobRunning)) == 2 })
		still(t, "a handler returns", ended)
		name := listJobs(t, ctx, q)[0].Name
		wants(t, q.Tenant("b").CancelJob(ctx, name), zk.ErrBadArguments)
		must(t, q.Tenant("a").CancelJob(ctx, name))
		wants(t, soon(t, "the handler stops", ended), recipes.ErrBroken)
		wants(t, q.Tenant("a").CancelJob(ctx, name), zk.ErrNoNode)
		still(t, "the other handler returns", ended)
		wantTenants(t, ctx, q, recipes.JobRunning, "a")
	})
}

func TestTenantsBulkActionsRejectBadArguments(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		enqueueFor(t, ctx, q, "a-")
		a, to := q.Tenant("a"), recipes.NewQueue[string](s, "/to")
		curator := &textQueue{Session: s, Path: "/curator", Layout: recipes.Curator}
		errs := []error{
			failureOf(a.Purge(ctx, "")), failureOf(a.Purge(ctx, recipes.JobRunning)), failureOf(a.Purge(ctx, recipes.JobDone)),
			failureOf(a.Purge(ctx, recipes.JobCanceled)), failureOf(a.RunNow(ctx, recipes.JobWaiting)), failureOf(a.Redrive(ctx, q)),
			failureOf(a.Delete(ctx, nil)), failureOf(a.Delete(ctx, to, curator)), failureOf(a.Delete(ctx, &textQueue{})), a.CancelJob(ctx, ""),
		}
		for _, bad := range []recipes.Tenant[string]{{}, q.Tenant(""), q.Tenant(strings.Repeat("a", 129)), curator.Tenant("a")} {
			errs = append(errs, failureOf(bad.Purge(ctx, recipes.JobWaiting)), failureOf(bad.RunNow(ctx, recipes.JobDelayed)),
				failureOf(bad.Redrive(ctx, to)), failureOf(bad.Delete(ctx)), bad.CancelJob(ctx, listJobs(t, ctx, q)[1].Name))
		}
		for _, err := range errs {
			wants(t, err, zk.ErrBadArguments)
		}
		wantTenants(t, ctx, q, "", "a-")
		wantTenantStats(t, ctx, a, recipes.TenantStats{Jobs: 1})
	})
}

func TestTenantsBulkActionsReportUnknownOutcomes(t *testing.T) {
	type tenant = recipes.Tenant[string]
	for name, change := range map[string]func(context.Context, tenant) (int, error){
		"run now": func(ctx context.Context, a tenant) (int, error) { return a.RunNow(ctx, recipes.JobDelayed) },
		"purge":   func(ctx context.Context, a tenant) (int, error) { return a.Purge(ctx, recipes.JobDelayed) },
		"redrive": func(ctx context.Context, a tenant) (int, error) { return a.Redrive(ctx, &textQueue{Path: "/to"}) },
		"delete":  func(ctx context.Context, a tenant) (int, error) { return a.Delete(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/jobs")
				for _, name := range []string{"a", "b"} {
					enqueue(t, ctx, q, "later", recipes.EnqueueOptions{Tenant: name, Delay: time.Hour}, true)
				}
				must(t, q.Tenant("a").SetPaused(ctx, true))
				c.StallDisk(0, 2*time.Second)
				brief, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				if n, err := change(brief, q.Tenant("a")); n != 0 || !zk.MaybeApplied(err) {
					t.Errorf("got %d, %v, want 0 and an error that is MaybeApplied", n, err)
				}
				time.Sleep(2 * time.Second)
				counts(t, 0)(change(ctx, q.Tenant("a")))
				wantTenants(t, ctx, q, recipes.JobDelayed, "b")
			})
		})
	}
}
