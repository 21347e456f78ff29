// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Workers resume after an expiry, and acknowledge finished jobs during a
// shutdown.
func TestWorkResumesAfterExpiry(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[int](source(ctx, c.Member(0)), "/app/jobs")
		some, stop := context.WithCancel(ctx)
		var mu sync.Mutex
		times := map[int]int{}
		begun, done := make(chan int, 100), make(chan error, 1)
		finish := make(chan struct{})
		go func() {
			done <- jobs.Work(some, 2, recipes.Retry[int]{}, func(ctx context.Context, m *recipes.Message[int]) error {
				mu.Lock()
				times[m.Value]++
				mu.Unlock()
				begun <- m.Value
				switch m.Value {
				case 1: // is in the middle of it when its session expires, and when it is told to stop
					<-ctx.Done()
					return fmt.Errorf("job 1: %w", ctx.Err())
				case 8: // it is told to stop, and still finishes
					<-finish
				}
				return nil
			})
		}()
		must(t, jobs.Put(ctx, 0))
		must(t, jobs.Put(ctx, 1))
		soon(t, "nobody works", begun)
		soon(t, "nobody works", begun)
		expire(t, ctx, c, 0)
		if again := soon(t, "it does not continue", begun); again != 1 {
			t.Errorf("%d is worked on, want 1", again)
		}
		other := recipes.NewQueue[int](source(ctx, c.Member(1)), "/app/jobs")
		must(t, other.Put(ctx, 8))
		soon(t, "nobody works", begun)
		time.Sleep(time.Minute)
		stop()
		close(finish)
		err := soon(t, "it does not stop", done)
		if !recipes.Ended(some, err) {
			t.Errorf("got %v, want the context's error", err)
		}
		must(t, c.Quiesce(ctx))
		left, err := other.Len(ctx)
		must(t, err)
		if left != 1 { // 1 was released; 8 is done, although ctx had ended
			t.Errorf("%d items are left, want 1", left)
		}
		m, err := other.Receive(ctx) // at once: no claim is left
		must(t, err)
		if m.Value != 1 || m.Deliveries() == 1 {
			t.Errorf("got job %d with %d deliveries, want job 1 again", m.Value, m.Deliveries())
		}
		must(t, m.Ack(ctx))
	})
}

// A failed job is retried with growing delays, and moves to the dead-letter
// queue after its last attempt.
func TestWorkRetries(t *testing.T) {
	for _, layout := range []recipes.Layout{recipes.Kazoo, recipes.Curator, recipes.CuratorDelay} {
		t.Run(layout.String(), func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				jobs, failed := recipes.NewQueue[string](source(ctx, c.Member(0)), "/app/jobs"), recipes.NewQueue[string](source(ctx, c.Member(0)), "/app/failed")
				jobs.Layout = layout
				some, stop := context.WithCancel(ctx)
				done := make(chan error, 1)
				var at []time.Duration
				var counts []int
				began := time.Now()
				go func() {
					done <- jobs.Work(some, 1, recipes.Retry[string]{After: time.Second, Times: 4, Failed: failed}, func(_ context.Context, m *recipes.Message[string]) error {
						at, counts = append(at, time.Since(began).Truncate(time.Second)), append(counts, m.Deliveries())
						return errors.New("no")
					})
				}()
				must(t, jobs.Put(ctx, "bad"))
				m, err := failed.Receive(ctx)
				must(t, err)
				if m.Value != "bad" || !slices.Equal(at, []time.Duration{0, time.Second, 3 * time.Second, 7 * time.Second}) || !slices.Equal(counts, []int{1, 2, 3, 4}) {
					t.Errorf("%q after %v, %v, want \"bad\" after [0s 1s 3s 7s], [1 2 3 4]", m.Value, at, counts)
				}
				if n, err := jobs.Len(ctx); n != 0 || err != nil {
					t.Errorf("%d are left, %v, want 0 and no error", n, err)
				}
				must(t, m.Close())
				stop()
				wants(t, soon(t, "it does not stop", done), context.Canceled)
			})
		})
	}
}

