// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

type (
	intRetry = recipes.Retry[int]
	intJob   = recipes.Message[int]
)

// fillQueue adds the jobs from 0 to n-1. Each even one has its number as its id.
func fillQueue(t *testing.T, ctx context.Context, q *intQueue, n int) {
	t.Helper()
	var ops []zk.Op
	for job := range n {
		var opt recipes.EnqueueOptions
		if job%2 == 0 {
			opt = recipes.EnqueueOptions{ID: fmt.Sprint(job), Keep: time.Hour}
		}
		ops = append(ops, enqueueOps(t, ctx, q, job, opt)...)
		if len(ops) > 15 || job == n-1 {
			_, err := sessionOf(t, q.Session).Txn(ctx, ops...)
			must(t, err)
			ops = nil
		}
	}
}

// runCounts counts how often each job has started.
type runCounts struct {
	mu   sync.Mutex
	runs map[int]int
}

func (c *runCounts) add(job int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs == nil {
		c.runs = map[int]int{}
	}
	c.runs[job]++
	return c.runs[job]
}

func (c *runCounts) jobs() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.runs)
}

// firstAttempts returns a function for Work that wants no job to run twice or to
// have lost an attempt.
func (c *runCounts) firstAttempts(t *testing.T) func(context.Context, *intJob) error {
	return func(_ context.Context, m *intJob) error {
		if n := c.add(m.Value); n != 1 || m.Attempt() != 1 {
			t.Errorf("job %d: got run %d and attempt %d, want the first", m.Value, n, m.Attempt())
		}
		return nil
	}
}

func awaitEmpty[T any](t *testing.T, ctx context.Context, q *recipes.Queue[T]) {
	t.Helper()
	eventually(t, "the queue does not become empty", func() bool {
		n, err := q.Len(ctx)
		return n == 0 && err == nil
	})
}

func TestPrefetchCostsAFewWritesForABacklog(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const jobs = 300
		q := newQueue(session(t, ctx, c.Member(0)))
		fillQueue(t, ctx, q, jobs)
		c.SlowDisk(0, time.Millisecond) // so that the worker is quicker than a write
		before, next, result := writesOf(c), 0, []byte{0}
		workUntil(t, ctx, q, 0, func(ctx context.Context) error {
			return q.Work(ctx, 1, intRetry{Prefetch: 100}, func(_ context.Context, m *intJob) error {
				if m.Value != next {
					t.Errorf("got job %d, want %d", m.Value, next)
				}
				next, result[0], m.Result = m.Value+1, byte(m.Value), result
				return nil
			})
		})
		if writes := writesOf(c) - before; writes > jobs/5 {
			t.Errorf("got %d writes for %d jobs, want at most %d", writes, jobs, jobs/5)
		}
		if job, err := q.Job(ctx, "200"); job.Status != recipes.JobDone || !slices.Equal(job.Result, []byte{200}) {
			t.Errorf("got %+v, %v, want a job that is done, with the result 200", job, err)
		}
		residue(t, ctx, c, "/q/waiting")
	})
}

// stuckWorker is a Work with a full buffer, whose only loop is in job stuckAt of
// stuckJobs until resume.
type stuckWorker struct {
	runCounts
	q            *intQueue
	s            *zk.Session
	job          context.Context
	resume, stop func()
}

const stuckAt, stuckJobs, stuckPrefetch = 21, 40, 8

func withStuckWorker(t *testing.T, fn func(t *testing.T, ctx context.Context, w *stuckWorker)) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c) // a move takes longer than a job stays in the buffer
		w := &stuckWorker{s: session(t, ctx, c.Member(0))}
		w.q = newQueue(session(t, ctx, c.Member(0)))
		fillQueue(t, ctx, w.q, stuckJobs)
		stuck, resumed := make(chan context.Context, 1), make(chan struct{})
		w.resume = sync.OnceFunc(func() { close(resumed) })
		w.stop = startWork(t, ctx, w.q, 1, intRetry{Prefetch: stuckPrefetch}, func(ctx context.Context, m *intJob) error {
			if m.Value == stuckAt && m.Attempt() == 1 {
				stuck <- ctx
				select {
				case <-resumed:
				case <-ctx.Done():
				}
			} else if m.Value == stuckAt {
				return nil
			}
			return w.firstAttempts(t)(ctx, m)
		})
		defer w.stop()
		w.job = soon(t, "the job does not start", stuck)
		synctest.Wait()
		if n := len(names(t, ctx, w.s, "/q/taken")) - 1; n < stuckPrefetch-1 || n > stuckPrefetch {
			t.Fatalf("got %d jobs in the buffer, want %d or one less", n, stuckPrefetch)
		}
		fn(t, ctx, w)
	})
}

