// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	_ "time/tzdata" // a bare machine has no zones

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/internal/recipetest"
)

// This file runs the snippets of docs/tenants.md.

// deliveries records when a handler was called for each customer.
type deliveries struct {
	mu    sync.Mutex
	times map[string][]time.Time
}

// add returns the number of the customer's calls, including this one.
func (d *deliveries) add(customer string, at time.Time) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.times == nil {
		d.times = map[string][]time.Time{}
	}
	d.times[customer] = append(d.times[customer], at)
	return len(d.times[customer])
}

func (d *deliveries) of(customer string) []time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.times[customer])
}

func enqueueEvents(t *testing.T, ctx context.Context, m *zk.Member, customer string, n int) {
	t.Helper()
	for range n {
		must(t, enqueueForTenant(ctx, source(ctx, m), customer, "event"))
	}
}

// workFor runs work for the duration d.
func workFor(t *testing.T, ctx context.Context, d time.Duration, work func(context.Context) error) {
	t.Helper()
	running, stop := context.WithTimeout(ctx, d)
	defer stop()
	wants(t, work(running), context.DeadlineExceeded)
}

// deliverSlowly delivers events that take 6 s each, for 5 s.
func deliverSlowly(t *testing.T, ctx context.Context, m *zk.Member) *deliveries {
	t.Helper()
	d := &deliveries{}
	workFor(t, ctx, 5*time.Second, func(ctx context.Context) error {
		return workForTenants(ctx, source(ctx, m), func(_ context.Context, customer, _ string) error {
			d.add(customer, time.Now())
			time.Sleep(6 * time.Second)
			return nil
		})
	})
	return d
}

func runTurns(t *testing.T, ctx context.Context, m, other *zk.Member) {
	enqueueEvents(t, ctx, other, "large", 40)
	enqueueEvents(t, ctx, other, "small", 3)
	d := deliverSlowly(t, ctx, m)
	if large, small := len(d.of("large")), len(d.of("small")); large != 13 || small != 3 {
		t.Errorf("the first jobs were %d of the large tenant and %d of the small one, want 13 and 3", large, small)
	}
}

func runTenantLimits(t *testing.T, ctx context.Context, m, other *zk.Member) {
	must(t, limitTenants(ctx, source(ctx, other)))
	enqueueEvents(t, ctx, other, "acme", 12)
	enqueueEvents(t, ctx, other, "other", 12)
	d := deliverSlowly(t, ctx, m)
	if acme, rest := len(d.of("acme")), len(d.of("other")); acme != 8 || rest != 4 {
		t.Errorf("%d and %d jobs ran at a time, want 8 and 4", acme, rest)
	}
}

func runSteerTenants(t *testing.T, ctx context.Context, m, other *zk.Member) {
	hooks, dead := recipes.NewQueue[string](m, "/app/hooks"), recipes.NewQueue[string](m, "/app/hooks-dead")
	enqueueEvents(t, ctx, m, "acme", 1)
	enqueueEvents(t, ctx, m, "zoo", 2)
	recipetest.WorkUntil(t, ctx, dead, 3, func(ctx context.Context) error {
		retry := recipes.Retry[string]{Times: 1, Failed: dead}
		return hooks.Work(ctx, 1, retry, func(context.Context, *recipes.Message[string]) error { return errEnough })
	})
	for _, customer := range []string{"acme", "zoo"} {
		enqueueEvents(t, ctx, m, customer, 1)
		job, err := hooks.Receive(ctx)
		must(t, err)
		must(t, job.Nack(ctx, time.Hour))
	}
	must(t, retryTenant(ctx, source(ctx, other), "zoo"))
	var out strings.Builder
	must(t, largestTenants(ctx, source(ctx, m), &out))
	if want := "zoo 3 0 false\nacme 1 0 false\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
	for _, job := range listJobs(t, ctx, hooks) {
		if (job.Status == recipes.JobWaiting) != (job.Tenant == "zoo") {
			t.Errorf("got %+v, want only the jobs of zoo to be due", job)
		}
	}
}

func runObeyTenant(t *testing.T, ctx context.Context, m, other *zk.Member) {
	enqueueEvents(t, ctx, other, "busy", 1)
	enqueueEvents(t, ctx, other, "", 1) // from before the service had tenants
	var d deliveries
	workFor(t, ctx, 30*time.Second, func(running context.Context) error {
		done := started(1, func(int) error {
			return obeyTenant(running, source(ctx, m), func(_ context.Context, customer, _ string) (time.Duration, error) {
				if d.add(customer, time.Now()) == 1 && customer != "calm" {
					return 20 * time.Second, nil
				}
				return 0, nil
			})
		})
		time.Sleep(5 * time.Second)
		enqueueEvents(t, ctx, other, "busy", 1)
		enqueueEvents(t, ctx, other, "calm", 1)
		return <-done
	})
	busy, calm := d.of("busy"), d.of("calm")
	if len(busy) != 3 || len(calm) != 1 || busy[1].Sub(busy[0]) < 20*time.Second || !calm[0].Before(busy[1]) {
		t.Errorf("got calls at %v and %v, want two more of the held tenant after 20 s, and the other's before them", busy, calm)
	}
	if none := d.of(""); len(none) != 2 || none[1].Sub(none[0]) < 20*time.Second {
		t.Errorf("got calls at %v for the job without a tenant, want a second one after 20 s", none)
	}
}