func TestWorkRejectsBadArguments(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](source(ctx, c.Member(0)), "/app/jobs")
		none := func(context.Context, *recipes.Message[string]) error { return nil }
		for _, err := range []error{
			jobs.Work(ctx, 0, recipes.Retry[string]{}, none), jobs.Work(ctx, 1, recipes.Retry[string]{}, nil),
			jobs.Work(ctx, 1, recipes.Retry[string]{Times: 1}, none), jobs.Work(ctx, 1, recipes.Retry[string]{After: -1}, none),
		} {
			wants(t, err, zk.ErrBadArguments)
		}
		s := session(t, ctx, c.Member(0))
		must(t, s.Close())
		wants(t, recipes.NewQueue[string](s, "/app/jobs").Work(ctx, 1, recipes.Retry[string]{}, none), zk.ErrClosed)
	})
}

// A job that is retried without end shows its error, and so does a lost claim.
func TestWorkLogsFailures(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](source(ctx, c.Member(0)), "/app/jobs")
		must(t, jobs.Put(ctx, "mail"))
		workUntil(t, ctx, jobs, 0, func(some context.Context) error {
			return jobs.Work(some, 1, recipes.Retry[string]{}, func(_ context.Context, m *textMessage) error {
				switch m.Deliveries() {
				case 1:
					return errors.New("wrong password")
				case 2:
					return c.Expire(ctx, m.Session())
				}
				return nil
			})
		})
		for _, want := range []string{"job failed", "wrong password", "entry-100-0000000000", "claim lost"} {
			if !log.Has(want) {
				t.Errorf("%q is not logged", want)
			}
		}
	})
}

// A job that puts itself off uses up no attempt, and its first retry is not
// later for it (Q-S9).
func TestWorkNackIsNoAttempt(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "busy"))
		var failed []time.Time
		got := workUntil(t, ctx, dead, 1, func(some context.Context) error {
			return jobs.Work(some, 1, recipes.Retry[string]{Times: 2, Failed: dead}, func(ctx context.Context, m *textMessage) error {
				switch n := m.Deliveries(); {
				case n > 4:
					failed = append(failed, time.Now())
					return errors.New("no")
				case n%2 == 0 && jobs.Layout != recipes.Curator:
					return m.Nack(ctx, time.Second)
				}
				return m.Nack(ctx, 0)
			})
		})
		wantDeadLetter(t, got[0], `"busy"`, "no", 2)
		if len(failed) != 2 || failed[1].Sub(failed[0]).Round(time.Second) != time.Second {
			t.Errorf("attempts at %v, want two, 1s apart", failed)
		}
	})
}

// The dead letter of a job that another consumer has put off blames no crash.
func TestWorkAfterNackOfAnotherConsumer(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "busy"))
		m, err := jobs.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Second))
		wantDeadLetter(t, failAll(t, ctx, jobs, dead, 1, 1)[0], `"busy"`, "put off", 1)
	})
}

// A retry waits behind the jobs that came before it was due, and goes before
// later ones (Q-S4).
func TestRetriesWaitBehindOlderJobs(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, _ *textQueue) {
		must(t, jobs.PutAll(ctx, "retry", "plain"))
		must(t, jobs.PutID(ctx, "with id", "a"))
		m, err := jobs.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Second))
		time.Sleep(2 * time.Second)
		must(t, jobs.Put(ctx, "later"))
		for _, want := range []string{"plain", "with id", "retry", "later"} {
			if got, err := jobs.Take(ctx); got != want || err != nil {
				t.Errorf("%q, %v; want %q", got, err, want)
			}
		}
	})
}