func (w *stuckWorker) awaitClaims(t *testing.T, ctx context.Context, n int) {
	t.Helper()
	eventually(t, fmt.Sprintf("the queue does not have %d claims", n), func() bool {
		synctest.Wait()
		return len(names(t, ctx, w.s, "/q/taken")) == n
	})
}

// Q-S21
func TestPrefetchReturnsItsBuffer(t *testing.T) {
	for name, tc := range map[string]struct {
		cause  func(ctx context.Context, w *stuckWorker) error
		within time.Duration
		claims int
	}{
		"behind a slow job": {func(context.Context, *stuckWorker) error { return nil }, 300 * time.Millisecond, 1},
		"at a pause":        {func(ctx context.Context, w *stuckWorker) error { return w.q.SetPaused(ctx, true) }, 100 * time.Millisecond, 1},
		"at a limit":        {func(ctx context.Context, w *stuckWorker) error { return w.q.SetLimit(ctx, 5) }, 100 * time.Millisecond, 1},
		"at a shutdown":     {func(_ context.Context, w *stuckWorker) error { w.stop(); return nil }, 100 * time.Millisecond, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withStuckWorker(t, func(t *testing.T, ctx context.Context, w *stuckWorker) {
				began := time.Now()
				must(t, tc.cause(ctx, w))
				w.awaitClaims(t, ctx, tc.claims)
				if took := time.Since(began); took > tc.within {
					t.Errorf("got the buffer back after %v, want at most %v", took, tc.within)
				}
				must(t, w.q.SetPaused(ctx, false))
				defer startWork(t, ctx, newQueue(w.s), 1, intRetry{}, w.firstAttempts(t))()
				eventually(t, "another worker does not get the jobs", func() bool { return w.jobs() >= stuckJobs-1 })
				w.resume()
				awaitEmpty(t, ctx, w.q)
			})
		})
	}
}

// Q-S15
func TestPrefetchedJobIsCanceled(t *testing.T) {
	withStuckWorker(t, func(t *testing.T, ctx context.Context, w *stuckWorker) {
		if canceled, err := w.q.Cancel(ctx, fmt.Sprint(stuckAt+3)); !canceled {
			t.Fatalf("got false, %v, want the job canceled", err)
		}
		synctest.Wait()
		w.resume()
		awaitEmpty(t, ctx, w.q)
		if w.jobs() != stuckJobs-1 || w.add(stuckAt+3) != 1 {
			t.Errorf("got %d jobs, want all but the canceled one", w.jobs())
		}
	})
}

func TestPrefetchedJobLearnsThatItsClaimIsGone(t *testing.T) {
	withStuckWorker(t, func(t *testing.T, ctx context.Context, w *stuckWorker) {
		must(t, w.s.Delete(ctx, fmt.Sprintf("/q/taken/entry-100-%010d", stuckAt), zk.AnyVersion))
		soon(t, "the job's context does not end", w.job.Done())
		wants(t, context.Cause(w.job), recipes.ErrLost)
		awaitEmpty(t, ctx, w.q)
	})
}

// The job is deleted as it finishes, which fails the transaction of its batch.
func TestPrefetchAcknowledgesTheRestOfARefusedBatch(t *testing.T) {
	withStuckWorker(t, func(t *testing.T, ctx context.Context, w *stuckWorker) {
		must(t, w.s.Delete(ctx, fmt.Sprintf("/q/entries/entry-100-%010d", stuckAt+2), zk.AnyVersion))
		w.resume()
		awaitEmpty(t, ctx, w.q)
		w.awaitClaims(t, ctx, 0)
	})
}

// Q-S23: the partition begins while a batch is under way.
func TestPrefetchResumesAfterAPartition(t *testing.T) {
	for name, length := range map[string]time.Duration{"short": time.Second, "beyond the session": time.Minute} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				const jobs = 60
				at := follower(t, ctx, c)
				q := newQueue(session(t, ctx, c.Member(leader(t, ctx, c))))
				fillQueue(t, ctx, q, jobs)
				var ran runCounts
				reached, resumed := make(chan struct{}), make(chan struct{})
				defer startWork(t, ctx, newQueue(source(ctx, c.Member(at))), 1, intRetry{Prefetch: 20}, func(_ context.Context, m *intJob) error {
					if ran.add(m.Value) == 1 && m.Value == jobs/2 {
						close(reached)
						<-resumed
					}
					return nil
				})()
				soon(t, "the job does not start", reached)
				isolateMember(c, at)
				close(resumed)
				<-time.After(length)
				healCluster(c)
				awaitEmpty(t, ctx, q)
				if ran.jobs() != jobs {
					t.Errorf("got %d jobs, want %d", ran.jobs(), jobs)
				}
			})
		})
	}
}

