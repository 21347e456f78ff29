// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type enqueuer func(ctx context.Context, s *zk.Session, q *textQueue, job string, opt recipes.EnqueueOptions) error

// enqueuers has every way to enqueue a job with options.
var enqueuers = map[string]enqueuer{
	"Enqueue": func(ctx context.Context, _ *zk.Session, q *textQueue, job string, opt recipes.EnqueueOptions) error {
		added, err := q.Enqueue(ctx, job, opt)
		if err == nil && !added {
			return errors.New("dropped")
		}
		return err
	},
	"EnqueueOps":     committing((*textQueue).EnqueueOps),
	"PrepareEnqueue": committing((*textQueue).PrepareEnqueue),
}

func committing(build func(*textQueue, context.Context, string, recipes.EnqueueOptions) ([]zk.Op, error)) enqueuer {
	return func(ctx context.Context, s *zk.Session, q *textQueue, job string, opt recipes.EnqueueOptions) error {
		ops, err := build(q, ctx, job, opt)
		if err == nil {
			_, err = s.Txn(ctx, ops...)
		}
		return err
	}
}

func withEachEnqueuer(t *testing.T, fn func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue, add enqueuer)) {
	for name, add := range enqueuers {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				fn(t, ctx, s, recipes.NewQueue[string](s, "/jobs"), add)
			})
		})
	}
}

func wantTexts(t *testing.T, ctx context.Context, q *textQueue, want ...string) {
	t.Helper()
	var got []string
	for _, job := range listJobs(t, ctx, q) {
		got = append(got, job.Value)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got the jobs %q, want %q", got, want)
	}
}

func TestJobNeitherDropsNorReplacesAnotherTenantsJob(t *testing.T) {
	withEachEnqueuer(t, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue, add enqueuer) {
		tenants := []string{"a=", "", "b"}
		for _, tenant := range tenants {
			opt := recipes.EnqueueOptions{Key: "7", ID: "of " + tenant, Tenant: tenant}
			must(t, add(ctx, s, q, opt.ID, opt))
			enqueue(t, ctx, q, "same key", recipes.EnqueueOptions{Key: opt.Key, Tenant: tenant}, false)
			enqueue(t, ctx, q, "same id", recipes.EnqueueOptions{ID: opt.ID, Tenant: tenant}, false)
		}
		_, err := q.Receive(ctx) // a running job is no exception
		must(t, err)
		for i, tenant := range tenants {
			opt := recipes.EnqueueOptions{ID: "of " + tenants[(i+1)%len(tenants)], Tenant: tenant}
			_, direct := q.Enqueue(ctx, "other", opt)
			_, prepared := q.PrepareEnqueue(ctx, "other", opt)
			opt.Replace = true
			for _, err := range []error{direct, prepared, add(ctx, s, q, "other", opt)} {
				if !errors.Is(err, recipes.ErrMismatch) {
					t.Errorf("%+v: got %v, want ErrMismatch", opt, err)
				}
			}
		}
		wantTexts(t, ctx, q, "of a=", "of ", "of b")
	})
}

func TestReplaceLeavesNothingOfThePendingJob(t *testing.T) {
	withEachEnqueuer(t, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue, add enqueuer) {
		const id = "a/b,c;="
		q.MaxItems = 2
		must(t, add(ctx, s, q, "old", recipes.EnqueueOptions{
			ID: id, Replace: true, Keep: time.Hour, OrderKey: "k", Priority: -5, Tenant: "acme",
		}))
		must(t, q.Put(ctx, "other"))
		m, err := q.Receive(ctx)
		must(t, err)
		must(t, m.Nack(ctx, time.Hour)) // which stores a history

		must(t, add(ctx, s, q, "new", recipes.EnqueueOptions{ID: id, Replace: true, Tenant: "acme"}))
		wantTexts(t, ctx, q, "other", "new")
		job, err := q.Job(ctx, id)
		if err != nil || job.Status != recipes.JobWaiting || job.Attempts != 0 || job.OrderKey != "" || job.Priority != 0 {
			t.Errorf("got %+v, %v, want a waiting job that has only its own options", job, err)
		}
		if st, _, err := s.Exists(ctx, "/jobs/job-history/retrying"); err != nil || st.NumChildren != 0 {
			t.Errorf("got %d histories, %v, want none", st.NumChildren, err)
		}
		for range 2 {
			_, err := q.Take(ctx)
			must(t, err)
		}
		wantNoJob(t, ctx, q, id) // the old job's Keep is gone too
	})
}

