// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// withTenants runs fn with an empty queue, once on a member and once on a client.
func withTenants(t *testing.T, cfg zktest.Config, fn func(*testing.T, context.Context, *zk.Session, *textQueue)) {
	for _, where := range []string{"member", "client"} {
		t.Run(where, func(t *testing.T) {
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				if where == "client" {
					client, err := c.Client(ctx, "tenants")
					must(t, err)
					defer client.Close()
					s, err = client.Session(ctx)
					must(t, err)
				}
				fn(t, ctx, s, recipes.NewQueue[string](s, "/jobs"))
			})
		})
	}
}

// enqueueFor adds a job for each letter, whose value and tenant are that letter.
// The job "-" has no tenant.
func enqueueFor(t *testing.T, ctx context.Context, q *textQueue, tenants string) {
	t.Helper()
	for _, letter := range tenants {
		enqueue(t, ctx, q, string(letter), recipes.EnqueueOptions{Tenant: strings.Trim(string(letter), "-")}, true)
	}
}

func wantTenantStats(t *testing.T, ctx context.Context, tenant recipes.Tenant[string], want recipes.TenantStats) {
	t.Helper()
	if got, err := tenant.Stats(ctx); got != want || err != nil {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

// Q-S42
func TestPeekAndTakeFollowTheTenantsTurns(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		enqueueFor(t, ctx, q, "---paaaabb")
		must(t, q.Tenant("p").SetPaused(ctx, true))
		consumer, got := recipes.NewQueue[string](s, q.Path), ""
		for {
			next, found, err := consumer.Peek(ctx)
			must(t, err)
			job, ok, err := consumer.TryTake(ctx)
			if job != next || ok != found || err != nil {
				t.Fatalf("after %s, TryTake returns %q, %v, and Peek has returned %q", got, job, err, next)
			}
			if got += job; !ok {
				break
			}
		}
		if want := "-ab-ab-aa"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

// Q-S42
func TestTenantsShareTheWorkersBehindABurst(t *testing.T) {
	for _, prefetch := range []int{0, 50} {
		t.Run(fmt.Sprint("prefetch=", prefetch), func(t *testing.T) {
			withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
				enqueueFor(t, ctx, q, strings.Repeat("a", 200)+strings.Repeat("bc", 30))
				ran := make(chan string, 260)
				defer startWork(t, ctx, q, 4, recipes.Retry[string]{Prefetch: prefetch}, func(_ context.Context, m *textMessage) error {
					ran <- m.Tenant()
					time.Sleep(time.Millisecond)
					return nil
				})()
				first := ""
				for range 75 {
					first += soon(t, "a job runs", ran)
				}
				if min(strings.Count(first, "b"), strings.Count(first, "c")) < 18 {
					t.Errorf("the first jobs are those of %s, want about 25 of each tenant", first)
				}
			})
		})
	}
}

// Q-S43
func TestTenantSettingsStopOnlyTheirTenant(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		gold, held, paused := q.Tenant("g"), q.Tenant("h"), q.Tenant("p")
		must(t, errors.Join(q.SetTenantLimit(ctx, 1), gold.SetLimit(ctx, 2), paused.SetLimit(ctx, 2), paused.SetPaused(ctx, true)))
		ends := time.Now().Add(time.Minute)
		must(t, errors.Join(held.Hold(ctx, time.Second), held.Hold(ctx, time.Minute), held.Hold(ctx, time.Second), gold.Hold(ctx, 0)))
		enqueueFor(t, ctx, q, strings.Repeat("aghp-", 3))
		began := make(chan string, 15)
		defer startWork(t, ctx, q, 15, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
			began <- m.Value
			<-ctx.Done()
			return nil
		})()
		expect := func(want string) {
			t.Helper()
			var got []string
			for range want {
				got = append(got, soon(t, "a job starts", began))
			}
			if slices.Sort(got); strings.Join(got, "") != want {
				t.Errorf("the jobs %q have started, want %s", got, want)
			}
			still(t, "one more job starts", began)
		}
		expect("---agg")
		wantTenantStats(t, ctx, gold, recipes.TenantStats{Jobs: 3, Claimed: 2, Limit: 2})
		wantTenantStats(t, ctx, paused, recipes.TenantStats{Jobs: 3, Limit: 2, Paused: true})
		wantTenantStats(t, ctx, q.Tenant("unknown"), recipes.TenantStats{Limit: 1})
		if st, err := held.Stats(ctx); st.HeldUntil.Sub(ends).Abs() > time.Second || err != nil {
			t.Errorf("got %+v, %v, want a hold until %v", st, err, ends)
		}
		time.Sleep(time.Until(ends))
		expect("h")
		must(t, errors.Join(paused.Hold(ctx, time.Hour), paused.SetPaused(ctx, false)))
		expect("pp")
		must(t, errors.Join(gold.SetLimit(ctx, 0), q.SetTenantLimit(ctx, 0)))
		expect("aaghh")
	})
}