func TestPrefetchCostsALoneJobNothing(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := newQueue(session(t, ctx, c.Member(0)))
		var ran runCounts
		defer startWork(t, ctx, q, 4, intRetry{Prefetch: 20}, ran.firstAttempts(t))()
		synctest.Wait()
		before := writesOf(c)
		for job := range 10 {
			must(t, q.Put(ctx, job))
			synctest.Wait()
		}
		if writes := writesOf(c) - before; ran.jobs() != 10 || writes > 3*10+2 {
			t.Errorf("got %d jobs for %d writes, want 10 for three each", ran.jobs(), writes)
		}
	})
}

// Q-S22
func TestPoisonJobTakesNoPrefetchedJobToTheDeadLetters(t *testing.T) {
	for name, delay := range map[string]time.Duration{"ready": 0, "delayed": time.Second} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				const jobs, poison = 20, 3
				s := session(t, ctx, c.Member(0))
				q, dead := newQueue(s), recipes.NewQueue[int](s, "/dead")
				for job := range jobs {
					_, err := q.Enqueue(ctx, job, recipes.EnqueueOptions{Delay: delay})
					must(t, err)
				}
				<-time.After(delay)
				var ran runCounts
				for left := jobs; left > 0; left, _ = q.Len(ctx) {
					for range 15 { // so that the next worker is prefetching when it meets the poison
						_, err := q.Enqueue(ctx, 0, recipes.EnqueueOptions{Priority: -1})
						must(t, err)
					}
					own := session(t, ctx, c.Member(0))
					some, stop := context.WithTimeout(ctx, 5*time.Second)
					newQueue(own).Work(some, 1, intRetry{Prefetch: 20, Times: 2, Failed: dead}, func(_ context.Context, m *intJob) error {
						ran.add(m.Value)
						if m.Value == poison {
							synctest.Wait() // for the buffer to fill
							return own.Close()
						}
						return nil
					})
					stop()
				}
				letters := listJobs(t, ctx, dead)
				if len(letters) != 1 || letters[0].Value != poison || ran.jobs() != jobs {
					t.Errorf("got %d jobs and the dead letters %+v, want %d and only job %d", ran.jobs(), letters, jobs, poison)
				}
			})
		})
	}
}

// Q-S22: a later attempt neither waits in the buffer, nor for its acknowledgement.
func TestOnlyFirstAttemptsAreHeld(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const fresh, retried = 40, 20
		s := session(t, ctx, c.Member(0))
		q := newQueue(s)
		must(t, q.PutAll(ctx, make([]int, fresh+retried)...))
		isRetried := map[string]bool{}
		for _, name := range names(t, ctx, s, "/q/entries")[fresh/2:][:retried] {
			isRetried[name] = true
			mark := "/q/entries/" + name + "/claimed"
			_, err := s.Txn(ctx, zk.OpCreate(mark, nil, 0), zk.OpDelete(mark, zk.AnyVersion))
			must(t, err)
		}
		c.SlowDisk(0, 5*time.Millisecond)
		retry := intRetry{Prefetch: 20, Times: 2, Failed: recipes.NewQueue[int](s, "/dead")}
		most := 0
		workUntil(t, ctx, q, 0, func(ctx context.Context) error {
			return q.Work(ctx, 1, retry, func(ctx context.Context, m *intJob) error {
				<-time.After(time.Millisecond)
				claims := names(t, ctx, s, "/q/taken")
				most = max(most, len(claims))
				for _, name := range claims {
					if isRetried[name] && !strings.HasSuffix(m.Path(), name) {
						t.Errorf("%s runs while %s is claimed for its last attempt, want it free", m.Path(), name)
					}
				}
				return nil
			})
		})
		if most < 4 {
			t.Errorf("got at most %d claims, want a buffer", most)
		}
	})
}

