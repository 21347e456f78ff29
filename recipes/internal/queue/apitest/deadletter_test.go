// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func wantNoRecords(t *testing.T, ctx context.Context, m *zk.Member) {
	t.Helper()
	for _, path := range below(t, ctx, m, "/") {
		if strings.Contains(path, "errors/") {
			t.Errorf("%s is left", path)
		}
	}
}

// Q-S9: a job whose workers die runs Times times, and then becomes a dead
// letter.
func TestWorkCrashesAreCounted(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "poison"))
		runs := 0
		got := workUntil(t, ctx, dead, 1, func(some context.Context) error {
			return jobs.Work(some, 1, recipes.Retry[string]{Times: 3, Failed: dead}, func(_ context.Context, m *textMessage) error {
				runs++
				return c.Expire(ctx, m.Session())
			})
		})
		wantDeadLetter(t, got[0], `"poison"`, "crashed", 3)
		if runs != 3 || got[0].Source != "/app/jobs" || len(listJobs(t, ctx, jobs)) != 0 {
			t.Errorf("%d runs, source %q, want 3, /app/jobs and no job left", runs, got[0].Source)
		}
	})
}

// Q-S9: a graceful shutdown uses up no attempt, before or after a retry.
func TestWorkShutdownIsNoAttempt(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "slow"))
		var deliveries []int
		retry := recipes.Retry[string]{Times: 2, Failed: dead}
		for range 4 {
			some, stop := context.WithCancel(ctx)
			jobs.Work(some, 1, retry, func(ctx context.Context, m *textMessage) error {
				deliveries = append(deliveries, m.Deliveries())
				if m.Deliveries() == 3 {
					return errors.New("no")
				}
				stop()
				if m.Deliveries()%2 == 0 {
					return errors.New("signal: killed")
				}
				return ctx.Err()
			})
			stop()
		}
		same(t, "deliveries", deliveries, 1, 2, 3, 4, 5)
		if got := listJobs(t, ctx, jobs); len(got) != 1 || got[0].Attempts != 1 || got[0].Value != "slow" {
			t.Fatalf(`got %+v, want only "slow", with one attempt`, got)
		}
		wantDeadLetter(t, failAll(t, ctx, jobs, dead, 2, 1)[0], `"slow"`, "cannot send slow", 2)
	})
}

// Q-S9: neither does a claim that is committed after its caller has left.
func TestLateClaimIsNoAttempt(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		q := newQueue(session(t, ctx, c.Member(at)))
		must(t, q.Put(ctx, 1))
		isolateMember(c, at)
		some, stop := context.WithCancel(ctx)
		late := receiving(some, q)
		time.Sleep(100 * time.Millisecond)
		stop()
		wants(t, (<-late).err, context.Canceled)
		healCluster(c)
		eventually(t, "the claim is not refunded", func() bool {
			job := listJobs(t, ctx, q)[0]
			return dataOf(t, ctx, c.Member(at), "/q/entries/entry-100-0000000000").Stat.Cversion == 2 && !job.Claimed && job.Attempts == 0
		})
	})
}

// Q-S9: a worker that is stopped during a claim has refunded it when Work
// returns, so that the process may exit.
func TestWorkStoppedDuringClaim(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "a"))
		some, stop := context.WithCancel(ctx)
		defer stop()
		holdClients(sc.c)
		must(t, sc.s[0].WatchFunc(some, "/app/jobs/taken", zk.WatchSubtree, func(zk.Event) { stop() }))
		err := jobs.Work(some, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(ctx context.Context, _ *textMessage) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if job := listJobs(t, ctx, jobs)[0]; !recipes.Ended(some, err) || job.Claimed || job.Attempts != 0 {
			t.Errorf("got %+v, %v, want an unclaimed job without attempts, and the context's error", job, err)
		}
	})
}

// A partitioned worker stops soon, with the error of its context.
func TestWorkStoppedWhilePartitioned(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		must(t, jobs.Put(ctx, "a"))
		isolateMember(sc.c, sc.at[0])
		some, stop := context.WithTimeout(ctx, 100*time.Millisecond)
		defer stop()
		began := time.Now()
		err := jobs.Work(some, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *textMessage) error { return nil })
		if took := time.Since(began); !recipes.Ended(some, err) || took > 2*time.Second {
			t.Errorf("%v, after %v, want the context's end within 2s", err, took)
		}
	})
}