// Q-S43
func TestStoppedTenantsDoNotAgeTheQueue(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		wantAge := func(want time.Duration) {
			t.Helper()
			if st, err := q.Stats(ctx); (st.Age-want).Abs() > time.Second || err != nil {
				t.Errorf("got %+v, %v, want the age %v", st, err, want)
			}
		}
		enqueueFor(t, ctx, q, "ph")
		must(t, errors.Join(q.Tenant("p").SetPaused(ctx, true), q.Tenant("h").Hold(ctx, time.Hour)))
		time.Sleep(10 * time.Second)
		wantAge(0)
		enqueueFor(t, ctx, q, "a")
		time.Sleep(5 * time.Second)
		wantAge(5 * time.Second)
		must(t, q.Tenant("p").SetPaused(ctx, false))
		wantAge(15 * time.Second)
	})
}

// Q-S43
func TestHoldEmptiesThePrefetchBuffer(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		enqueueFor(t, ctx, q, strings.Repeat("a", 100))
		var ran atomic.Int32
		defer startWork(t, ctx, q, 1, recipes.Retry[string]{Prefetch: 50}, func(ctx context.Context, m *textMessage) error {
			if ran.Add(1) == 20 {
				must(t, q.Tenant("a").Hold(ctx, time.Hour))
				time.Sleep(time.Millisecond)
			}
			return nil
		})()
		time.Sleep(5 * time.Second)
		if st, err := q.Tenant("a").Stats(ctx); ran.Load() != 20 || st.Jobs != 80 || st.Claimed != 0 || err != nil {
			t.Errorf("%d jobs have run, leaving %+v, %v; want 20, and 80 unclaimed jobs", ran.Load(), st, err)
		}
	})
}

// Q-S44
func TestTenantStaysWithItsJob(t *testing.T) {
	const tenant = "a;b,c=d/é"
	log := new(logged)
	withTenants(t, logTo(log), func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		dead, other := recipes.NewQueue[string](s, "/dead"), recipes.NewQueue[string](s, "/other")
		wantJob := func(in *textQueue, id, key string) {
			t.Helper()
			var jobs []recipes.Job[string]
			for job, err := range in.Tenant(tenant).Jobs(ctx, "") {
				must(t, err)
				jobs = append(jobs, job)
			}
			if len(jobs) != 1 || jobs[0].Tenant != tenant || jobs[0].ID != id || jobs[0].OrderKey != key {
				t.Fatalf("%s has %+v, want one job of the tenant, with the ID %q and the order key %q", in.Path, jobs, id, key)
			}
		}
		fail := func() {
			workUntil(t, ctx, dead, 1, func(ctx context.Context) error {
				return q.Work(ctx, 1, recipes.Retry[string]{Times: 2, Failed: dead}, func(ctx context.Context, m *textMessage) error {
					if m.Tenant() != tenant || m.OrderKey() != "k" {
						t.Errorf("got the tenant %q and the order key %q", m.Tenant(), m.OrderKey())
					}
					if m.Deliveries() == 1 {
						return m.Nack(ctx, time.Second)
					}
					return errors.New("down")
				})
			})
		}
		redrive := func(to *textQueue) {
			_, err := dead.Redrive(ctx, to)
			must(t, err)
		}
		enqueue(t, ctx, q, "job", recipes.EnqueueOptions{Tenant: tenant, ID: "1", OrderKey: "k"}, true)
		fail()
		wantJob(dead, "1", "k")
		redrive(nil)
		wantJob(q, "1", "k")
		fail()
		enqueue(t, ctx, q, "newer", recipes.EnqueueOptions{ID: "1", Delay: time.Hour}, true)
		redrive(nil)
		wantJob(q, "", "k")
		fail()
		redrive(other)
		wantJob(other, "", "")
		if s.Member() != nil {
			eventually(t, "the log does not name the tenant", func() bool {
				return strings.Contains(strings.Join(log.LinesWith("job failed"), ""), `tenant="`+tenant)
			})
		}
	})
}

// Q-S44
func TestTenantsJobsAreListedAndCanceledDuringRetries(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		var want, got []string
		for i := range 70 {
			want = append(want, fmt.Sprint(i))
			enqueue(t, ctx, q, want[i], recipes.EnqueueOptions{Tenant: "a", Priority: i % 3, ID: want[i], Keep: time.Hour}, true)
		}
		enqueueFor(t, ctx, q, "b-")
		defer startWork(t, ctx, q, 4, recipes.Retry[string]{}, func(context.Context, *textMessage) error {
			time.Sleep(5 * time.Millisecond)
			return recipes.RetryAfter(100*time.Millisecond, "down")
		})()
		for after, more := "", true; more; { // in pages of 30
			more = false
			for job, err := range q.Tenant("a").Jobs(ctx, after) {
				must(t, err)
				time.Sleep(3 * time.Millisecond)
				if got, after = append(got, job.Value), job.Name; len(got)%30 == 0 {
					more = true
					break
				}
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		if n, err := q.Tenant("a").Cancel(ctx); n != 70 || err != nil {
			t.Errorf("canceled %d, %v, want 70", n, err)
		}
		awaitJob(t, ctx, q, "0", recipes.JobCanceled)
		if jobs := listJobs(t, ctx, q); len(jobs) != 2 {
			t.Errorf("got %+v, want the jobs of the others", jobs)
		}
	})
}