// markAttempted uses up an attempt of each job of /q for whose place retried is
// true.
func markAttempted(t *testing.T, ctx context.Context, s *zk.Session, retried func(i int) bool) {
	t.Helper()
	var ops []zk.Op
	for i, name := range names(t, ctx, s, "/q/entries") {
		if mark := "/q/entries/" + name + "/claimed"; retried(i) {
			ops = append(ops, zk.OpCreate(mark, nil, 0), zk.OpDelete(mark, zk.AnyVersion))
		}
	}
	_, err := s.Txn(ctx, ops...)
	must(t, err)
}

// Without Prefetch, the 8 workers would need 50 flushes.
func TestRetriesDoNotEndPrefetching(t *testing.T) {
	const jobs, workers = 400, 8
	for name, k := range map[string]struct {
		every           int
		writes, flushes int
	}{"a tenth": {10, jobs / 4, 40}, "all": {1, jobs * 11 / 10, 70}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				s := session(t, ctx, c.Member(0))
				q := newQueue(s)
				must(t, q.PutAll(ctx, make([]int, jobs)...))
				markAttempted(t, ctx, s, func(i int) bool { return i >= 20 && i%k.every == 0 })
				writes, took := drainCost(t, ctx, c, q, jobs, workers, 200)
				t.Log(writes, took)
				if want := time.Duration(k.flushes) * time.Millisecond; writes > int64(k.writes) || took > want {
					t.Errorf("got %d writes in %v, want at most %d in %v", writes, took, k.writes, want)
				}
			})
		})
	}
}

// Q-S22: there is a worker for every retry that is claimed.
func TestRetriesAreClaimedOnlyForWaitingWorkers(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs, workers = 150, 3
		s := session(t, ctx, c.Member(0))
		q := newQueue(s)
		must(t, q.PutAll(ctx, make([]int, jobs)...))
		markAttempted(t, ctx, s, func(i int) bool { return i%5 == 4 })
		c.SlowDisk(0, 5*time.Millisecond)
		workUntil(t, ctx, q, 0, func(ctx context.Context) error {
			return q.Work(ctx, workers, intRetry{Prefetch: 50}, func(ctx context.Context, m *intJob) error {
				claim, _, err := s.Exists(ctx, m.Path())
				// The write of a claim may wait for one flush, and then takes another.
				if age := s.Now().Sub(claim.Ctime); m.Attempt() > 1 && age > 12*time.Millisecond {
					t.Errorf("a retry starts %v after its claim, want no wait", age)
				}
				<-time.After(4 * time.Millisecond)
				return err
			})
		})
	})
}

// A worker does not wait for the write that delays a first attempt, but
// Work does before it returns.
func TestPrefetchDelaysFailedJobsInTheBackground(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs = 100
		q := newQueue(session(t, ctx, c.Member(0)))
		must(t, q.PutAll(ctx, make([]int, jobs)...))
		c.SlowDisk(0, time.Millisecond)
		working, stop := context.WithCancel(ctx)
		defer stop()
		began, runs := time.Now(), 0
		q.Work(working, 1, intRetry{Prefetch: 50, After: time.Hour, Grace: time.Second}, func(context.Context, *intJob) error {
			if runs++; runs == jobs {
				stop()
			}
			return errors.New("down")
		})
		if took := time.Since(began); took > jobs/2*time.Millisecond {
			t.Errorf("got %v for %d failures, want less than half a flush for each", took, jobs)
		}
		if st, err := q.Stats(ctx); st.Jobs != jobs || st.Claimed != 0 {
			t.Errorf("got %+v, %v, want %d unclaimed jobs", st, err, jobs)
		}
	})
}

// Q-S21: the jobs suddenly become large.
func TestPrefetchBoundsItsBytes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const small, large = 20, 8
		s := session(t, ctx, c.Member(0))
		q := &recipes.Queue[[]byte]{Session: s, Path: "/q", Codec: recipes.Raw{}}
		must(t, q.PutAll(ctx, make([][]byte, small)...))
		for range large {
			must(t, q.Put(ctx, make([]byte, 1<<20)))
		}
		var runs atomic.Int32
		claims := make(chan int, 1)
		defer startWork(t, ctx, q, 1, recipes.Retry[[]byte]{Prefetch: 100}, func(context.Context, *recipes.Message[[]byte]) error {
			if runs.Add(1) == small {
				synctest.Wait()
				claims <- len(names(t, ctx, s, "/q/taken"))
			}
			return nil
		})()
		if n := <-claims; n > 1+4 {
			t.Errorf("got %d claims, want the running job and at most 4 MiB", n)
		}
		awaitEmpty(t, ctx, q)
	})
}