func runPaceTenants(t *testing.T, ctx context.Context, m, other *zk.Member) {
	customers := []string{"a", "b"}
	for _, customer := range customers {
		enqueueEvents(t, ctx, other, customer, 20)
	}
	enqueueEvents(t, ctx, other, "", 3) // from before the service had tenants
	var d deliveries
	workFor(t, ctx, 2*time.Second, func(ctx context.Context) error {
		return paceTenants(ctx, source(ctx, m), func(_ context.Context, customer, _ string) error {
			d.add(customer, time.Now())
			return nil
		})
	})
	for _, customer := range customers {
		if n := len(d.of(customer)); n < 7 || n > 10 {
			t.Errorf("tenant %s started %d jobs in 2 s, want nearly 10", customer, n)
		}
	}
	if n := len(d.of("")); n != 3 {
		t.Errorf("%d jobs without a tenant were delivered, want 3", n)
	}
}

func runDeleteTenant(t *testing.T, ctx context.Context, m, other *zk.Member) {
	hooks, dead := recipes.NewQueue[string](m, "/app/hooks"), recipes.NewQueue[string](m, "/app/hooks-dead")
	must(t, limitTenants(ctx, source(ctx, m)))
	enqueueEvents(t, ctx, m, "acme", 3)
	enqueueEvents(t, ctx, m, "other", 1)
	_, err := dead.Enqueue(ctx, "event", recipes.EnqueueOptions{Tenant: "acme"})
	must(t, err)
	must(t, hooks.Tenant("acme").Hold(ctx, time.Hour))
	for range 2 {
		must(t, deleteTenant(ctx, source(ctx, other), "acme"))
	}
	if got, err := hooks.Tenant("acme").Stats(ctx); got != (recipes.TenantStats{Limit: 4}) || err != nil {
		t.Errorf("got %+v, %v, want only the queue's limit", got, err)
	}
	if jobs, letters := listJobs(t, ctx, hooks), listJobs(t, ctx, dead); len(jobs) != 1 || len(letters) != 0 {
		t.Errorf("%v and the dead letters %v are left, want only the other tenant's job", jobs, letters)
	}
	if got := below(t, ctx, m, "/app/hooks/tenant-controls"); len(got) != 1 {
		t.Errorf("%q are left, want only the queue's limit", got)
	}
}

func runSchedules(t *testing.T, ctx context.Context, m, other *zk.Member) {
	const zone = "Asia/Tokyo"
	tokyo, err := time.LoadLocation(zone)
	must(t, err)
	first := time.Now().In(tokyo).Add(2 * time.Minute).Truncate(time.Minute)
	must(t, setSchedule(ctx, source(ctx, other), "acme", first.Hour(), first.Minute()-1, zone))
	for _, customer := range []string{"acme", "gone"} {
		must(t, setSchedule(ctx, source(ctx, other), customer, first.Hour(), first.Minute(), zone))
	}
	reports := recipes.NewQueue[Report](m, "/app/reports")
	var d deliveries
	workFor(t, ctx, 3*time.Minute, func(running context.Context) error {
		return workSchedules(running, source(ctx, m), func(job context.Context, customer string, due time.Time) error {
			d.add(customer, due)
			wants(t, setSchedule(ctx, source(ctx, other), customer, 0, 0, zone), recipes.ErrNotAcquired)
			if customer == "gone" {
				_, err := reports.Cancel(ctx, "report/gone")
				<-job.Done() // on a client, the worker could otherwise acknowledge before it learns of that
				return err
			}
			return nil
		})
	})
	if got := d.of("acme"); len(got) != 1 || !got[0].Equal(first) {
		t.Errorf("got reports for %v, want one for %v", got, first)
	}
	left := listJobs(t, ctx, reports)
	if len(left) != 1 || left[0].Tenant != "acme" || !left[0].Value.Due.Equal(first.AddDate(0, 0, 1)) {
		t.Errorf("got %+v, want only acme's report for the next day", left)
	}
	// A worker whose clock is behind does not repeat the tick.
	if next, _, err := nextRun("acme", left[0].Value); !next.Due.Equal(first.AddDate(0, 0, 2)) {
		t.Errorf("got %v, %v, want the day after", next.Due, err)
	}
}