// Q-S44
func TestTenantsCancelStopsAHandlerWithoutAnID(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, _ *zk.Session, q *textQueue) {
		for _, after := range []time.Duration{0, time.Second} { // before and after the worker sets its watch
			enqueueFor(t, ctx, q, "a")
			began, ended := make(chan struct{}), make(chan error, 1)
			stop := startWork(t, ctx, q, 1, recipes.Retry[string]{}, func(ctx context.Context, _ *textMessage) error {
				close(began)
				<-ctx.Done()
				ended <- context.Cause(ctx)
				return ctx.Err()
			})
			<-began
			time.Sleep(after)
			_, err := q.Tenant("a").Cancel(ctx)
			must(t, err)
			wants(t, soon(t, "the handler stops", ended), recipes.ErrBroken)
			stop()
			wantTenantStats(t, ctx, q.Tenant("a"), recipes.TenantStats{})
		}
	})
}

// Q-S18, Q-S44
func TestTenantIsStoppedAndCanceledInAFullTree(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{MaxDataBytes: 1 << 20, MaxTxnOps: 24}}
	withTenants(t, cfg, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		for i := range 20 {
			enqueue(t, ctx, q, "x", recipes.EnqueueOptions{Tenant: "a", ID: fmt.Sprint(i), Keep: time.Hour}, true)
		}
		for size := 1 << 18; size > 0; size /= 4 {
			for err := error(nil); err == nil; {
				_, err = s.Create(ctx, "/fill-", make([]byte, size), zk.Sequential)
			}
		}
		a := q.Tenant("a")
		must(t, errors.Join(q.SetTenantLimit(ctx, 3), a.SetLimit(ctx, 2), a.SetPaused(ctx, true), a.Hold(ctx, time.Hour)))
		wants(t, q.Tenant("without jobs").SetLimit(ctx, 1), zk.ErrNoSpace)
		if n, err := a.Cancel(ctx); n != 20 || err != nil {
			t.Errorf("canceled %d, %v, want 20", n, err)
		}
	})
}

func TestTenantsRejectBadArguments(t *testing.T) {
	withTenants(t, zktest.Config{}, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue) {
		curator := &textQueue{Session: s, Path: "/curator", Layout: recipes.Curator}
		longest := strings.Repeat("é", 64)
		for _, tenant := range []recipes.Tenant[string]{{}, q.Tenant(""), q.Tenant(longest + "x"), curator.Tenant("a")} {
			_, counting := tenant.Stats(ctx)
			_, canceling := tenant.Cancel(ctx)
			errs := []error{counting, canceling, tenant.SetLimit(ctx, 1), tenant.SetPaused(ctx, true), tenant.Hold(ctx, time.Second), nil}
			for _, err := range tenant.Jobs(ctx, "") {
				errs[len(errs)-1] = err
			}
			for _, err := range errs {
				wants(t, err, zk.ErrBadArguments)
			}
		}
		for _, err := range []error{
			q.SetTenantLimit(ctx, -1), curator.SetTenantLimit(ctx, 1), q.Tenant("a").SetLimit(ctx, -1), q.Tenant("a").Hold(ctx, 367*24*time.Hour),
			q.CheckEnqueue(recipes.EnqueueOptions{Tenant: longest + "x"}), curator.CheckEnqueue(recipes.EnqueueOptions{Tenant: "a"}),
		} {
			wants(t, err, zk.ErrBadArguments)
		}
		if got := names(t, ctx, s, "/"); len(got) != 1 {
			t.Errorf("rejected calls have left %q", got)
		}
		long := strings.Repeat("é", 256)
		enqueue(t, ctx, q, "job", recipes.EnqueueOptions{Tenant: longest, ID: long, OrderKey: long, Delay: time.Second}, true)
		m, err := q.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Second))
		wantTenantStats(t, ctx, q.Tenant(longest), recipes.TenantStats{Jobs: 1})
	})
}

func TestTenantStatsIgnoreOtherTenantsClaims(t *testing.T) {
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[string](c.Member(0), "/jobs")
		claim := func(tenant string, n int) {
			for range n {
				_, err := q.Enqueue(ctx, "", recipes.EnqueueOptions{Tenant: tenant})
				must(t, err)
				_, err = q.Receive(ctx)
				must(t, err)
			}
		}
		_, err := q.Enqueue(ctx, "", recipes.EnqueueOptions{Tenant: "small", Delay: time.Hour})
		must(t, err)
		claim("small", 1)
		cost := func() uint64 {
			return allocatedBy(func() {
				for range 50 {
					wantTenantStats(t, ctx, q.Tenant("small"), recipes.TenantStats{Jobs: 2, Claimed: 1})
				}
			})
		}
		alone := cost()
		claim("large", 300)
		if beside := cost(); beside > 3*alone {
			t.Errorf("allocated %d bytes beside 300 claims, want about %d", beside, alone)
		}
	})
}