func TestReplaceDoesNotWaitBehindProducersOfAFullQueue(t *testing.T) {
	withEachEnqueuer(t, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue, add enqueuer) {
		q.MaxItems = 1
		opt := recipes.EnqueueOptions{ID: "a", Replace: true}
		must(t, add(ctx, s, q, "old", opt))
		waiting, stop := context.WithTimeout(ctx, time.Minute)
		defer stop()
		blocked := started(1, func(int) error { return q.Put(waiting, "a longer job") })
		still(t, "a producer of a full queue", blocked)
		must(t, add(waiting, s, q, "new", opt))
		wantTexts(t, ctx, q, "new")
		stop()
		wants(t, <-blocked, context.Canceled)
	})
}

func TestReplaceTakesAFreeID(t *testing.T) {
	withEachEnqueuer(t, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue, add enqueuer) {
		opt := recipes.EnqueueOptions{ID: "a", Replace: true, Keep: time.Hour}
		must(t, add(ctx, s, q, "first", opt))
		running, err := q.Receive(ctx)
		must(t, err)
		_, err = q.Cancel(ctx, "a") // leaves an outcome and the claim
		must(t, err)
		must(t, add(ctx, s, q, "second", opt))
		wants(t, running.Ack(ctx), recipes.ErrBroken)
		eventually(t, "the first job's claim stays", func() bool { // the third job gets the same name
			claims, _, err := s.Exists(ctx, "/jobs/taken")
			return err == nil && claims.NumChildren == 0
		})
		must(t, s.DeleteTree(ctx, "/jobs/entries")) // leaves the record, as kazoo would
		must(t, add(ctx, s, q, "third", opt))
		must(t, add(ctx, s, q, "fourth", opt))
		wantTexts(t, ctx, q, "fourth")
		_, err = q.Take(ctx)
		must(t, err)
		awaitJob(t, ctx, q, "a", recipes.JobDone)
	})
}

func TestReplaceLeavesARunningJobAlone(t *testing.T) {
	withEachEnqueuer(t, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue, add enqueuer) {
		enqueue(t, ctx, q, "old", recipes.EnqueueOptions{ID: "a"}, true)
		running, err := q.Receive(ctx)
		must(t, err)
		opt := recipes.EnqueueOptions{ID: "a", Replace: true, Key: "k"}
		if err := add(ctx, s, q, "new", opt); !errors.Is(err, recipes.ErrNotAcquired) && !errors.Is(err, zk.ErrNodeExists) {
			t.Fatalf("got %v, want an error that says that the id is in use", err)
		}
		wantTexts(t, ctx, q, "old")
		must(t, running.AckWith(ctx, enqueueOps(t, ctx, q, "successor", opt)...)) // the failure has not used up the key
		wantTexts(t, ctx, q, "successor")
	})
}

func TestReplacingOperationsFailIfTheJobStartsBeforeTheCommit(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q, opt := recipes.NewQueue[string](s, "/jobs"), recipes.EnqueueOptions{ID: "a", Replace: true}
		enqueue(t, ctx, q, "old", opt, true)
		ops := enqueueOps(t, ctx, q, "new", opt)
		running, err := q.Receive(ctx)
		must(t, err)
		_, err = s.Txn(ctx, ops...)
		wants(t, err, zk.ErrGuard)
		added, err := q.Enqueue(ctx, "new", opt)
		if added || !errors.Is(err, recipes.ErrNotAcquired) {
			t.Errorf("got %v, %v, want ErrNotAcquired", added, err)
		}
		must(t, running.Ack(ctx))
		_, err = s.Txn(ctx, ops...)
		wants(t, err, zk.ErrGuard)
	})
}