// Q-S10: undecodable jobs keep their bytes, and decodable ones their unknown
// fields.
func TestDeadLettersKeepTheirBytes(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, jobs, dead *textQueue) {
		raw, err := recipes.OpenQueue(ctx, source(ctx, c.Member(0)), jobs.Path, jobs.Layout)
		must(t, err)
		stored := []string{"\xff{", ` "spaced" `, `"a"`, `"b"`, `"c"`}
		for _, data := range stored {
			must(t, raw.Put(ctx, []byte(data)))
		}
		_, _, err = jobs.Peek(ctx) // reports the first job, which must not hide it from Work
		if _, bad := errors.AsType[*recipes.DecodeError](err); !bad {
			t.Fatalf("got %v, want a DecodeError", err)
		}
		for _, job := range failAll(t, ctx, jobs, dead, 2, len(stored)) {
			if job.Value == "" {
				wantDeadLetter(t, job, stored[0], "cannot decode the job: invalid character", 1)
			} else {
				wantDeadLetter(t, job, string(job.Data), "cannot send "+job.Value, 2)
			}
		}
		if st, err := dead.Stats(ctx); st.DeadLetters != len(stored) || err != nil {
			t.Errorf("got %+v, %v, want %d dead letters", st, err, len(stored))
		}
		tool, err := recipes.OpenQueue(ctx, source(ctx, c.Member(0)), dead.Path, 0) // cannot tell CuratorDelay from Curator
		must(t, err)
		if n, err := tool.Redrive(ctx, nil); n != len(stored) || err != nil {
			t.Fatalf("%d redriven, %v, want %d", n, err, len(stored))
		}
		var back []string
		for _, job := range listJobs(t, ctx, jobs) {
			back = append(back, string(job.Data))
			if job.Attempts != 0 || job.Error != "" {
				t.Errorf("got %+v, want no attempts and no error", job)
			}
		}
		slices.Sort(back)
		if !slices.Equal(back, slices.Sorted(slices.Values(stored))) {
			t.Errorf("redriven: %q, want %q in any order", back, stored)
		}
		wantNoRecords(t, ctx, c.Member(0))
	})
}

// Q-S10: each job of one of Curator's entries is dead-lettered by itself.
func TestDeadLettersOfCuratorEntries(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		jobs.Layout = recipes.Curator
		for _, data := range []string{"\x00\x01\x00\x01\x01\x00\x00\x00\x01?\x01\x00\x00\x00\x03\"a\"\x02", "unframed"} {
			_, err := sc.s[0].Create(ctx, "/app/jobs/queue-", []byte(data), zk.Sequential|zk.Parents)
			must(t, err)
		}
		if got := listJobs(t, ctx, jobs); len(got) != 3 || got[0].Name != got[1].Name || got[1].Value != "a" {
			t.Errorf("got %+v, want three jobs, the first two in one entry", got)
		}
		got := failAll(t, ctx, jobs, dead, 1, 3)
		slices.SortFunc(got, func(a, b recipes.Job[string]) int { return slices.Compare(a.Data, b.Data) })
		wantDeadLetter(t, got[0], `"a"`, "cannot send a", 1)
		wantDeadLetter(t, got[1], "?", "cannot decode", 1)
		wantDeadLetter(t, got[2], "unframed", "Curator", 1)
	})
}

type upperCodec struct{}

func (upperCodec) Encode(s string) ([]byte, error) { return []byte(strings.ToUpper(s)), nil }
func (upperCodec) Decode(b []byte) (string, error) { return strings.ToLower(string(b)), nil }

// Q-S11: a redriven job has its bytes, priority and id, whatever the codec of
// the dead-letter queue and the prefix of the worker's session.
func TestRedriveRestoresTheJob(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, _, _ *textQueue) {
		app := sc.s[0].Sub("/app")
		jobs, dead := recipes.NewQueue[string](app, "/mail/jobs"), &textQueue{Session: app, Path: "/dead", Codec: upperCodec{}}
		must(t, jobs.PutID(ctx, "named", "a/b"))
		must(t, jobs.PutPriority(ctx, "urgent", 0))
		for _, job := range failAll(t, ctx, jobs, dead, 1, 2) {
			wantDeadLetter(t, job, strings.ToUpper(job.Value), "cannot send "+job.Value, 1)
		}
		must(t, jobs.PutPriority(ctx, "plain", 1))
		tool, err := recipes.OpenQueue(ctx, sc.s[0], "/app/dead", 0)
		must(t, err)
		if source := listJobs(t, ctx, tool)[0].Source; source != "/app/mail/jobs" {
			t.Errorf("source %q, want /app/mail/jobs", source)
		}
		if n, err := tool.Redrive(ctx, nil); n != 2 || err != nil {
			t.Fatalf("%d redriven, %v, want 2 and no error", n, err)
		}
		if first, err := jobs.Take(ctx); first != "urgent" || err != nil {
			t.Errorf("first is %q, %v, want urgent", first, err)
		}
		if n, err := jobs.Remove(ctx, "a/b"); n != 1 || err != nil {
			t.Errorf("%d have the id, %v, want 1 and no error", n, err)
		}
	})
}

