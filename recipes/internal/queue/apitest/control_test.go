// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Q-S16
func TestOrderKeyHoldsThroughRetries(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		for i := range 5 {
			for _, key := range []string{"a", "b"} { // later jobs are more urgent, which must not matter
				enqueue(t, ctx, jobs, fmt.Sprint(key, i), recipes.EnqueueOptions{OrderKey: key, Priority: -i}, true)
			}
		}
		var mu sync.Mutex
		runs := map[byte]string{}
		note := func(m *textMessage, what string) {
			mu.Lock()
			defer mu.Unlock()
			runs[m.Value[0]] += what
		}
		for _, s := range sc.s[:2] {
			defer startWork(t, ctx, recipes.NewQueue[string](s, jobs.Path), 3, recipes.Retry[string]{},
				func(_ context.Context, m *textMessage) error {
					note(m, "("+m.Value[1:])
					time.Sleep(10 * time.Millisecond)
					note(m, ")")
					if m.Value == "a2" && m.Deliveries() < 3 {
						return errors.New("not yet")
					}
					return nil
				})()
		}
		eventually(t, "jobs are left", func() bool { return len(listJobs(t, ctx, jobs)) == 0 })
		mu.Lock()
		defer mu.Unlock()
		if runs['a'] != "(0)(1)(2)(2)(2)(3)(4)" || runs['b'] != "(0)(1)(2)(3)(4)" {
			t.Errorf("got %q, want each key's jobs in order, and three runs of a's job 2", runs)
		}
	})
}

// Q-S17
func TestLimitAndPauseHoldForAllWorkers(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		must(t, jobs.SetLimit(ctx, 2))
		must(t, jobs.PutAll(ctx, make([]string, 20)...))
		began, finish := make(chan struct{}, 20), make(chan struct{})
		for _, s := range sc.s[:2] {
			defer startWork(t, ctx, recipes.NewQueue[string](s, jobs.Path), 4, recipes.Retry[string]{},
				func(ctx context.Context, _ *textMessage) error {
					began <- struct{}{}
					select {
					case <-finish:
					case <-ctx.Done():
					}
					return ctx.Err()
				})()
		}
		expect := func(starts, limit int, paused bool) {
			t.Helper()
			for range starts {
				soon(t, "a job starts", began)
			}
			still(t, "one more job starts", began)
			if st, err := jobs.Stats(ctx); st.Limit != limit || st.Paused != paused || err != nil {
				t.Errorf("got %+v, %v, want limit %d and paused %v", st, err, limit, paused)
			}
		}
		expect(2, 2, false)
		finish <- struct{}{}
		expect(1, 2, false)
		must(t, jobs.SetPaused(ctx, true))
		must(t, jobs.SetLimit(ctx, 3))
		finish <- struct{}{}
		expect(0, 3, true)
		must(t, jobs.SetPaused(ctx, false))
		expect(2, 3, false)
		must(t, jobs.SetLimit(ctx, 0))
		expect(5, 0, false)
	})
}

// Each consumer here has a new Queue, which would race if it could.
func TestEveryConsumerRespectsControls(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		other := func() *textQueue { return recipes.NewQueue[string](sc.s[1], jobs.Path) }
		tryTake := func(want string) {
			t.Helper()
			if got, ok, err := other().TryTake(ctx); got != want || ok != (want != "") || err != nil {
				t.Errorf("TryTake: %q, %v, %v; want %q", got, ok, err, want)
			}
		}
		taken := make(chan string, 1)
		take := func() { job, _ := other().Take(ctx); taken <- job }

		go take()
		still(t, "a job from nowhere", taken)
		must(t, jobs.SetPaused(ctx, true))
		must(t, jobs.Put(ctx, "paused"))
		tryTake("")
		still(t, "Take ignores the pause", taken)
		must(t, jobs.SetPaused(ctx, false))
		soon(t, "Take", taken)

		for _, job := range []string{"1", "2", "3"} {
			enqueue(t, ctx, jobs, job, recipes.EnqueueOptions{OrderKey: "k"}, true)
		}
		m, err := jobs.Receive(ctx)
		must(t, err)
		tryTake("")
		go take()
		still(t, "Take ignores the key", taken)
		must(t, m.Ack(ctx))
		if got := soon(t, "Take", taken); got != "2" {
			t.Errorf("got %v, want 2", got)
		}
		tryTake("3")
		residue(t, ctx, sc.c, jobs.Path)
	})
}