// Q-S10, for neighbours in a batch.
func TestPrefetchedJobsFailOneByOne(t *testing.T) {
	log := &logged{}
	bubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		raw := &recipes.Queue[[]byte]{Session: s, Path: "/jobs", Codec: recipes.Raw{}}
		for _, job := range strings.Fields(strings.Repeat(`"ok" `, 20) + `"stop" "stop" "stop" "panic" "ack" { 7 "ok" "ok"`) {
			must(t, raw.Put(ctx, []byte(job)))
		}
		jobs, dead := recipes.NewQueue[string](s, "/jobs"), recipes.NewQueue[string](s, "/dead")
		retry := recipes.Retry[string]{Prefetch: 20, Times: 2, Failed: dead}
		stop := startWork(t, ctx, jobs, 2, retry, func(ctx context.Context, m *textMessage) error {
			switch {
			case m.Value == "panic":
				panic("no")
			case m.Value == "ack":
				return m.AckWith(ctx, zk.OpCreate("/acked-", nil, zk.Sequential))
			case m.Value == "stop":
				return recipes.ErrGiveUp
			}
			return nil
		})
		eventually(t, "the jobs do not end", func() bool {
			n, _ := jobs.Len(ctx)
			return n == 1
		})
		stop()
		if log.Has("cannot be moved") {
			t.Error("got a refused dead letter, want each moved at once")
		}
		if left := names(t, ctx, s, "/dead/errors"); len(left) != 5 {
			t.Errorf("got the dead letters %q, want three that gave up, the panic, and what is not JSON", left)
		}
		if left, err := raw.Take(ctx); string(left) != "7" {
			t.Errorf("got %q, %v, want the job that another release may decode", left, err)
		}
	})
}

// Q-S18
func TestPrefetchDrainsAtALimit(t *testing.T) {
	for name, cfg := range map[string]zk.Config{
		"of operations": {MaxTxnOps: 24}, "of ephemerals": {MaxEphemerals: 5}, "of the tree": {MaxDataBytes: 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{Base: cfg}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				q := newQueue(s)
				fillQueue(t, ctx, q, 40)
				for size := int(cfg.MaxDataBytes / 4); size > 0; size /= 4 {
					for err := error(nil); err == nil; {
						_, err = s.Create(ctx, "/fill-", make([]byte, size), zk.Sequential)
					}
				}
				var ran runCounts
				defer startWork(t, ctx, q, 2, intRetry{Prefetch: 20}, ran.firstAttempts(t))()
				awaitEmpty(t, ctx, q)
			})
		})
	}
}

// Every fifth instance does not prefetch, as those of earlier releases.
func TestPrefetchSharesABacklogAmongManyInstances(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const instances, jobs, each = 50, 500, 200 * time.Microsecond
		q := newQueue(session(t, ctx, c.Member(0)))
		fillQueue(t, ctx, q, jobs)
		var ran runCounts
		for i := range instances {
			own := newQueue(session(t, ctx, c.Member(0)))
			defer startWork(t, ctx, own, 1, intRetry{Prefetch: 10 * (i % 5)}, func(ctx context.Context, m *intJob) error {
				<-time.After(each)
				return ran.firstAttempts(t)(ctx, m)
			})()
		}
		awaitEmpty(t, ctx, q)
	})
}

func TestPrefetchSavesADistantClientRoundTrips(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs, oneWay = 300, 150 * time.Millisecond
		q := newQueue(session(t, ctx, c.Member(0)))
		fillQueue(t, ctx, q, jobs)
		client, err := c.Client(ctx, "far")
		must(t, err)
		defer client.Close()
		c.ClientNetwork().Slow("far", zktest.Name(0), oneWay)
		var ran runCounts
		began := time.Now()
		defer startWork(t, ctx, newQueue(client), 1, intRetry{Prefetch: 100}, ran.firstAttempts(t))()
		awaitEmpty(t, ctx, q)
		if trips := int(time.Since(began) / (2 * oneWay)); trips == 0 || trips > jobs/3 {
			t.Errorf("got %d round trips for %d jobs, want from 1 to %d", trips, jobs, jobs/3)
		}
	})
}

