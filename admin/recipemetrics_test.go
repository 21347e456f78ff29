// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
)

func TestStuckJobsHaveAMetric(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		mail := recipes.NewQueue[string](s, "/mail")
		must(t, mail.PutAll(ctx, "a", "b"))
		working, stop := context.WithCancel(ctx)
		finish, done := make(chan struct{}), make(chan error)
		go func() {
			done <- mail.Work(working, 2, recipes.Retry[string]{Timeout: time.Second},
				func(context.Context, *recipes.Message[string]) error { <-finish; return nil })
		}()
		time.Sleep(10 * time.Second)
		if got := series(t, ask(h, "GET", "/metrics", "").body)[`zk_stuck_jobs{queue="/mail"}`]; got != "2" {
			t.Errorf("got %q stuck jobs, want 2", got)
		}
		close(finish)
		stop()
		<-done
	})
}

type textJob = recipes.Message[string]

// wantSamples scrapes once all goroutines wait. want has lines of an exposition.
func wantSamples(t *testing.T, h *Handler, want ...string) map[string]string {
	t.Helper()
	synctest.Wait()
	got := series(t, ask(h, "GET", "/metrics", "").wants(t, 200, "").body)
	for _, line := range want {
		if name, value, _ := strings.Cut(line, " "); got[name] != value {
			t.Errorf("%s is %q, want %s", name, got[name], value)
		}
	}
	return got
}

// wantSeconds checks that a sample is from least to most.
func wantSeconds(t *testing.T, h *Handler, name string, least, most float64) float64 {
	t.Helper()
	got, err := strconv.ParseFloat(wantSamples(t, h)[name], 64)
	if err != nil || got < least || got > most {
		t.Errorf("%s is %v, %v; want %v to %v", name, got, err, least, most)
	}
	return got
}

// runUntilStopped gives fn a second to start. stop cancels it and waits for it.
func runUntilStopped(ctx context.Context, fn func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() { fn(ctx); close(done) }()
	time.Sleep(time.Second)
	return func() { cancel(); <-done }
}

// hangOn runs a worker whose jobs last as long as their contexts.
func hangOn(ctx context.Context, q *recipes.Queue[string], retry recipes.Retry[string]) (stop func()) {
	return runUntilStopped(ctx, func(ctx context.Context) error {
		return q.Work(ctx, 1, retry, func(ctx context.Context, _ *textJob) error { <-ctx.Done(); return ctx.Err() })
	})
}

func scheduleYearly(ctx context.Context, s zk.SessionSource) (stop func()) {
	return runUntilStopped(ctx, func(ctx context.Context) error {
		return recipes.NewCron(s, "/report", recipes.Every(365*24*time.Hour)).Run(ctx, func(context.Context, *recipes.Tick) error { return nil })
	})
}

func TestRunsAreCountedByKindFromZero(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		app := recipes.NewTree(s, "/app")
		pool, slow := jobs.NewPool(app, "/q"), jobs.Kind[time.Duration]{Name: "slow", Times: 1}
		slow.Handle(pool, func(_ context.Context, j *jobs.Job[time.Duration]) error {
			time.Sleep(j.Args)
			return errors.New("no luck")
		})
		defer runUntilStopped(ctx, func(ctx context.Context) error { return pool.Work(ctx, 2) })()
		defer scheduleYearly(ctx, app)()
		wantSamples(t, h, `zk_job_runs_total{queue="/app/q",kind="slow",outcome="error"} 0`,
			`zk_job_duration_seconds_count{queue="/app/q",outcome="error"} 0`,
			`zk_cron_duration_seconds_count{schedule="/app/report",outcome="error"} 0`,
			`zk_cron_run_seconds_count{schedule="/app/report"} 0`)
		for _, took := range []time.Duration{1<<30 - 1, 1<<30 + 1} {
			_, err := slow.Enqueue(ctx, pool, took, recipes.EnqueueOptions{})
			must(t, err)
		}
		time.Sleep(5 * time.Second)
		wantSamples(t, h, `zk_job_runs_total{queue="/app/q",kind="slow",outcome="error"} 2`,
			`zk_job_duration_seconds_count{queue="/app/q",outcome="error"} 2`,
			`zk_job_run_seconds_bucket{queue="/app/q",kind="slow",le="0.268435456"} 0`,
			`zk_job_run_seconds_bucket{queue="/app/q",kind="slow",le="1.073741824"} 1`,
			`zk_job_run_seconds_bucket{queue="/app/q",kind="slow",le="4.294967296"} 2`,
			`zk_job_run_seconds_bucket{queue="/app/q",kind="slow",le="+Inf"} 2`,
			`zk_job_run_seconds_sum{queue="/app/q",kind="slow"} 2.147483648`,
			fmt.Sprint("zk_write_latency_seconds_count ", h.Member.WriteTimes().Count))
	})
}