func TestUndecodableJobDoesNotBlockALimitedQueue(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		must(t, jobs.SetLimit(ctx, 1))
		must(t, jobs.Put(ctx, "text"))
		numbers := recipes.NewQueue[int](sc.s[1], jobs.Path)
		must(t, numbers.Put(ctx, 7))
		_, err := numbers.Receive(ctx)
		if _, bad := errors.AsType[*recipes.DecodeError](err); !bad {
			t.Fatalf("got %v, want a DecodeError", err)
		}
		if got, err := numbers.Take(ctx); got != 7 || err != nil {
			t.Fatalf("got %v, %v, want 7", got, err)
		}
		if got, err := jobs.Take(ctx); got != "text" || err != nil {
			t.Fatalf("got %v, %v, want text", got, err)
		}
	})
}

// A queue with a limit cannot skip a job, so that is postponed for an hour.
func TestPostponedJobEndsAsADeadLetter(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		jobs, dead := recipes.NewQueue[int](s, "/q"), recipes.NewQueue[int](s, "/dead")
		must(t, recipes.NewQueue[string](s, "/q").Put(ctx, "text"))
		must(t, jobs.SetLimit(ctx, 1))
		defer startWork(t, ctx, jobs, 1, recipes.Retry[int]{Times: 1, Failed: dead},
			func(context.Context, *recipes.Message[int]) error { return nil })()
		began := s.Now()
		for time.Sleep(100 * time.Millisecond); len(listJobs(t, ctx, dead)) == 0; time.Sleep(100 * time.Millisecond) {
			must(t, c.Advance(ctx, max(0, listJobs(t, ctx, jobs)[0].Due.Sub(s.Now()))))
		}
		if took := s.Now().Sub(began); took < time.Hour || took > 90*time.Minute {
			t.Errorf("a dead letter after %v, want 60 to 90 minutes", took)
		}
	})
}

func TestJobGivesUp(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		for _, retry := range []recipes.Retry[string]{{}, {Times: 5, Failed: dead}} {
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "id", Keep: time.Hour}, true)
			stop := startWork(t, ctx, jobs, 1, retry, func(context.Context, *textMessage) error {
				return fmt.Errorf("no such user: %w", recipes.ErrGiveUp)
			})
			if job := awaitJob(t, ctx, jobs, "id", recipes.JobFailed); job.Attempts != 1 || !strings.Contains(job.Error, "no such user") {
				t.Errorf("got %+v, want one attempt, with its error", job)
			}
			stop()
		}
		if got := listJobs(t, ctx, dead); len(got) != 1 || got[0].Status != recipes.JobFailed {
			t.Errorf("dead letters: %+v, want one that has failed", got)
		}
	})
}

// Q-S9
func TestJobThatGivesUpInAShutdownIsReleased(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "x"))
		for _, retry := range []recipes.Retry[string]{{}, {Times: 2, Failed: dead}} {
			began := make(chan struct{})
			stop := startWork(t, ctx, jobs, 1, retry, func(ctx context.Context, _ *textMessage) error {
				close(began)
				<-ctx.Done()
				return errors.Join(recipes.ErrGiveUp, errors.New("rpc error: canceled"))
			})
			soon(t, "the job", began)
			stop()
			if left := listJobs(t, ctx, jobs); len(left) != 1 || left[0].Attempts != 0 || left[0].Claimed {
				t.Fatalf("got %+v, want the job, unclaimed and without attempts", left)
			}
		}
	})
}