// Some jobs are deleted while their claims are on the way, and others are out of order or have an id.
func TestClientReadsPrefetchedJobsInPages(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs, oneWay = 600, 20 * time.Millisecond
		s := session(t, ctx, c.Member(0))
		q, deleted := newQueue(s), func(job int) bool { return job%100 == 50 }
		var ops []zk.Op
		for job := range jobs {
			opt := map[int]recipes.EnqueueOptions{10: {Priority: 1}, 80: {ID: fmt.Sprint(job)}}[job%100]
			ops = append(ops, enqueueOps(t, ctx, q, job, opt)...)
		}
		_, err := s.Txn(ctx, ops...)
		must(t, err)
		claimed := make(chan string, jobs)
		must(t, s.WatchFunc(ctx, "/q/taken", zk.WatchSubtree, func(ev zk.Event) {
			if job, _ := zk.Sequence(ev.Path); ev.Type == zk.EventCreated && deleted(int(job)) {
				claimed <- strings.Replace(ev.Path, "taken", "entries", 1)
			}
		}))
		client, err := c.Client(ctx, "far")
		must(t, err)
		defer client.Close()
		c.ClientNetwork().Slow("far", zktest.Name(0), oneWay)
		var ran runCounts
		defer startWork(t, ctx, newQueue(client), 1, intRetry{Prefetch: 100}, func(ctx context.Context, m *intJob) error {
			if job, _ := zk.Sequence(m.Path()); int(job) != m.Value || deleted(m.Value) {
				t.Errorf("got job %d with the claim %s, want another", m.Value, m.Path())
			}
			return ran.firstAttempts(t)(ctx, m)
		})()
		for range jobs / 100 {
			must(t, s.Delete(ctx, soon(t, "the job is not claimed", claimed), zk.AnyVersion))
		}
		eventually(t, "not all jobs run", func() bool { return ran.jobs() == jobs-jobs/100 })
		if reads := c.Member(0).Stats().Reads; reads > jobs/2 {
			t.Errorf("got %d reads for %d jobs, want at most half as many", reads, jobs)
		}
	})
}

// A page of large jobs would take several round trips.
func TestClientReadsLargeJobsOneByOne(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs = 200
		q := recipes.NewQueue[string](session(t, ctx, c.Member(0)), "/q")
		must(t, q.PutAll(ctx, slices.Repeat([]string{strings.Repeat("x", 2<<10)}, jobs)...))
		client, err := c.Client(ctx, "far")
		must(t, err)
		defer client.Close()
		c.ClientNetwork().Slow("far", zktest.Name(0), 20*time.Millisecond)
		working, stop := context.WithCancel(ctx)
		defer stop()
		left := jobs
		recipes.NewQueue[string](client, "/q").Work(working, 1, recipes.Retry[string]{Prefetch: 100},
			func(context.Context, *recipes.Message[string]) error {
				if left--; left == 0 {
					stop()
				}
				return nil
			})
		if reads := c.Member(0).Stats().Reads; left > 0 || reads < jobs {
			t.Errorf("got %d reads, and %d of %d jobs are left; want a read for each, and none left", reads, left, jobs)
		}
	})
}

func TestPrefetchKeepsWorkersBusyWithTimes(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs, workers = 800, 8
		q := newQueue(session(t, ctx, c.Member(0)))
		must(t, q.PutAll(ctx, make([]int, jobs)...))
		c.SlowDisk(0, 2*time.Millisecond)
		var runs atomic.Int32
		began, took := time.Now(), make(chan time.Duration, 1)
		defer startWork(t, ctx, q, workers, intRetry{Prefetch: 500, Times: 5, Failed: &intQueue{Path: "/dead"}}, func(context.Context, *intJob) error {
			n := runs.Add(1)
			<-time.After(time.Duration(500+n%11*100) * time.Microsecond)
			if n == jobs {
				took <- time.Since(began)
			}
			return nil
		})()
		if got, work := soon(t, "the last job", took), jobs/workers*time.Millisecond; got > work*5/4 {
			t.Errorf("got %v, want little more than the %v of work", got, work)
		}
	})
}