// Q-S11: concurrent calls move each job once, and wait for room in the source.
func TestRedriveConcurrently(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		const n = 6
		for i := range n {
			must(t, jobs.Put(ctx, fmt.Sprint(i)))
		}
		jobs.MaxItems = 2
		failAll(t, ctx, jobs, dead, 1, n)
		var moved atomic.Int64
		var all sync.WaitGroup
		for _, s := range sc.s {
			all.Go(func() {
				n, err := recipes.NewQueue[string](s, dead.Path).Redrive(ctx, nil)
				moved.Add(int64(n))
				if err != nil {
					t.Error(err)
				}
			})
		}
		seen := map[string]bool{}
		for range n {
			time.Sleep(time.Second)
			if size, err := jobs.Len(ctx); size > 2 || err != nil {
				t.Errorf("%d jobs in a queue of 2, %v, want at most 2", size, err)
			}
			job, err := jobs.Take(ctx)
			must(t, err)
			seen[job] = true
		}
		all.Wait()
		if _, more, _ := jobs.TryTake(ctx); moved.Load() != n || len(seen) != n || more {
			t.Errorf("%d moved, %d distinct, more: %v, want %d, %d and false", moved.Load(), len(seen), more, n, n)
		}
	})
}

func TestRedriveAndDeleteErrors(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		must(t, dead.Put(ctx, "old")) // as an earlier release dead-lettered a job
		must(t, jobs.PutAll(ctx, "a", "b"))
		got := failAll(t, ctx, jobs, dead, 1, 3)
		claimed, err := dead.Receive(ctx)
		must(t, err)
		for name, want := range map[string]error{
			got[0].Name: recipes.ErrNotAcquired, "entry-100-0000000099.1": zk.ErrNoNode,
			"": zk.ErrBadArguments, "entry-100-=../x=-0000000001.1": zk.ErrBadArguments,
		} {
			_, err := dead.RedriveJobs(ctx, nil, name)
			wants(t, err, want)
			wants(t, dead.Delete(ctx, name), want)
		}
		must(t, claimed.Close())
		for _, to := range []*textQueue{dead, {Path: "x"}, {Path: "/x", Layout: recipes.Selector}} {
			_, err = dead.Redrive(ctx, to)
			wants(t, err, zk.ErrBadArguments)
		}
		must(t, dead.Delete(ctx, got[1].Name))
		n, err := dead.Redrive(ctx, nil)
		wants(t, err, recipes.ErrMismatch)
		if n != 1 {
			t.Errorf("%d redriven past the job without a source, want 1", n)
		}
		if n, err = dead.RedriveJobs(ctx, jobs, got[0].Name); n != 1 || err != nil || len(listJobs(t, ctx, jobs)) != 2 {
			t.Errorf("%d redriven, %v, want 1, and then 2 jobs in the queue", n, err)
		}
		wantNoRecords(t, ctx, sc.c.Member(sc.at[0]))
	})
}

// Q-S11: Redrive returns although a worker sends the jobs straight back.
func TestRedriveDoesNotLoop(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		const n = 20 // more than the first page of a listing
		must(t, jobs.PutAll(ctx, make([]string, n)...))
		jobs.MaxItems = 1 // so that Redrive cannot finish before a job is back
		failAll(t, ctx, jobs, dead, 1, n)
		some, stop := context.WithCancel(ctx)
		var worker sync.WaitGroup
		defer worker.Wait()
		defer stop()
		worker.Go(func() {
			jobs.Work(some, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *textMessage) error { return errors.New("no") })
		})
		if moved, err := dead.Redrive(ctx, nil); moved != n || err != nil {
			t.Errorf("%d redriven, %v, want %d", moved, err, n)
		}
	})
}

