// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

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
	for seed := range uint64(testsize.Pick(2, 40)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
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