// Q-S21: the jobs suddenly become large, and Work stops just then.
func TestPrefetchStopsSoonOnALowBandwidthLink(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		q := &recipes.Queue[[]byte]{Session: session(t, ctx, c.Member(0)), Path: "/q", Codec: recipes.Raw{}}
		must(t, q.PutAll(ctx, make([][]byte, 20)...))
		for range 50 {
			must(t, q.Put(ctx, make([]byte, 40<<10)))
		}
		client, err := c.Client(ctx, "far")
		must(t, err)
		c.ClientNetwork().Narrow("far", zktest.Name(0), 100<<10)
		some, stop := context.WithTimeout(ctx, 2*time.Second)
		defer stop()
		began, far := time.Now(), &recipes.Queue[[]byte]{Session: client, Path: "/q", Codec: recipes.Raw{}}
		far.Work(some, 1, recipes.Retry[[]byte]{Prefetch: 500}, func(context.Context, *recipes.Message[[]byte]) error { return nil })
		if took := time.Since(began); took > 6*time.Second {
			t.Errorf("Work returns after %v, want at most 6s", took)
		}
		must(t, client.Close())
		for _, job := range listJobs(t, ctx, q) {
			if job.Attempts != 0 {
				t.Errorf("%s has lost an attempt, want it refunded", job.Name)
			}
		}
	})
}

func TestBadPrefetchIsRefused(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		do := func(context.Context, *intJob) error { return errors.New("no job must run") }
		for _, retry := range []intRetry{{Prefetch: -1}, {Prefetch: 1001}, {Prefetch: 1, Times: 1, Failed: newQueue(s)}} {
			wants(t, newQueue(s).Work(ctx, 1, retry, do), zk.ErrBadArguments)
		}
		wants(t, curatorQueue(s).Work(ctx, 1, intRetry{Prefetch: 1}, do), zk.ErrBadArguments)
		wants(t, recipes.NewShardedQueue[int](s, "/s").Work(ctx, 1, intRetry{Prefetch: 1}, do), zk.ErrBadArguments)
	})
}

// plannedJob is a job, and what its function does. Its first byte is its index.
type plannedJob struct {
	recipes.EnqueueOptions
	size, result int
	takes        time.Duration
	snoozes      bool     // in its first run
	script       []string // by attempt; the last step repeats
}

// workPlan is all that two runs have in common.
type workPlan struct {
	jobs                  []plannedJob
	workers, times, limit int
}

// workTrace is what a user can see of a run.
type workTrace struct {
	mu       sync.Mutex
	starts   []int               // the jobs, in the order of their first runs
	attempts map[int][]int       // of each job's runs, without snoozes
	tokens   map[string]zk.Token // the last of each order key, or of a job without one
	ends     map[int]string
	crashes  int
}

