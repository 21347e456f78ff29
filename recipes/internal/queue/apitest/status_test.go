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

// awaitJob returns the job once it has a status.
func awaitJob(t *testing.T, ctx context.Context, q *textQueue, id string, want recipes.JobStatus) (job recipes.Job[string]) {
	t.Helper()
	eventually(t, fmt.Sprintf("job %s is not %s", id, want), func() bool {
		job, _ = q.Job(ctx, id)
		return job.Status == want
	})
	return job
}

func wantNoJob(t *testing.T, ctx context.Context, q *textQueue, id string) {
	t.Helper()
	_, err := q.Job(ctx, id)
	wants(t, err, zk.ErrNoNode)
}

// Q-S14, with all options at once, and an id that needs escaping.
func TestJobReportsItsWholeLife(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		const id, key = "a/b,c=-d %", "k,=-/"
		opt := recipes.EnqueueOptions{ID: id, OrderKey: key, Priority: -7, Delay: time.Second, Keep: 20 * time.Second}
		wantNoJob(t, ctx, jobs, id)
		enqueue(t, ctx, jobs, "x", opt, true)
		job := awaitJob(t, ctx, jobs, id, recipes.JobDelayed)
		if job.ID != id || job.OrderKey != key || job.Priority != -7 || job.Value != "x" {
			t.Errorf("got %+v, want job x with id %q, key %q and priority -7", job, id, key)
		}
		awaitJob(t, ctx, jobs, id, recipes.JobWaiting)
		verdicts := make(chan error)
		defer startWork(t, ctx, jobs, 1, recipes.Retry[string]{}, func(ctx context.Context, m *textMessage) error {
			m.Result = []byte("result of " + m.ID())
			return <-verdicts
		})()
		awaitJob(t, ctx, jobs, id, recipes.JobRunning)
		enqueue(t, ctx, jobs, "again", opt, false)
		verdicts <- errors.New("no luck")
		job = awaitJob(t, ctx, jobs, id, recipes.JobDelayed)
		if job.Error != "no luck" || job.Attempts != 1 || job.Priority != -7 {
			t.Errorf("got %+v, want the error of one attempt, and priority -7", job)
		}
		enqueue(t, ctx, jobs, "again", opt, false)
		verdicts <- nil
		job = awaitJob(t, ctx, jobs, id, recipes.JobDone)
		if string(job.Result) != "result of "+id || job.Attempts != 2 {
			t.Errorf("got %+v, want the result of the second attempt", job)
		}
		enqueue(t, ctx, jobs, "second", opt, true)
		job = awaitJob(t, ctx, jobs, id, recipes.JobDelayed)
		if job.Result != nil || job.Error != "" {
			t.Errorf("the new job shows the old outcome: %+v", job)
		}
		verdicts <- nil
		awaitJob(t, ctx, jobs, id, recipes.JobDone)
		time.Sleep(opt.Keep)
		wantNoJob(t, ctx, jobs, id)
	})
}

// However a job ends, its id is free, and nothing stays.
func TestIDEndsWithItsJob(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		for name, end := range map[recipes.JobStatus][]func(){
			recipes.JobDone: {
				func() { _, err := jobs.Take(ctx); must(t, err) },
				func() { m, err := jobs.Receive(ctx); must(t, err); must(t, m.Ack(ctx)) },
			},
			recipes.JobCanceled: {
				func() { must(t, jobs.Delete(ctx, listJobs(t, ctx, jobs)[0].Name)) },
				func() { _, err := jobs.Cancel(ctx, "id"); must(t, err) },
			},
			recipes.JobFailed: {func() {
				must(t, dead.Delete(ctx, failAll(t, ctx, jobs, dead, 1, 1)[0].Name))
			}},
		} {
			for _, end := range end {
				enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "id", Keep: time.Minute}, true)
				end()
				awaitJob(t, ctx, jobs, "id", name)
				enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "id"}, true)
				end()
				wantNoJob(t, ctx, jobs, "id")
			}
		}
		residue(t, ctx, sc.c, "/app")
	})
}

func TestOneOfManyProducersAddsAnID(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		var added atomic.Int32
		all(t, "enqueued", 12, started(12, func(i int) error {
			ok, err := recipes.NewQueue[string](sc.s[i%2], jobs.Path).Enqueue(ctx, "x", recipes.EnqueueOptions{ID: "id"})
			if ok {
				added.Add(1)
			}
			return err
		}))
		if n := len(listJobs(t, ctx, jobs)); n != 1 || added.Load() != 1 {
			t.Errorf("%d jobs, %d reported, want 1 and 1", n, added.Load())
		}
	})
}

