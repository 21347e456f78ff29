// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// writesOf returns the writes of all members so far.
func writesOf(c *zktest.Cluster) (n int64) {
	for i := range c.Len() {
		n += c.Member(i).Stats().Writes
	}
	return n
}

// idleWorkers starts workers on each member, which report when they run a job.
func idleWorkers(t *testing.T, ctx context.Context, c *zktest.Cluster, each int) <-chan time.Time {
	ran := make(chan time.Time, 1000)
	for i := range c.Len() {
		t.Cleanup(startWork(t, ctx, recipes.NewQueue[int](session(t, ctx, c.Member(i)), "/q"), each, recipes.Retry[int]{},
			func(context.Context, *recipes.Message[int]) error { ran <- time.Now(); return nil }))
	}
	time.Sleep(time.Second)
	return ran
}

func TestJobCostsTheSameInAnyFleet(t *testing.T) {
	bubble(t, testsize.Pick(5, 50), zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		q := recipes.NewQueue[int](session(t, ctx, c.Member(0)), "/q")
		ran := idleWorkers(t, ctx, c, 2)
		cost := func(jobs int, put func()) float64 {
			before := writesOf(c)
			put()
			for range jobs {
				soon(t, "a job", ran)
			}
			time.Sleep(200 * time.Millisecond)
			return float64(writesOf(c)-before) / float64(jobs)
		}
		for i := range 4 {
			delay := time.Duration(i%2) * 100 * time.Millisecond
			if got := cost(1, func() { must(t, putAfter(ctx, q, 0, delay)) }); got > 4 { // one may be a reap
				t.Errorf("%v writes for a lone job, want 3", got)
			}
		}
		// Each worker adds two writes: its first claim, and one for a waiter.
		workers := 2 * c.Len()
		want := 1.05 + float64(2*workers)/1000
		if got := cost(1000, func() { must(t, q.PutAll(ctx, make([]int, 1000)...)) }); got > want {
			t.Errorf("%v writes for each job of a backlog, want at most %v", got, want)
		}
	})
}

// DM-134
func TestWaitersThatDoNotRespondArePassedOver(t *testing.T) {
	for dead, within := range map[int]time.Duration{1: 150 * time.Millisecond, 60: 5 * time.Second} {
		t.Run(fmt.Sprint(dead), func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				for i := range dead {
					s, err := c.Member(i%3).NewSession(ctx, zk.SessionConfig{})
					must(t, err)
					_, err = s.Txn(ctx, zk.OpClaim("/q", nil), zk.OpClaim("/q", nil), zk.OpClaim("/q", nil))
					must(t, err)
				}
				ran, q := idleWorkers(t, ctx, c, 2), recipes.NewQueue[int](source(ctx, c.Member(0)), "/q")
				holdClients(c) // a worker that misses its turn in a move is passed over too
				for i := range 5 {
					if i == 3 {
						within = 50 * time.Millisecond // by now they are all known
					}
					began := time.Now()
					must(t, q.Put(ctx, 0))
					if took := soon(t, "a job", ran).Sub(began); took > within {
						t.Errorf("the job waits for %v, want at most %v", took, within)
					}
					time.Sleep(time.Second)
				}
			})
		})
	}
}

func TestWorkOutlivesTheDeletionOfItsQueue(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ran, s := idleWorkers(t, ctx, c, 1), session(t, ctx, c.Member(0))
		for _, path := range []string{"/q/waiting/" + names(t, ctx, s, "/q/waiting")[0], "/q"} {
			must(t, s.DeleteTree(ctx, path))
			must(t, recipes.NewQueue[int](s, "/q").Put(ctx, 0))
			soon(t, "a job after deleting "+path, ran)
			time.Sleep(time.Second)
		}
	})
}

// A queue whose ACLs were made for entries and taken alone keeps working.
func TestConsumerThatMayNotWaitRaces(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		_, err := s.Txn(ctx, zk.OpCreate("/q", nil, 0), zk.OpCreate("/q/entries", nil, 0), zk.OpCreate("/q/taken", nil, 0),
			zk.OpSetACL("/q", zk.ReadACL(), zk.AnyVersion))
		must(t, err)
		ran := idleWorkers(t, ctx, c, 2)
		for range 3 {
			must(t, recipes.NewQueue[int](s, "/q").Put(ctx, 0))
			soon(t, "a job", ran)
			time.Sleep(time.Second)
		}
	})
}

// A race would disregard the limit. So the consumer gets the refusal, and does not
// ask again and again.
func TestConsumerThatMayNotWaitIsRefusedAtTheLimit(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, time.Millisecond) // so that time passes if it keeps asking
		s := session(t, ctx, c.Member(0))
		q := recipes.NewQueue[int](s, "/q")
		must(t, q.SetLimit(ctx, 1))
		must(t, q.Put(ctx, 1))
		must(t, q.Put(ctx, 2))
		first, err := q.Receive(ctx)
		must(t, err)
		defer first.Close()
		_, err = s.Do(ctx, zk.OpSetACL("/q", zk.ReadACL(), zk.AnyVersion))
		must(t, err)

		limited, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		if _, err := q.Receive(limited); !errors.Is(err, zk.ErrNoAuth) {
			t.Errorf("got %v, want ErrNoAuth", err)
		}
	})
}