func oneOf[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func randomPlan(r *rand.Rand) workPlan {
	p := workPlan{workers: oneOf(r, 1, 1, 1, 4), times: oneOf(r, 0, 2, 3), limit: r.IntN(8) / 7 * 2}
	faults := []string{"fail"}
	if p.workers == 1 && r.IntN(3) > 0 { // With more workers, chance decides which running jobs a crash hits.
		faults = append(faults, "crash")
	}
	rarely := func(n int) int { return r.IntN(n) / (n - 1) }
	delayed := oneOf(r, 2, 10)
	for i := range 60 {
		j := plannedJob{size: 1 + rarely(20)*150_000, result: 1 + rarely(10)*5000, snoozes: rarely(15) == 1}
		j.takes = oneOf(r, 0, 100*time.Microsecond) + time.Duration(rarely(40)*oneOf(r, 60, 250))*time.Millisecond
		j.OrderKey, j.Priority = oneOf(r, "", "", "", "", "a", "b"), r.IntN(2)
		j.Delay = time.Duration(rarely(delayed)) * time.Second
		if r.IntN(2) == 0 {
			j.ID, j.Keep = fmt.Sprint(i), time.Hour
		}
		for range rarely(8) * (1 + r.IntN(3)) {
			j.script = append(j.script, oneOf(r, faults...))
		}
		j.script = append(j.script, oneOf(r, "succeed", "succeed", "succeed", "succeed", "succeed", "ack", "give up"))
		p.jobs = append(p.jobs, j)
	}
	return p
}

// begin records the start of a job, and returns its step.
func (w *workTrace) begin(t *testing.T, j plannedJob, m *recipes.Message[[]byte]) (step string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	job, line := int(m.Value[0]), j.OrderKey
	if line == "" {
		line = fmt.Sprint(job)
	}
	if m.Token() <= w.tokens[line] {
		t.Errorf("job %d: got the token %v, want more than %v", job, m.Token(), w.tokens[line])
	}
	w.tokens[line] = m.Token()
	if !slices.Contains(w.starts, job) {
		w.starts = append(w.starts, job)
		if j.snoozes {
			return "snooze"
		}
	}
	w.attempts[job] = append(w.attempts[job], m.Attempt())
	step = j.script[min(m.Attempt(), len(j.script))-1]
	if step == "crash" {
		w.crashes++
	}
	return step
}

// process works until a job crashes it, or for a while.
func (p workPlan) process(t *testing.T, ctx context.Context, s *zk.Session, prefetch int, w *workTrace) {
	defer s.Close()
	ctx, stop := context.WithTimeout(ctx, 700*time.Millisecond)
	defer stop()
	retry := recipes.Retry[[]byte]{
		Prefetch: prefetch, Times: p.times, Failed: rawQueue(s, "/dead"), After: time.Millisecond, Grace: time.Second,
	}
	rawQueue(s, "/q").Work(ctx, p.workers, retry, func(ctx context.Context, m *recipes.Message[[]byte]) error {
		j := p.jobs[m.Value[0]]
		step := w.begin(t, j, m)
		time.Sleep(j.takes)
		m.Result = make([]byte, j.result)
		switch step {
		case "snooze":
			return m.Nack(ctx, time.Millisecond)
		case "fail":
			return errors.New("down")
		case "crash":
			return s.Close()
		case "ack":
			return m.AckWith(ctx, zk.OpCreate(fmt.Sprint("/acked-", m.Value[0]), nil, 0))
		case "give up":
			return recipes.ErrGiveUp
		}
		return nil
	})
}

func rawQueue(s zk.SessionSource, path string) *recipes.Queue[[]byte] {
	return &recipes.Queue[[]byte]{Session: s, Path: path, Codec: recipes.Raw{}}
}

func (p workPlan) run(t *testing.T, prefetch int) *workTrace {
	w := &workTrace{attempts: map[int][]int{}, tokens: map[string]zk.Token{}, ends: map[int]string{}}
	quietBubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		q := rawQueue(session(t, ctx, c.Member(0)), "/q")
		must(t, q.SetLimit(ctx, p.limit))
		for i, j := range p.jobs {
			_, err := q.Enqueue(ctx, slices.Repeat([]byte{byte(i)}, j.size), j.EnqueueOptions)
			must(t, err)
		}
		for left := len(p.jobs); left > 0; left, _ = q.Len(ctx) {
			p.process(t, ctx, session(t, ctx, c.Member(0)), prefetch, w)
		}
		for i, j := range p.jobs {
			if j.ID != "" {
				job, err := q.Job(ctx, j.ID)
				w.ends[i] = fmt.Sprint(job.Status, " ", len(job.Result), err)
			}
		}
		for _, letter := range listJobs(t, ctx, rawQueue(q.Session, "/dead")) {
			w.ends[int(letter.Value[0])] += " dead"
		}
	})
	return w
}

// Q-S21 to Q-S23: the differences are those that the guide lists.
func TestPrefetchChangesOnlyWhatItsPageLists(t *testing.T) {
	testsize.Search(t, testsize.Seeds{Count: 4}, func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 0))
		p, prefetch := randomPlan(r), oneOf(r, 1, 5, 500)
		plain, ahead := p.run(t, 0), p.run(t, prefetch)
		lost := 0
		for i := range p.jobs {
			got, want := ahead.attempts[i], plain.attempts[i]
			if ahead.ends[i] != plain.ends[i] {
				t.Errorf("job %d: got the end %q, want %q", i, ahead.ends[i], plain.ends[i])
			}
			if slices.Equal(got, want) {
				continue
			}
			lost++
			unstarted := len(want) > 1 && slices.Equal(got, want[1:]) || len(want) == 1 && slices.Equal(got, []int{2})
			repeated := p.jobs[i].script[0] == "succeed" && slices.Equal(got, []int{1, 2})
			if !unstarted && !repeated {
				t.Errorf("job %d: got the attempts %v, want %v or only the first one lost", i, got, want)
			}
		}
		if lost > ahead.crashes*prefetch {
			t.Errorf("%d jobs have lost an attempt in %d crashes, want at most %d in each", lost, ahead.crashes, prefetch)
		}
		// Jobs without a key keep their order if they are ready from the start.
		for _, key := range []string{"a", "b", ""} {
			other := func(i int) bool {
				return p.jobs[i].OrderKey != key || key == "" && (p.jobs[i].Delay > 0 || p.workers > 1)
			}
			got := slices.DeleteFunc(slices.Clone(ahead.starts), other)
			if want := slices.DeleteFunc(slices.Clone(plain.starts), other); !slices.Equal(got, want) {
				t.Errorf("key %q: got the order %v, want %v", key, got, want)
			}
		}
	})
}