// A job with an id behind a backlog of due jobs does not make each of them scan
// that backlog.
func TestDueBacklogBeforeAnIDIsScannedOnce(t *testing.T) {
	const backlog = 400
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](source(ctx, c.Member(0)), "/app/jobs")
		for range backlog {
			must(t, putAfter(ctx, jobs, "due", time.Millisecond))
		}
		time.Sleep(time.Second)
		must(t, jobs.PutID(ctx, "with id", "a"))
		before := c.Member(0).Stats().Scanned
		for range backlog {
			if got, err := jobs.Take(ctx); got != "due" || err != nil {
				t.Fatalf("got %q, %v, want due", got, err)
			}
		}
		if n := c.Member(0).Stats().Scanned - before; n > 50*backlog {
			t.Errorf("%d znodes were scanned for %d jobs, want at most %d", n, backlog, 50*backlog)
		}
	})
}

// A release sets Times for a job that has failed as often already, or more often.
func TestLowerTimesKeepsTheLastError(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		for i, want := range []string{"card declined; then: the job has had more attempts", "card declined"} {
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "charge"}, true)
			stop := startWork(t, ctx, jobs, 1, recipes.Retry[string]{}, func(context.Context, *textMessage) error {
				return errors.New("card declined")
			})
			eventually(t, "the job does not fail twice", func() bool {
				job, _ := jobs.Job(ctx, "charge")
				return job.Attempts == 2 && job.Status == recipes.JobDelayed
			})
			stop()
			wantDeadLetter(t, failAll(t, ctx, jobs, dead, i+1, i+1)[i], `"x"`, want, 2)
		}
	})
}

// modelJob is a job, and what its function does in each delivery.
type modelJob struct {
	recipes.EnqueueOptions
	script   []string // "snooze", "fail", "give up" or "succeed"
	attempts int
	due      time.Time
	end      recipes.JobStatus
}

// modelQueue has the jobs in the order of their Enqueue. A job's value is its
// index.
type modelQueue []*modelJob

const (
	modelTimes = 3
	modelDelay = 10 * time.Second
	modelSlack = 2 * time.Second // for jitter, and for a client that moves
)

func randomJob(r *rand.Rand) *modelJob {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	j := &modelJob{EnqueueOptions: recipes.EnqueueOptions{
		OrderKey: pick("", "", "a", "b"), Key: pick("", "", "", "", "k"), Priority: 50 * (r.IntN(3) - 1),
		Delay: time.Duration(r.IntN(4)/3) * modelDelay,
	}}
	if r.IntN(2) == 0 {
		j.ID, j.Keep = fmt.Sprint(r.IntN(12)), time.Hour
	}
	for range r.IntN(4) {
		j.script = append(j.script, pick("snooze", "fail", "fail", "give up", "succeed", "succeed"))
	}
	j.script = append(j.script, "succeed")
	return j
}

func (q modelQueue) isDuplicate(j *modelJob) bool {
	return slices.ContainsFunc(q, func(o *modelJob) bool {
		return j.Key != "" && o.Key == j.Key || j.ID != "" && o.ID == j.ID && o.end == ""
	})
}

// heldUp reports whether job i must wait for an earlier one of its order key.
func (q modelQueue) heldUp(i int) bool {
	key := q[i].OrderKey
	return key != "" && slices.ContainsFunc(q[:i], func(o *modelJob) bool { return o.OrderKey == key && o.end == "" })
}

// mayStart returns why job i must not be the next one, or nil. A job that was
// prefetched may have been overtaken since, but only by one that was not free then.
func (q modelQueue) mayStart(i int, now time.Time, prefetch bool) error {
	j := q[i]
	if j.end != "" || q.heldUp(i) || now.Add(modelSlack).Before(j.due) {
		return errors.New("it has ended, is held up by its key, or is not due")
	}
	for k, o := range q {
		free := o.end == "" && !q.heldUp(k) && o.due.Add(2*modelSlack).Before(now)
		older := o.due.IsZero() && (k < i || !j.due.IsZero())
		if prefetch && (o.OrderKey != "" || !o.due.IsZero()) {
			continue
		}
		if free && (o.Priority < j.Priority || o.Priority == j.Priority && older) {
			return fmt.Errorf("job %d, %+v, goes first", k, o)
		}
	}
	return nil
}