// Q-S10: a dead letter's record goes with it, also if a consumer that does not
// know records has removed it.
func TestFailureRecordsAreRemoved(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, jobs, dead *textQueue) {
		must(t, jobs.PutAll(ctx, "a", "b"))
		failAll(t, ctx, jobs, dead, 1, 2)
		s := session(t, ctx, c.Member(0))
		for _, path := range below(t, ctx, c.Member(0), dead.Path) {
			if recipes.PartOf(path[strings.LastIndex(path, "/")+1:]) == recipes.PartItem {
				must(t, s.Delete(ctx, path, zk.AnyVersion))
			}
		}
		time.Sleep(time.Second)
		must(t, jobs.PutAll(ctx, "c", "d"))
		some, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		jobs.Work(some, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *textMessage) error { return errors.New("no") })
		m, err := dead.Receive(ctx)
		must(t, err)
		must(t, m.Ack(ctx))
		if left := listJobs(t, ctx, dead); len(left) != 1 || left[0].Error != "no" {
			t.Errorf(`got %+v, want one dead letter with the error "no"`, left)
		}
		_, err = dead.Take(ctx)
		must(t, err)
		wantNoRecords(t, ctx, c.Member(0))
	})
}

// A job waits while the dead-letter queue is full, and keeps its own error.
func TestDeadLetterQueueIsFull(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		dead.MaxItems = 1
		must(t, dead.Put(ctx, "old"))
		must(t, jobs.Put(ctx, "a"))
		workUntil(t, ctx, jobs, 0, func(some context.Context) error {
			return jobs.Work(some, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(_ context.Context, m *textMessage) error {
				if m.Deliveries() == 3 {
					dead.Take(ctx)
				}
				return errors.New(strings.Repeat("é", 5000))
			})
		})
		got := listJobs(t, ctx, dead)[0]
		wantDeadLetter(t, got, `"a"`, "é", 1)
		if len(got.Error) != 4096 {
			t.Errorf("the error has %d bytes, want 4096", len(got.Error))
		}
	})
}

// Q-S12: of concurrent producers one adds the job, and the key lasts for its
// window.
func TestEnqueueDeduplicates(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		opt := recipes.EnqueueOptions{Key: "order/../7 😀", Window: 5 * time.Second}
		enqueue := func(want int64) {
			t.Helper()
			var added atomic.Int64
			var all sync.WaitGroup
			for _, s := range sc.s {
				all.Go(func() {
					ok, err := recipes.NewQueue[string](s, jobs.Path).Enqueue(ctx, "a", opt)
					if err != nil {
						t.Error(err)
					} else if ok {
						added.Add(1)
					}
				})
			}
			all.Wait()
			if added.Load() != want {
				t.Fatalf("added %d times, want %d", added.Load(), want)
			}
			for range want {
				_, err := jobs.Take(ctx)
				must(t, err)
			}
		}
		enqueue(1)
		time.Sleep(4 * time.Second)
		enqueue(0)
		time.Sleep(time.Second + 100*time.Millisecond)
		enqueue(1)
		residue(t, ctx, sc.c, "/app")
	})
}

func TestEnqueueOptions(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{ReapInterval: time.Hour}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := &textQueue{Session: source(ctx, c.Member(0)), Path: "/q", MaxItems: 2}
		for _, opt := range []recipes.EnqueueOptions{
			{Key: strings.Repeat("k", 513)}, {Window: time.Second}, {Key: "k", Window: -1}, {Key: "k", Window: 1e17},
		} {
			_, err := q.Enqueue(ctx, "bad", opt)
			wants(t, err, zk.ErrBadArguments)
		}
		for i, want := range []bool{true, true, false} { // the key is not reaped; a duplicate needs no room
			if added, err := q.Enqueue(ctx, "a", recipes.EnqueueOptions{Key: ".", Window: time.Second, Delay: 5 * time.Second}); added != want || err != nil {
				t.Fatalf("%d: got %v, %v, want %v", i, added, err, want)
			}
			if i == 0 {
				time.Sleep(2 * time.Second)
			}
		}
		if st, err := q.Stats(ctx); st != (recipes.QueueStats{Jobs: 2}) || err != nil {
			t.Errorf("got %+v, %v, want two jobs and nothing else", st, err)
		}
		if job := listJobs(t, ctx, q)[0]; job.Due.Sub(job.Created).Round(time.Second) != 5*time.Second {
			t.Errorf("got %+v, want a delay of 5s", job)
		}
	})
}