// Q-S9
func TestJobThatGivesUpOnItsOnlyAttemptRunsOnce(t *testing.T) {
	for _, name := range []string{"in a shutdown", "with a full dead-letter queue"} {
		t.Run(name, func(t *testing.T) {
			withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
				retry := recipes.Retry[string]{Times: 1, Failed: dead}
				if name == "with a full dead-letter queue" {
					dead.MaxItems = 1
					must(t, dead.Put(ctx, "in the way"))
				}
				must(t, jobs.Put(ctx, "x"))
				began := make(chan struct{}, 2)
				pay := func(ctx context.Context, _ *textMessage) error {
					began <- struct{}{}
					<-ctx.Done()
					return fmt.Errorf("%w: %w", recipes.ErrGiveUp, ctx.Err())
				}
				stop := startWork(t, ctx, jobs, 1, retry, pay)
				soon(t, "the job", began)
				stop()
				if dead.MaxItems > 0 {
					_, err := dead.Take(ctx)
					must(t, err)
				}
				stop = startWork(t, ctx, jobs, 1, retry, pay)
				time.Sleep(5 * time.Second)
				stop()
				letters := listJobs(t, ctx, dead)
				if len(began) > 0 || len(letters) != 1 || !strings.Contains(letters[0].Error, "given up") {
					t.Errorf("it ran %d more times, and the dead letters are %+v, want only one that has given up", len(began), letters)
				}
			})
		})
	}
}

func TestJobTimesOut(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "x"))
		got := workUntil(t, ctx, dead, 1, func(ctx context.Context) error {
			return jobs.Work(ctx, 1, recipes.Retry[string]{Times: 2, Failed: dead, Timeout: 3 * time.Second},
				func(ctx context.Context, _ *textMessage) error {
					began := time.Now()
					<-ctx.Done()
					if time.Since(began) != 3*time.Second {
						t.Errorf("canceled after %v, want 3s", time.Since(began))
					}
					return ctx.Err()
				})
		})
		wantDeadLetter(t, got[0], `"x"`, "deadline exceeded", 2)
	})
}

func TestJobsFinishWithinGrace(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		must(t, jobs.PutAll(ctx, "2s", "1h", "0s"))
		began := make(chan string, 3)
		stop := startWork(t, ctx, jobs, 2, recipes.Retry[string]{Grace: 5 * time.Second}, func(ctx context.Context, m *textMessage) error {
			began <- m.Value
			takes, _ := time.ParseDuration(m.Value)
			select {
			case <-time.After(takes):
			case <-ctx.Done():
			}
			return ctx.Err()
		})
		soon(t, "one", began)
		soon(t, "two", began)
		stopping := time.Now()
		stop()
		if time.Since(stopping).Truncate(time.Second) != 5*time.Second || len(began) > 0 {
			t.Errorf("it stops after %v, and has started %d more, want 5s and none", time.Since(stopping), len(began))
		}
		if left := listJobs(t, ctx, jobs); len(left) != 2 || left[0].Value != "1h" || left[0].Attempts != 0 || left[0].Claimed {
			t.Errorf(`got %+v, want two jobs, the first "1h", unclaimed and without attempts`, left)
		}
	})
}

func TestRetriesHaveJitter(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		must(t, jobs.PutAll(ctx, make([]string, 30)...))
		defer startWork(t, ctx, jobs, 30, recipes.Retry[string]{After: 1000 * time.Second},
			func(context.Context, *textMessage) error { return errors.New("down") })()
		time.Sleep(time.Second)
		seconds := map[time.Duration]bool{}
		for _, job := range listJobs(t, ctx, jobs) {
			delay := job.Due.Sub(job.Created).Round(time.Second)
			seconds[delay] = true
			if delay < 1000*time.Second || delay > 1100*time.Second {
				t.Errorf("a delay of %v, want 1000s to 1100s", delay)
			}
		}
		if len(seconds) < 10 {
			t.Errorf("30 retries in %d different seconds, want at least 10", len(seconds))
		}
	})
}