// Q-S15
func TestCancelStopsARunningJob(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		enqueue(t, ctx, jobs, "first", recipes.EnqueueOptions{ID: "1", OrderKey: "k", Keep: time.Hour}, true)
		enqueue(t, ctx, jobs, "second", recipes.EnqueueOptions{OrderKey: "k"}, true)
		began, causes, finish := make(chan string, 3), make(chan error, 1), make(chan struct{})
		defer startWork(t, ctx, jobs, 2, recipes.Retry[string]{Times: 1, Failed: dead}, func(ctx context.Context, m *textMessage) error {
			began <- m.Value
			if m.Value == "first" {
				<-ctx.Done()
				causes <- context.Cause(ctx)
				<-finish
			}
			return ctx.Err()
		})()
		soon(t, "the first", began)
		operator := recipes.NewQueue[string](sc.s[1], jobs.Path)
		for _, want := range []bool{true, false} {
			if canceled, err := operator.Cancel(ctx, "1"); canceled != want || err != nil {
				t.Errorf("Cancel: %v, %v, want %v", canceled, err, want)
			}
		}
		wants(t, soon(t, "the context", causes), recipes.ErrBroken)
		awaitJob(t, ctx, operator, "1", recipes.JobCanceled)
		still(t, "the key is free while the function runs", began)
		close(finish)
		if got := soon(t, "the second", began); got != "second" {
			t.Errorf("got %v, want second", got)
		}
		still(t, "a canceled job is retried", began)
		if got := listJobs(t, ctx, dead); len(got) > 0 {
			t.Errorf("dead letters: %+v, want none", got)
		}
	})
}

// Q-S15
func TestAckOfACanceledJobFreesItsOrderKey(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, _ *textQueue) {
		for _, id := range []string{"first", "second"} {
			enqueue(t, ctx, jobs, id, recipes.EnqueueOptions{ID: id, OrderKey: "k"}, true)
		}
		first, err := jobs.Receive(ctx)
		must(t, err)
		_, err = jobs.Cancel(ctx, "first")
		must(t, err)
		second := started(1, func(int) error {
			m, err := jobs.Receive(ctx)
			if err != nil {
				return err
			}
			return m.Ack(ctx)
		})
		still(t, "the key is free before the Ack", second)
		wants(t, first.Ack(ctx), recipes.ErrBroken)
		must(t, soon(t, "the second job", second))
	})
}

func TestRedriveKeepsIDAndKey(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		for _, id := range []string{"free", "reused"} {
			enqueue(t, ctx, jobs, "old", recipes.EnqueueOptions{ID: id, OrderKey: "k", Keep: time.Hour}, true)
		}
		failAll(t, ctx, jobs, dead, 1, 2)
		if job := awaitJob(t, ctx, jobs, "free", recipes.JobFailed); job.Error == "" || job.Attempts != 1 {
			t.Errorf("got %+v, want the error of one attempt", job)
		}
		enqueue(t, ctx, jobs, "new", recipes.EnqueueOptions{ID: "reused"}, true)
		if moved, err := dead.Redrive(ctx, nil); moved != 2 || err != nil {
			t.Fatalf("got %v, %v, want 2 moved", moved, err)
		}
		var got []string
		for _, j := range listJobs(t, ctx, jobs) {
			got = append(got, j.Value+" "+j.OrderKey+" "+j.ID)
		}
		if want := []string{"new  reused", "old k free", "old k "}; !slices.Equal(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
		awaitJob(t, ctx, jobs, "free", recipes.JobWaiting)
		_, err := jobs.Cancel(ctx, "free")
		must(t, err)
		awaitJob(t, ctx, jobs, "free", recipes.JobCanceled) // so it has its Keep again
	})
}

// kazoo and earlier releases do not know the records.
func TestIDsBesideOtherConsumers(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		jobs := recipes.NewQueue[string](s, "/q")
		consume := func() (name string) {
			name = names(t, ctx, s, "/q/entries")[0]
			must(t, s.Delete(ctx, "/q/entries/"+name, zk.AnyVersion))
			return name
		}
		enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "retried"}, true)
		_, err := s.Create(ctx, "/q/entries/"+strings.Replace(consume(), "=", "@9000000000000-=", 1), []byte(`"x"`), zk.Parents)
		must(t, err)
		awaitJob(t, ctx, jobs, "retried", recipes.JobDelayed)
		enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "retried"}, false)

		for range 2 {
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "consumed"}, true)
			consume()
			wantNoJob(t, ctx, jobs, "consumed")
		}
		for i := 0; i < 100 || len(names(t, ctx, s, "/q/ids")) > 10; i++ {
			if i == 3000 {
				t.Fatal("records without a job are not swept")
			}
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: fmt.Sprint(i)}, true)
			consume()
		}
		awaitJob(t, ctx, jobs, "retried", recipes.JobDelayed)
	})
}

func TestResultThatIsTooLargeDoesNotEndWork(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{MaxValueSize: 1000}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/q")
		enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: "id", Keep: time.Hour}, true)
		defer startWork(t, ctx, jobs, 1, recipes.Retry[string]{}, func(_ context.Context, m *textMessage) error {
			m.Result = make([]byte, 1000)
			return nil
		})()
		if job := awaitJob(t, ctx, jobs, "id", recipes.JobDone); job.Result != nil || !strings.Contains(job.Error, "MaxValueSize") {
			t.Errorf("got %+v, want no result, and an error that names MaxValueSize", job)
		}
	})
}