func TestHungJobHasAnAgeUntilItIsCanceled(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		q := recipes.NewQueue[string](s, "/q")
		_, err := q.Enqueue(ctx, "export", recipes.EnqueueOptions{ID: "42"})
		must(t, err)
		defer hangOn(ctx, q, recipes.Retry[string]{})()
		time.Sleep(10 * time.Second)
		wantSeconds(t, h, `zk_job_oldest_run_seconds{queue="/q"}`, 10, 12)
		_, err = q.Cancel(ctx, "42")
		must(t, err)
		wantSamples(t, h, `zk_job_oldest_run_seconds{queue="/q"} 0`,
			`zk_job_duration_seconds_count{queue="/q",outcome="canceled"} 1`,
			`zk_job_duration_seconds_count{queue="/q",outcome="error"} 0`)
	})
}

func TestLockWaitHasAnAge(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		keyed := recipes.NewKeyedLock(s, "/app/locks")
		must(t, keyed.Lock(ctx, "a"))
		defer keyed.Unlock("a")
		// The first waits inside the process, and the second in the tree.
		for _, waiter := range []*recipes.KeyedLock{keyed, recipes.NewKeyedLock(s, "/app/locks")} {
			stop := runUntilStopped(ctx, func(ctx context.Context) error { return waiter.Lock(ctx, "a") })
			time.Sleep(10 * time.Second)
			wantSeconds(t, h, `zk_lock_oldest_wait_seconds{dir="/app/locks"}`, 10, 12)
			stop()
			wantSamples(t, h, `zk_lock_oldest_wait_seconds{dir="/app/locks"} 0`)
		}
	})
}

func TestWaitInsideAKeyedLockCountsOnce(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		keyed := recipes.NewKeyedLock(s, "/locks")
		must(t, keyed.Lock(ctx, "a"))
		runUntilStopped(ctx, func(ctx context.Context) error { return keyed.Lock(ctx, "a") })()
		time.AfterFunc(10*time.Second, func() { keyed.Unlock("a") })
		must(t, keyed.Lock(ctx, "a"))
		must(t, keyed.Unlock("a"))
		wantSamples(t, h, `zk_lock_wait_seconds_count{dir="/locks",outcome="canceled"} 1`,
			`zk_lock_wait_seconds_count{dir="/locks",outcome="ok"} 2`)
		wantSeconds(t, h, `zk_lock_acquire_seconds_sum{dir="/locks"}`, 11, 12)
	})
}

// The metric names the queue as its gauges do, and StuckJobs as its program does.
func TestStuckJobBelowATree(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		q, finish := recipes.NewQueue[string](recipes.NewTree(s, "/app"), "/q"), make(chan struct{})
		must(t, q.Put(ctx, "a"))
		defer runUntilStopped(ctx, func(ctx context.Context) error {
			return q.Work(ctx, 1, recipes.Retry[string]{Timeout: time.Second}, func(context.Context, *textJob) error { <-finish; return nil })
		})()
		defer close(finish)
		time.Sleep(10 * time.Second)
		wantSamples(t, h, `zk_stuck_jobs{queue="/app/q"} 1`)
		if got := recipes.StuckJobs(h.Member); got[q.Path] != 1 {
			t.Errorf("got %v, want 1 for %s", got, q.Path)
		}
	})
}

func TestUndecodableJobCountsOnlyWhileWorkersRefuseIt(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		const name = `zk_queue_undecodable_seconds{queue="/q"}`
		newer := recipes.NewQueue[int](s, "/q")
		must(t, newer.Put(ctx, 1))
		stop := hangOn(ctx, recipes.NewQueue[string](s, "/q"), recipes.Retry[string]{})
		time.Sleep(30 * time.Second) // four delays take 7.5 to 22.5 s
		stop()
		tried := wantSeconds(t, h, name, 7, 32)
		time.Sleep(10 * time.Second)
		wantSeconds(t, h, name, tried, tried)
		job, err := newer.Receive(ctx)
		must(t, err)
		wantSamples(t, h, name+" 0")
		must(t, job.Nack(ctx, time.Hour))
		wantSamples(t, h, name+" 0")
	})
}