// The age is that of the oldest job that waits, whatever its priority.
func TestQueueStats(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, _ *textQueue) {
		must(t, jobs.Put(ctx, "claimed"))
		m, err := jobs.Receive(ctx)
		must(t, err)
		defer m.Close()
		must(t, putAfter(ctx, jobs, "due later", 4*time.Second))
		time.Sleep(2 * time.Second)
		must(t, jobs.PutPriority(ctx, "starving", 999))
		time.Sleep(2 * time.Second)
		must(t, jobs.PutPriority(ctx, "next", 0))
		time.Sleep(time.Second)
		st, err := jobs.Stats(ctx)
		st.Age = st.Age.Round(time.Second)
		if st != (recipes.QueueStats{Jobs: 4, Claimed: 1, Age: 3 * time.Second}) || err != nil {
			t.Errorf("got %+v, %v, want four jobs, one claimed, and an age of 3s", st, err)
		}
		all := listJobs(t, ctx, jobs)
		if !all[0].Claimed || all[0].Attempts != 1 || all[1].Claimed {
			t.Errorf("got %+v, want only the first claimed, with one attempt", all)
		}
		for job := range jobs.Jobs(ctx, all[1].Name) {
			if job.Name != all[2].Name {
				t.Errorf("%s follows %s, want %s", job.Name, all[1].Name, all[2].Name)
			}
			break
		}
	})
}

// A sharded queue deduplicates across shards, and its dead letters return to
// their shard.
func TestShardedQueueDeadLetters(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, _, dead *textQueue) {
		q := &recipes.ShardedQueue[string]{Session: sc.s[0], Path: "/app/sharded", Threshold: 1}
		for i, key := range []string{"a", "b", "a", "b"} {
			if added, err := q.Enqueue(ctx, key, recipes.EnqueueOptions{Key: key}); added != (i < 2) || err != nil {
				t.Fatalf("%d: got %v, %v, want %v", i, added, err, i < 2)
			}
		}
		got := workUntil(t, ctx, dead, 2, func(ctx context.Context) error {
			return q.Work(ctx, 2, recipes.Retry[string]{Times: 2, Failed: dead}, func(context.Context, *textMessage) error { return errors.New("no") })
		})
		if n, err := dead.RedriveJobs(ctx, nil, got[0].Name); n != 1 || err != nil {
			t.Fatalf("%d redriven, %v, want 1 and no error", n, err)
		}
		m, err := q.Receive(ctx)
		must(t, err)
		defer m.Close()
		shard, err := recipes.OpenQueue(ctx, sc.s[0], got[0].Source, 0)
		must(t, err)
		if jobs := listJobs(t, ctx, shard); len(jobs) != 1 || !jobs[0].Claimed || m.Value != got[0].Value {
			t.Errorf("got %+v, want one job, claimed", jobs)
		}
		_, err = recipes.OpenQueue(ctx, sc.s[0], q.Path, 0)
		wants(t, err, recipes.ErrMismatch)
		_, err = recipes.OpenQueue(ctx, sc.s[0], dead.Path, recipes.Curator)
		wants(t, err, recipes.ErrMismatch)
	})
}

// A worker that may add dead letters, but no failure records, still moves jobs.
func TestDeadLetterWithoutRecord(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, dead *textQueue) {
		must(t, dead.Put(ctx, "old"))
		_, err := sc.s[0].SetACL(ctx, dead.Path, zk.ReadACL(), zk.AnyVersion)
		must(t, err)
		must(t, jobs.Put(ctx, "a"))
		if got := failAll(t, ctx, jobs, dead, 1, 2)[1]; got.Value != "a" || got.Source != "" {
			t.Errorf("got %+v, want job a without a source", got)
		}
	})
}