func TestBadJobOptionsChangeNothing(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{RefuseTTL: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, long := session(t, ctx, c.Member(0)), strings.Repeat("%", 513)
		jobs, curator := recipes.NewQueue[string](s, "/q"), &textQueue{Session: s, Path: "/q", Layout: recipes.Curator}
		for q, list := range map[*textQueue][]recipes.EnqueueOptions{
			jobs: {
				{ID: long}, {OrderKey: long}, {Keep: time.Hour}, {ID: "x", Keep: -1}, {ID: "x", Keep: 367 * 24 * time.Hour},
				{Priority: -101}, {Priority: 900},
			},
			curator: {{ID: "x"}, {OrderKey: "x"}, {Priority: 1}},
		} {
			for _, opt := range list {
				_, err := q.Enqueue(ctx, "x", opt)
				wants(t, err, zk.ErrBadArguments)
			}
		}
		for q, id := range map[*textQueue]string{jobs: "", curator: "x"} {
			_, err := q.Job(ctx, id)
			wants(t, err, zk.ErrBadArguments)
			_, err = q.Cancel(ctx, id)
			wants(t, err, zk.ErrBadArguments)
		}
		wants(t, jobs.SetLimit(ctx, -1), zk.ErrBadArguments)
		wants(t, curator.SetPaused(ctx, true), zk.ErrBadArguments)
		for _, retry := range []recipes.Retry[string]{{Timeout: -1}, {Grace: -1}} {
			wants(t, jobs.Work(ctx, 1, retry, func(context.Context, *textMessage) error { return nil }), zk.ErrBadArguments)
		}
		_, err := jobs.Enqueue(ctx, "x", recipes.EnqueueOptions{ID: "x", Keep: time.Hour})
		wants(t, err, zk.ErrUnimplemented)
		if left := below(t, ctx, c.Member(0), "/"); len(left) > 0 {
			t.Errorf("got %v, want no znode", left)
		}
		enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: long[1:], OrderKey: long[1:], Priority: 899}, true)
	})
}

// Q-S15: the numbers of an empty queue begin anew, so the new job gets the name
// of the canceled one.
func TestNewJobDoesNotInheritAClaim(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		opt := recipes.EnqueueOptions{ID: "export"}
		enqueue(t, ctx, jobs, "old", opt, true)
		old, err := jobs.Receive(ctx)
		must(t, err)
		defer old.Close()
		_, err = jobs.Cancel(ctx, opt.ID)
		must(t, err)
		eventually(t, "the empty directory stays", func() bool {
			_, found, err := sc.s[0].Exists(ctx, jobs.Path+"/entries")
			return err == nil && !found
		})
		enqueue(t, ctx, jobs, "new", opt, true)
		job, err := jobs.Job(ctx, opt.ID)
		if job.Status != recipes.JobWaiting || job.Claimed || err != nil {
			t.Errorf("got %+v, %v, want a waiting job", job, err)
		}
		must(t, jobs.Delete(ctx, job.Name))
	})
}

// Q-S14: a client reads a job in several round trips, and the job ends between
// each two of them.
func TestPolledJobNeverGoesBack(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		c.ClientNetwork().Latency(time.Millisecond, time.Millisecond)
		client, err := c.Client(ctx, "web")
		must(t, err)
		jobs, web := recipes.NewQueue[string](c.Member(0), "/jobs"), recipes.NewQueue[string](client, "/jobs")
		for ms := range 30 {
			id := fmt.Sprint(ms)
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: id, Keep: time.Hour}, true)
			m, err := jobs.Receive(ctx)
			must(t, err)
			done := started(1, func(int) error {
				time.Sleep(time.Duration(ms) * time.Millisecond)
				return m.Ack(ctx)
			})
			job, err := web.Job(ctx, id)
			if err != nil || job.Status != recipes.JobRunning && job.Status != recipes.JobDone {
				t.Errorf("with an Ack after %d ms: got %q, %v, want running or done", ms, job.Status, err)
			}
			all(t, "Ack", 1, done)
		}
	})
}

// Q-S14: the id always has a job or an outcome.
func TestPolledJobIsFoundWhileItsIDIsReused(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		c.ClientNetwork().Latency(time.Millisecond, time.Millisecond)
		client, err := c.Client(ctx, "web")
		must(t, err)
		jobs, web := recipes.NewQueue[string](c.Member(0), "/jobs"), recipes.NewQueue[string](client, "/jobs")
		opt := recipes.EnqueueOptions{ID: "export", Keep: time.Hour}
		enqueue(t, ctx, jobs, "x", opt, true)
		for ms := range 10 {
			_, err := jobs.Cancel(ctx, opt.ID)
			must(t, err)
			done := started(1, func(int) error {
				time.Sleep(time.Duration(ms) * time.Millisecond)
				_, err := jobs.Enqueue(ctx, "x", opt)
				return err
			})
			if _, err := web.Job(ctx, opt.ID); err != nil {
				t.Errorf("with an Enqueue after %d ms: got %v, want the old job or the new one", ms, err)
			}
			all(t, "Enqueue", 1, done)
		}
	})
}