func TestClosedRecipesAreReadOrCounted(t *testing.T) {
	three(t, func(t *testing.T, c *zktest.Cluster, l int) {
		ctx, auth := t.Context(), []zk.Auth{{Scheme: "digest", Cred: []byte("app:1")}}
		worker := c.Member((l + 1) % 3)
		s, err := worker.NewSession(ctx, zk.SessionConfig{Auth: auth})
		must(t, err)
		app := recipes.NewTree(s, "/app").WithACL(zk.CreatorACL()...)
		q := recipes.NewQueue[string](app, "/q")
		must(t, q.Put(ctx, "a"))
		defer hangOn(ctx, q, recipes.Retry[string]{})()
		defer scheduleYearly(ctx, app)()
		for _, m := range []*zk.Member{worker, c.Member(l)} {
			for name := range wantSamples(t, &Handler{Member: m}, `zk_recipes_omitted{kind="queue"} 1`, `zk_recipes_omitted{kind="schedule"} 1`) {
				if m != worker && strings.Contains(name, "/app") {
					t.Errorf("%s is public", name)
				}
			}
			h := &Handler{Member: m, MetricsAuth: auth}
			wantSamples(t, h, `zk_recipes_omitted{kind="queue"} 0`, `zk_recipes_omitted{kind="schedule"} 0`,
				`zk_queue_jobs{queue="/app/q"} 1`, `zk_cron_paused{schedule="/app/report"} 0`)
			ask(h, "GET", "/api/v1/queues/app/q", "").wants(t, 403, "NoAuth")
		}
		ask(&Handler{Member: worker, MetricsAuth: []zk.Auth{{Scheme: "digset"}}}, "GET", "/metrics", "").wants(t, 500, "AuthFailed")
	})
}

func TestLargeTreeHidesNoDeadLetterQueue(t *testing.T) {
	testsize.SkipByDefault(t, "it builds a tree that is too large to scan")
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		wantSamples(t, h, "zk_recipes_search_complete 1")
		var ops []zk.Op
		for i := range 5 * maxBranch {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/users/%d/%d", i/5, i%5), nil, zk.Parents))
		}
		for batch := range slices.Chunk(ops, 500) {
			_, err := s.Txn(ctx, batch...)
			must(t, err)
		}
		// The scan reaches the first. Only a worker knows of the second.
		must(t, recipes.NewQueue[string](s, "/app/queues/dead").Put(ctx, "a"))
		hidden := recipes.NewQueue[string](s, "/users/zoe/dead")
		must(t, hidden.Put(ctx, "a"))
		defer hangOn(ctx, recipes.NewQueue[string](s, "/q"), recipes.Retry[string]{Failed: hidden})()
		wantSamples(t, h, `zk_queue_jobs{queue="/app/queues/dead"} 1`, `zk_queue_jobs{queue="/users/zoe/dead"} 1`, "zk_recipes_search_complete 0")
	})
}

func TestWideTreeHidesNoQueueOfGivenUpJobs(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		user := zk.OpCreate("/users/a-", nil, zk.Sequential|zk.Parents)
		for range maxBranch / 500 {
			_, err := s.Txn(ctx, slices.Repeat([]zk.Op{user}, 500)...)
			must(t, err)
		}
		must(t, recipes.NewQueue[string](s, "/users/zoe/zk-given-up").Put(ctx, "a"))
		defer hangOn(ctx, recipes.NewQueue[string](s, "/users/zoe"), recipes.Retry[string]{})()
		wantSamples(t, h, `zk_queue_jobs{queue="/users/zoe/zk-given-up"} 1`, "zk_recipes_search_complete 0")
	})
}

func TestQueuesOfGivenUpJobsAreLeftOutFirst(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		for i := range maxLabeled {
			must(t, recipes.NewQueue[int](s, fmt.Sprintf("/a/%d/zk-given-up", i)).Put(ctx, i))
		}
		must(t, recipes.NewQueue[int](s, "/z").Put(ctx, 1))
		wantSamples(t, h, `zk_queue_jobs{queue="/z"} 1`, `zk_recipes_omitted{kind="queue"} 1`)
	})
}

func TestLocksInATreeForEachTenantShareOneLabel(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		nothing := func(context.Context, *recipes.Held) error { return nil }
		for i := range 70 { // more than get a label
			must(t, recipes.NewLock(recipes.NewTree(s, fmt.Sprint("/tenant", i)), "/locks/a").Do(ctx, nothing))
		}
		must(t, recipes.NewLock(s, "/payouts/a").Do(ctx, nothing))
		wantSamples(t, h, `zk_lock_wait_seconds_count{dir="/locks",outcome="ok"} 70`,
			`zk_lock_wait_seconds_count{dir="/payouts",outcome="ok"} 1`)
	})
}

// The metrics name queues as their gauges do. A program finds them in Timings by their Path.
func TestRunsBelowTwoTrees(t *testing.T) {
	withHandler(t, func(t *testing.T, ctx context.Context, h *Handler, s *zk.Session) {
		for _, root := range []string{"/billing", "/mail"} {
			q := recipes.NewQueue[string](recipes.NewTree(s, root), "/q")
			must(t, q.Put(ctx, "a"))
			hangOn(ctx, q, recipes.Retry[string]{})()
			wantSamples(t, h, `zk_job_duration_seconds_count{queue="`+root+`/q",outcome="canceled"} 1`)
		}
		if got := recipes.Timings(h.Member); len(got) != 1 || got[0].Path != "/q" || got[0].Durations.Count != 2 {
			t.Errorf("got %+v, want two runs of /q", got)
		}
	})
}