func TestDeadLetterIsFoundByItsID(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		opt := recipes.EnqueueOptions{ID: "inv/1,a", OrderKey: "acme, inc", Priority: -7}
		for i, job := range []string{"older", "newer"} {
			enqueue(t, ctx, jobs, job, opt, true)
			failAll(t, ctx, jobs, dead, 1, i+1)
		}
		enqueue(t, ctx, jobs, "other", recipes.EnqueueOptions{ID: "inv"}, true)
		if job := failAll(t, ctx, jobs, dead, 1, 3)[0]; job.ID != opt.ID || job.OrderKey != opt.OrderKey || job.Priority != -7 {
			t.Errorf("got %+v, want the options %+v", job, opt)
		}
		for _, want := range []string{"newer", "older"} {
			job, err := dead.Job(ctx, opt.ID)
			if job.Value != want || job.Status != recipes.JobFailed || err != nil {
				t.Fatalf("got %+v, %v, want the %s dead letter", job, err, want)
			}
			_, err = dead.RedriveJobs(ctx, nil, job.Name)
			must(t, err)
		}
		wantNoJob(t, ctx, dead, opt.ID)
	})
}

func TestJobsByStatus(t *testing.T) {
	eachLayout(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, from, jobs *textQueue) {
		must(t, from.Put(ctx, "failed"))
		must(t, jobs.PutAll(ctx, "running", "waiting"))
		m, err := jobs.Receive(ctx)
		must(t, err)
		defer m.Close()
		failAll(t, ctx, from, jobs, 1, 3)
		statuses := []recipes.JobStatus{recipes.JobRunning, recipes.JobWaiting, recipes.JobFailed}
		if jobs.Layout != recipes.Curator {
			enqueue(t, ctx, jobs, "delayed", recipes.EnqueueOptions{Delay: time.Hour}, true)
			statuses = append(statuses, recipes.JobDelayed)
		}
		for _, status := range statuses {
			var got []string
			for job, err := range jobs.JobsByStatus(ctx, status, "") {
				must(t, err)
				got = append(got, job.Value)
			}
			if len(got) != 1 || got[0] != string(status) {
				t.Errorf("got %q, want the %s job", got, status)
			}
		}
		for _, err = range jobs.JobsByStatus(ctx, recipes.JobDone, "") {
		}
		wants(t, err, zk.ErrBadArguments)
	})
}

func TestWorkerOfDeadLettersGetsIDOrderKeyAndError(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, dead *textQueue) {
		enqueue(t, ctx, jobs, "download", recipes.EnqueueOptions{ID: "video/7", OrderKey: "channel,1"}, true)
		var got []string
		failOnce := func(_ context.Context, m *textMessage) error {
			got = append(got, fmt.Sprint(m.ID(), " ", m.OrderKey(), " ", m.LastError()))
			if m.Attempt() == 1 || len(got) == 2 {
				return fmt.Errorf("error %d", len(got))
			}
			return nil
		}
		workUntil(t, ctx, dead, 1, func(ctx context.Context) error {
			return jobs.Work(ctx, 1, recipes.Retry[string]{Times: 2, Failed: dead}, failOnce)
		})
		workUntil(t, ctx, dead, 0, func(ctx context.Context) error { return dead.Work(ctx, 1, recipes.Retry[string]{}, failOnce) })
		const names = "video/7 channel,1 "
		if want := []string{names, names + "error 1", names + "error 2", names + "error 2"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// rejectingCodec decodes anything, and encodes nothing.
type rejectingCodec struct{ upperCodec }

func (rejectingCodec) Encode(string) ([]byte, error) { return nil, errors.New("rejected") }

// Q-S10
func TestJobThatCannotBeConvertedBecomesADeadLetter(t *testing.T) {
	for name, row := range map[string]struct {
		codec recipes.Codec[string]
		size  int
	}{"large": {upperCodec{}, 500_000}, "rejected": {rejectingCodec{}, 1}} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
				dead, value := &textQueue{Session: s, Path: "/dead", Codec: row.codec}, strings.Repeat("x", row.size)
				must(t, q.Put(ctx, value))
				for _, to := range []*textQueue{nil, q} {
					var runs atomic.Int64
					stop := startWork(t, ctx, q, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *textMessage) error {
						runs.Add(1)
						return errors.New("not an image")
					})
					time.Sleep(2 * time.Second)
					stop()
					if got := listJobs(t, ctx, dead); runs.Load() != 1 || len(got) != 1 || got[0].Error != "not an image" {
						t.Fatalf("got %d runs and %d dead letters, want one of each, with the error", runs.Load(), len(got))
					}
					counts(t, 1)(dead.Redrive(ctx, to))
					if back := listJobs(t, ctx, q)[0].Value; back != value {
						t.Errorf("got %.20q of %d bytes, want the original job", back, len(back))
					}
				}
			})
		})
	}
}