// run plays the next step of the job's script.
func (j *modelJob) run(ctx context.Context, m *recipes.Message[int]) error {
	step := j.script[0]
	j.script = j.script[1:]
	if step == "snooze" {
		j.due = time.Now().Add(modelDelay)
		return m.Nack(ctx, modelDelay)
	}
	j.attempts++
	switch {
	case step == "succeed":
		j.end = recipes.JobDone
		return nil
	case step == "give up":
		j.end = recipes.JobFailed
		return recipes.ErrGiveUp
	case j.attempts == modelTimes:
		j.end = recipes.JobFailed
	}
	j.due = time.Now().Add(modelDelay << (j.attempts - 1))
	return errors.New("down")
}

// Q-S4, Q-S9, Q-S12 and Q-S14 to Q-S16, Q-S20 and Q-S23, with the options in random combinations.
func TestWorkFollowsTheModel(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: testsize.Pick(2, 4)}, func(t *testing.T, seed uint64) {
		bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			holdClients(c) // the jobs take minutes, and a move costs much
			s := session(t, ctx, c.Member(0))
			jobs, dead := recipes.NewQueue[int](s, "/jobs"), recipes.NewQueue[int](s, "/dead")
			model := enqueueRandomJobs(t, ctx, jobs, rand.New(rand.NewPCG(seed, 0)))
			workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
				retry := recipes.Retry[int]{After: modelDelay, Times: modelTimes, Failed: dead, Prefetch: int(seed / 2 % 2 * 10)}
				return jobs.Work(ctx, 1, retry, func(ctx context.Context, m *recipes.Message[int]) error {
					if err := model.mayStart(m.Value, time.Now(), retry.Prefetch > 0); err != nil {
						t.Errorf("got job %d, %+v, want another: %v", m.Value, model[m.Value], err)
					}
					return model[m.Value].run(ctx, m)
				})
			})
			model.checkOutcomes(t, ctx, jobs, dead)
		})
	})
}

type enqueueFunc func(context.Context, int, recipes.EnqueueOptions) (added bool, err error)

func enqueueByOps(jobs *recipes.Queue[int]) enqueueFunc {
	return func(ctx context.Context, job int, opt recipes.EnqueueOptions) (bool, error) {
		ops, err := jobs.EnqueueOps(ctx, job, opt)
		if err == nil {
			_, err = jobs.Session.(*zk.Session).Txn(ctx, ops...)
		}
		if errors.Is(err, zk.ErrNodeExists) {
			return false, nil
		}
		return err == nil, err
	}
}

// enqueueRandomJobs also cancels some of them, and may limit the queue.
func enqueueRandomJobs(t *testing.T, ctx context.Context, jobs *recipes.Queue[int], r *rand.Rand) (model modelQueue) {
	must(t, jobs.SetLimit(ctx, r.IntN(3)/2))
	for range 30 {
		j := randomJob(r)
		added, err := [...]enqueueFunc{jobs.Enqueue, enqueueByOps(jobs)}[r.IntN(2)](ctx, len(model), j.EnqueueOptions)
		if want := !model.isDuplicate(j); added != want || err != nil {
			t.Fatalf("enqueueing %+v: got %v, %v, want %v", j, added, err, want)
		}
		if !added {
			continue
		}
		model = append(model, j)
		if j.Delay > 0 {
			j.due = time.Now().Add(j.Delay)
		}
		if j.ID != "" && r.IntN(4) == 0 {
			_, err := jobs.Cancel(ctx, j.ID)
			must(t, err)
			j.end = recipes.JobCanceled
		}
	}
	return model
}