func TestMoreIdleWorkersThanAClientHasWaits(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "worker")
		must(t, err)
		ran, q := make(chan struct{}), recipes.NewQueue[int](client, "/q")
		must(t, q.SetLimit(ctx, 5)) // so that they cannot race instead
		defer startWork(t, ctx, q, 1100, recipes.Retry[int]{},
			func(context.Context, *recipes.Message[int]) error { close(ran); return nil })()
		time.Sleep(time.Second)
		must(t, q.Put(ctx, 0))
		soon(t, "a job", ran)
	})
}

func TestTakersStopRacing(t *testing.T) {
	bubble(t, 8, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		taking, stop := context.WithCancel(ctx)
		defer stop()
		for i := range c.Len() {
			q := recipes.NewQueue[int](session(t, ctx, c.Member(i)), "/q")
			go func() {
				for taking.Err() == nil {
					q.Take(taking)
				}
			}()
		}
		q, before := recipes.NewQueue[int](source(ctx, c.Member(0)), "/q"), int64(0)
		for i := range 20 {
			if i == 10 {
				before = writesOf(c)
			}
			must(t, q.Put(ctx, 0))
			time.Sleep(50 * time.Millisecond)
		}
		// An item takes about four writes, and up to nine if all takers race for it.
		if n := writesOf(c) - before; n > 60 || len(listJobs(t, ctx, q)) > 0 {
			t.Errorf("%d writes for 10 items, want at most 60 and no item left", n)
		}
	})
}

func TestStatsCountStrayClaims(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, jobs, _ *textQueue) {
		must(t, jobs.PutAll(ctx, "held", "stuck"))
		m, err := jobs.Receive(ctx)
		must(t, err)
		defer m.Close()
		_, err = sc.s[0].Create(ctx, jobs.Path+"/taken/entry-100-0000000001", nil, zk.Persistent)
		must(t, err)
		if st, err := jobs.Stats(ctx); st.Claimed != 2 || st.StrayClaims != 1 || err != nil {
			t.Errorf("got %+v, %v, want two claims, one of them a stray", st, err)
		}
	})
}

func TestAwaitTurnRefusesWhatIsNotItsWaiter(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, _, _ *textQueue) {
		s := sc.s[0].Sub("/app")
		waiter, err := s.Do(ctx, zk.OpClaim("/q", nil))
		must(t, err)
		must(t, sc.s[1].Sync(ctx))
		wants(t, sc.s[1].AwaitTurn(ctx, "/app"+waiter.Path), zk.ErrBadArguments)
		wants(t, s.AwaitTurn(ctx, "/q"), zk.ErrBadArguments)
		wants(t, s.AwaitTurn(ctx, "q"), zk.ErrBadArguments)
		wants(t, s.AwaitTurn(ctx, waiter.Path+"7"), zk.ErrNoNode)
		waiting, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wants(t, s.AwaitTurn(waiting, waiter.Path), context.DeadlineExceeded)
		turn := started(1, func(int) error { return s.AwaitTurn(ctx, waiter.Path) })
		must(t, s.Close())
		wants(t, soon(t, "the end of the session", turn), zk.ErrClosed)
	})
}

// Q-S15: Cancel falls before, between and after the reads of a distant worker.
func TestJobThatIsCanceledAsItStartsLosesItsContext(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		client, err := c.Client(ctx, "far")
		must(t, err)
		defer client.Close()
		c.ClientNetwork().Slow("far", zktest.Name(0), 5*time.Millisecond)
		defer startWork(t, ctx, newQueue(client), 1, intRetry{}, func(ctx context.Context, m *intJob) error {
			select {
			case <-ctx.Done():
			case <-time.After(500 * time.Millisecond):
				t.Errorf("the job that was canceled after %d ms has a live context, want it canceled", m.Value)
			}
			return nil
		})()
		q := newQueue(session(t, ctx, c.Member(0)))
		for ms := 0; ms < 60; ms += 3 {
			_, err := q.Enqueue(ctx, ms, recipes.EnqueueOptions{ID: "job"})
			must(t, err)
			time.Sleep(time.Duration(ms) * time.Millisecond)
			_, err = q.Cancel(ctx, "job")
			must(t, err)
			time.Sleep(time.Second)
		}
	})
}

// DM-138
func TestRunHasThePrefixAndTheACLOfItsSession(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0)).Sub("/app")
		must(t, newQueue(s).PutAll(ctx, 1, 2, 3))
		for _, jobs := range []int{math.MinInt, 0, 1001, math.MaxInt} {
			_, err := s.Do(ctx, zk.OpClaimRun("/q", nil, jobs, 100))
			wants(t, err, zk.ErrBadArguments)
		}
		op, closed := zk.OpClaimRun("/q", []byte("me"), 2, 100), zk.OpenACL()
		if text, _ := op.AppendText(nil); string(text) != `claim run "/q" "me" jobs 2 bytes 100` {
			t.Errorf("got the text %s, want all arguments", text)
		}
		closed[0].Perm &^= zk.PermWrite
		run, err := s.WithACL(closed...).Do(ctx, op)
		if want := "/q/taken/entry-100-0000000000/entry-100-0000000001"; run.Path != want || err != nil {
			t.Fatalf("got %q, %v, want %q", run.Path, err, want)
		}
		acl, st, err := s.GetACL(ctx, "/q/taken/entry-100-0000000001")
		if !slices.Equal(acl, closed) || st.Czxid != run.Stat.Czxid {
			t.Errorf("got a claim with %v of %v, %v, want %v of %v", acl, st.Czxid, err, closed, run.Stat.Czxid)
		}
	})
}