func TestReplaceKeepsTheOldJobIfTheNewOneIsRejected(t *testing.T) {
	withEachEnqueuer(t, func(t *testing.T, ctx context.Context, s *zk.Session, q *textQueue, add enqueuer) {
		q.Codec = rawText{}
		const mail, bill = `{"kind":"mail"}`, `{"kind":"bill"}`
		opt := recipes.EnqueueOptions{ID: "a", Replace: true}
		keyed := recipes.EnqueueOptions{ID: "a", Replace: true, Key: "k"}
		must(t, add(ctx, s, q, mail, keyed))
		wants(t, add(ctx, s, q, bill, opt), recipes.ErrMismatch)
		wants(t, add(ctx, s, q, string(make([]byte, 2<<20)), opt), zk.ErrTooLarge)
		wants(t, add(ctx, s, q, mail, recipes.EnqueueOptions{Replace: true}), zk.ErrBadArguments)
		enqueue(t, ctx, q, `{"kind":"mail","args":2}`, keyed, false)
		wantTexts(t, ctx, q, mail)

		q.Layout = recipes.Curator
		wants(t, add(ctx, s, q, mail, opt), zk.ErrBadArguments)
		_, err := (&recipes.ShardedQueue[string]{Session: s, Path: "/sharded"}).Enqueue(ctx, mail, opt)
		wants(t, err, zk.ErrBadArguments)
	})
}

type rawText struct{}

func (rawText) Encode(text string) ([]byte, error) { return []byte(text), nil }
func (rawText) Decode(data []byte) (string, error) { return string(data), nil }

// A member that still sees the old job running must not report that.
func TestReplaceOnALaggingMember(t *testing.T) {
	for name, add := range enqueuers {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				at := follower(t, ctx, c)
				far, near := session(t, ctx, c.Member(at)), session(t, ctx, c.Member((at+1)%3))
				q, opt := recipes.NewQueue[string](near, "/jobs"), recipes.EnqueueOptions{ID: "a", Replace: true}
				enqueue(t, ctx, q, "old", opt, true)
				running, err := q.Receive(ctx)
				must(t, err)
				must(t, far.Sync(ctx))
				isolateMember(c, at)
				must(t, running.Nack(ctx, time.Hour))
				healCluster(c)
				must(t, add(ctx, far, recipes.NewQueue[string](far, "/jobs"), "new", opt))
				must(t, near.Sync(ctx))
				wantTexts(t, ctx, q, "new")
			})
		})
	}
}

// A member that has yet to see the old job must replace it all the same.
func TestReplaceOfAJobThatTheMemberHasNotSeen(t *testing.T) {
	for name, add := range enqueuers {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				at := follower(t, ctx, c)
				far, near := session(t, ctx, c.Member(at)), session(t, ctx, c.Member((at+1)%3))
				q, opt := recipes.NewQueue[string](near, "/jobs"), recipes.EnqueueOptions{ID: "a", Replace: true}
				isolateMember(c, at)
				enqueue(t, ctx, q, "old", opt, true)
				healCluster(c)
				must(t, add(ctx, far, recipes.NewQueue[string](far, "/jobs"), "new", opt))
				must(t, near.Sync(ctx))
				wantTexts(t, ctx, q, "new")
			})
		})
	}
}