func (q modelQueue) checkOutcomes(t *testing.T, ctx context.Context, jobs, dead *recipes.Queue[int]) {
	letters := listJobs(t, ctx, dead)
	for i, j := range q {
		isDead := slices.ContainsFunc(letters, func(l recipes.Job[int]) bool { return l.Value == i })
		if j.end == "" || isDead != (j.end == recipes.JobFailed) {
			t.Errorf("job %d has ended as %q and is a dead letter: %v; want an end, and a dead letter if it failed", i, j.end, isDead)
		}
		if j.ID == "" || slices.ContainsFunc(q[i+1:], func(o *modelJob) bool { return o.ID == j.ID }) {
			continue
		}
		if got, err := jobs.Job(ctx, j.ID); got.Status != j.end || got.Attempts != j.attempts || err != nil {
			t.Errorf("job %d: got %+v, %v, want %s after %d attempts", i, got, err, j.end, j.attempts)
		}
	}
}

func TestRetryAfterChoosesTheDelayAndUsesAnAttempt(t *testing.T) {
	down := errors.New("down")
	if err := recipes.RetryAfter(time.Second, "status %d", 429); err == nil || err.Error() != "status 429" {
		t.Errorf("got %v, want the error \"status 429\"", err)
	}
	wants(t, recipes.RetryAfter(0, "%w", down), down)
	eachLayout(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, jobs, dead *textQueue) {
		holdClients(c)
		must(t, jobs.Put(ctx, "mail"))
		var at []time.Duration
		began, delays := time.Now(), []time.Duration{20 * time.Second, -time.Hour, 3 * time.Second, time.Hour}
		got := workUntil(t, ctx, dead, 1, func(ctx context.Context) error {
			retry := recipes.Retry[string]{After: time.Minute, Times: 4, Failed: dead}
			return jobs.Work(ctx, 1, retry, func(_ context.Context, m *textMessage) error {
				at = append(at, time.Since(began).Round(time.Second))
				return fmt.Errorf("smtp: %w", recipes.RetryAfter(delays[m.Attempt()-1], "%w", down))
			})
		})
		wantDeadLetter(t, got[0], `"mail"`, "smtp: down", 4)
		if want := []time.Duration{0, 20 * time.Second, 20 * time.Second, 23 * time.Second}; !slices.Equal(at, want) {
			t.Errorf("got attempts at %v, want %v", at, want)
		}
	})
}

// Q-S4
func TestRetryAtOnceStarvesNoJob(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, _ *textQueue) {
		must(t, jobs.PutAll(ctx, "retry", "other"))
		var got []string
		workUntil(t, ctx, jobs, 0, func(ctx context.Context) error {
			return jobs.Work(ctx, 1, recipes.Retry[string]{}, func(_ context.Context, m *textMessage) error {
				got = append(got, m.Value)
				if len(got) == 1 {
					return recipes.RetryAfter(0, "conflict")
				}
				return nil
			})
		})
		if want := []string{"retry", "other", "retry"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// byLength gives a job as many attempts, and seconds for each, as it has letters.
type byLength struct{}

func (byLength) TimesAndTimeout(job string) (int, time.Duration) {
	_ = job[0] // panics for an empty job
	return len(job), time.Duration(len(job)) * time.Second
}

// Q-S9
func TestPerJobReplacesTimesAndTimeout(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		do := func(ctx context.Context, _ *textMessage) error {
			deadline, _ := ctx.Deadline()
			return fmt.Errorf("had %v", time.Until(deadline).Round(time.Second))
		}
		wants(t, jobs.Work(ctx, 1, recipes.Retry[string]{PerJob: byLength{}}, do), zk.ErrBadArguments)
		must(t, jobs.PutAll(ctx, "", "a", "abcd"))
		got := workUntil(t, ctx, dead, 2, func(ctx context.Context) error {
			return jobs.Work(ctx, 1, recipes.Retry[string]{Times: 2, Timeout: time.Hour, Failed: dead, PerJob: byLength{}}, do)
		})
		wantDeadLetter(t, got[0], `"a"`, "had 1s", 1)
		wantDeadLetter(t, got[1], `"abcd"`, "had 4s", 4)
	})
}