// Q-S10: a rolling deploy changes the payload, and the old worker is the faster one.
func TestOldWorkerLeavesNewJobsToNewWorkers(t *testing.T) {
	testsize.SkipByDefault(t, "it runs many jobs")
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator, recipes.CuratorDelay} {
		t.Run(layout.String(), func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				const n = 50
				slowCommits(c) // Otherwise the old worker may claim a job many times before the new one is scheduled.
				old := &textQueue{Session: source(ctx, c.Member(leader(t, ctx, c))), Path: "/jobs", Layout: layout}
				jobs := &recipes.Queue[int]{Session: source(ctx, c.Member(follower(t, ctx, c))), Path: old.Path, Layout: layout}
				defer startWork(t, ctx, old, 8, recipes.Retry[string]{Times: 1, Failed: &textQueue{Path: "/dead", Layout: layout}},
					func(context.Context, *textMessage) error { return errors.New("a number is no string") })()
				must(t, jobs.PutAll(ctx, make([]int, n)...))
				time.Sleep(10 * time.Second)
				var done atomic.Int32
				defer startWork(t, ctx, jobs, n, recipes.Retry[int]{Times: 1, Failed: &recipes.Queue[int]{Path: "/dead"}},
					func(context.Context, *recipes.Message[int]) error { done.Add(1); return nil })()
				eventually(t, "jobs are missing", func() bool { return done.Load() == n })
			})
		})
	}
}

// Q-S7: more old workers wait before the new one than an hour has postponements.
func TestUndecodableJobReachesEveryIdleWorker(t *testing.T) {
	for _, failed := range []*textQueue{nil, {Path: "/dead"}} {
		t.Run(fmt.Sprint("dead letters ", failed != nil), func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				s := session(t, ctx, c.Member(0))
				old, jobs := recipes.NewQueue[string](s, "/q"), recipes.NewQueue[int](s, "/q")
				retry := recipes.Retry[string]{Failed: failed}
				for range 20 {
					defer startWork(t, ctx, old, 2, retry, func(context.Context, *textMessage) error { return nil })()
				}
				eventually(t, "the old workers do not wait", func() bool { return len(names(t, ctx, s, "/q/waiting")) == 20 })

				// Without a new worker the job comes to rest.
				began := time.Now()
				_, err := jobs.Enqueue(ctx, 7, recipes.EnqueueOptions{ID: "new"})
				must(t, err)
				awaitJob(t, ctx, old, "new", recipes.JobDelayed)

				ran := make(chan time.Time, 1)
				defer startWork(t, ctx, jobs, 1, recipes.Retry[int]{},
					func(context.Context, *recipes.Message[int]) error { ran <- time.Now(); return nil })()
				if took := soon(t, "the new worker gets no job", ran).Sub(began); took > 10*time.Second {
					t.Errorf("the job ran after %v, want it within 10s", took)
				}
			})
		})
	}
}

// Q-S16: without Times, only a job that gives up lets the next one start.
func TestOrderKeyHoldsThroughAnOutage(t *testing.T) {
	onScene(t, 1, func(t *testing.T, ctx context.Context, sc *scene) {
		jobs, dead := recipes.NewQueue[string](sc.s[0], "/jobs"), recipes.NewQueue[string](sc.s[0], "/dead")
		for _, job := range []string{"open", "charge", "close"} {
			enqueue(t, ctx, jobs, job, recipes.EnqueueOptions{OrderKey: "a/b"}, true)
		}
		var got []string
		workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
			retry := recipes.Retry[string]{After: time.Millisecond, Failed: dead}
			return jobs.Work(ctx, 1, retry, func(ctx context.Context, m *textMessage) error {
				switch {
				case m.Deliveries() == 1:
					return m.Nack(ctx, time.Millisecond)
				case m.Value == "open" && m.Deliveries() < 9:
					return errors.New("connection refused")
				}
				got = append(got, fmt.Sprint(m.OrderKey(), " ", m.Value, " ", m.Attempt()))
				if m.Value == "charge" {
					return recipes.ErrGiveUp
				}
				return nil
			})
		})
		if got, want := strings.Join(got, ", "), "a/b open 8, a/b charge 1, a/b close 1"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if letters := listJobs(t, ctx, dead); len(letters) != 1 || letters[0].Value != "charge" {
			t.Errorf("got the dead letters %+v, want charge", letters)
		}
	})
}