// A schedule is a job that enqueues its successor. However a change or a
// deletion falls between its runs, no run of the old schedule follows.
func TestScheduleIsChangedAndDeletedWhileItRuns(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		type plan struct {
			Version int
			At      time.Time
		}
		worker, owner := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(1))
		plans, runs := recipes.NewQueue[plan](worker, "/plans"), recipes.NewQueue[plan](worker, "/runs")
		own, ownRuns := recipes.NewQueue[plan](owner, "/plans"), recipes.NewQueue[plan](owner, "/runs")
		next := func(p plan) (plan, recipes.EnqueueOptions) {
			after := time.Now()
			if p.At.After(after) {
				after = p.At
			}
			at, err := recipes.NextTick(recipes.Every(100*time.Millisecond), after, nil)
			if err != nil {
				t.Error(err)
			}
			return plan{p.Version, at}, recipes.EnqueueOptions{ID: "acme/report", Tenant: "acme", Replace: true, Delay: time.Until(at)}
		}
		working, stop := context.WithCancel(ctx)
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()
		workers.Go(func() {
			plans.Work(working, 2, recipes.Retry[plan]{}, func(ctx context.Context, job *recipes.Message[plan]) error {
				run, err := runs.EnqueueOps(ctx, job.Value, recipes.EnqueueOptions{Tenant: job.Tenant()})
				if err != nil {
					return err
				}
				successor, opt := next(job.Value)
				again, err := plans.EnqueueOps(ctx, successor, opt)
				if err != nil {
					return err
				}
				time.Sleep(50 * time.Millisecond)
				return job.AckWith(ctx, append(run, again...)...)
			})
		})
		// ran returns the runs since its last call.
		ran := func() (list []plan) {
			must(t, owner.Sync(ctx))
			for _, job := range listJobs(t, ctx, ownRuns) {
				list = append(list, job.Value)
				must(t, ownRuns.Delete(ctx, job.Name))
			}
			return list
		}
		refused := 0
		for version := 1; version <= 30; version++ {
			for {
				p, opt := next(plan{Version: version})
				_, err := own.Enqueue(ctx, p, opt)
				if !errors.Is(err, recipes.ErrNotAcquired) {
					must(t, err)
					break
				}
				refused++
				time.Sleep(10 * time.Millisecond)
			}
			ran()
			time.Sleep(time.Duration(300+version*10) * time.Millisecond)
			if version%3 == 0 {
				canceled, err := own.Cancel(ctx, "acme/report")
				if !canceled || err != nil {
					t.Fatalf("version %d: canceled %v, %v, want true", version, canceled, err)
				}
			}
			list := ran()
			ticks := map[int64]bool{}
			for _, p := range list {
				ticks[p.At.UnixMilli()] = true
			}
			if len(list) < 2 || len(ticks) != len(list) || slices.ContainsFunc(list, func(p plan) bool { return p.Version != version }) {
				t.Fatalf("version %d: got the runs %v, want each of its ticks once", version, list)
			}
			if version%3 == 0 {
				time.Sleep(time.Second)
				if late := ran(); len(late) > 0 {
					t.Fatalf("version %d: got the runs %v after the deletion, want none", version, late)
				}
			}
		}
		if refused == 0 {
			t.Error("no change has met a running job, want some")
		}
	})
}

// A running schedule can enqueue its successor during Tenant.Cancel. A pause
// keeps that successor from doing the same during a second call.
func TestTenantsSchedulesAreDeleted(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for i := range 3 {
			c.SlowDisk(i, time.Millisecond)
		}
		plans := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/plans")
		own := recipes.NewQueue[string](session(t, ctx, c.Member(1)), "/plans")
		working, stop := context.WithCancel(ctx)
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()
		workers.Go(func() {
			plans.Work(working, 4, recipes.Retry[string]{}, func(ctx context.Context, job *textMessage) error {
				again, err := plans.EnqueueOps(ctx, job.Value, recipes.EnqueueOptions{ID: job.ID(), Tenant: job.Tenant()})
				if err != nil {
					return err
				}
				time.Sleep(time.Duration(len(job.ID())) * time.Millisecond)
				return job.AckWith(ctx, again...)
			})
		})
		tenant := own.Tenant("acme")
		for round := range 10 {
			for _, id := range []string{"a", "bb", "ccc", "dddd"} {
				enqueue(t, ctx, own, id, recipes.EnqueueOptions{ID: id, Tenant: "acme"}, true)
			}
			time.Sleep(time.Duration(10+round) * time.Millisecond)
			must(t, tenant.SetPaused(ctx, true))
			for range 2 {
				_, err := tenant.Cancel(ctx)
				must(t, err)
			}
			must(t, tenant.SetPaused(ctx, false))
			time.Sleep(50 * time.Millisecond)
			wantTexts(t, ctx, own)
		}
	})
}
