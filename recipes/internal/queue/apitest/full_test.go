// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Each producer builds its own Queue for each job.
func TestFullQueueCostsOneWriteForEachJobAdded(t *testing.T) {
	for name, options := range map[string]func(job string) recipes.EnqueueOptions{
		"plain":      func(string) recipes.EnqueueOptions { return recipes.EnqueueOptions{} },
		"key and ID": func(job string) recipes.EnqueueOptions { return recipes.EnqueueOptions{Key: job, ID: job} },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				const producers, each, measured = 40, 4, 60
				s := session(t, ctx, c.Member(0))
				c.SlowDisk(0, time.Millisecond)
				done := started(producers, func(i int) (err error) {
					for j := 0; j < each && err == nil; j++ {
						job := fmt.Sprintf("%02d-%d", i, j)
						_, err = (&textQueue{Session: s, Path: "/q", MaxItems: 5}).Enqueue(ctx, job, options(job))
					}
					return err
				})
				q := recipes.NewQueue[string](s, "/q")
				consume := func(n int) {
					for range n {
						time.Sleep(20 * time.Millisecond)
						_, err := q.Take(ctx)
						must(t, err)
					}
				}
				consume(1)
				before := writesOf(c)
				consume(measured)
				if got, want := writesOf(c)-before, int64(2*measured+5); got > want {
					t.Errorf("got %d writes to take and add %d jobs, want at most %d", got, measured, want)
				}
				consume(producers*each - measured - 1)
				all(t, "enqueue", producers, done)
			})
		})
	}
}

// withFullQueue calls fn with a queue that has 3 of 3 jobs. The first has the
// key and the ID "first".
func withFullQueue(t *testing.T, fn func(t *testing.T, ctx context.Context, q *textQueue)) {
	cfg := zktest.Config{Base: zk.Config{MaxValueSize: 4096}}
	bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		q := &textQueue{Session: session(t, ctx, c.Member(0)), Path: "/q", MaxItems: 3}
		enqueue(t, ctx, q, "x", recipes.EnqueueOptions{Key: "first", ID: "first"}, true)
		must(t, q.PutAll(ctx, "x", "x"))
		fn(t, ctx, q)
	})
}

// waitsToPut starts a PutAll, and returns once it is waiting for room.
func waitsToPut(t *testing.T, ctx context.Context, q *textQueue, jobs ...string) <-chan error {
	t.Helper()
	done := started(1, func(int) error { return q.PutAll(ctx, jobs...) })
	still(t, "a put into a full queue", done)
	return done
}

// Neither a producer that gives up, nor small jobs, hold up a batch.
func TestFullQueueAdmitsProducersInOrder(t *testing.T) {
	withFullQueue(t, func(t *testing.T, ctx context.Context, q *textQueue) {
		impatient, giveUp := context.WithCancel(ctx)
		gone := waitsToPut(t, impatient, q, "-")
		var puts []<-chan error
		for _, jobs := range [][]string{{"a"}, {"b", "c", "d"}, {"e"}, {"f"}} {
			puts = append(puts, waitsToPut(t, ctx, q, jobs...))
		}
		giveUp()
		wants(t, soon(t, "the canceled put", gone), context.Canceled)
		got := ""
		for range 9 {
			job, err := q.Take(ctx)
			must(t, err)
			got += job
			synctest.Wait()
		}
		if got != "xxxabcdef" && got != "xxxabcdfe" { // The last two may be admitted together.
			t.Errorf("got the jobs %q, want xxxabcdef", got)
		}
		for _, put := range puts {
			must(t, soon(t, "a put", put))
		}
	})
}

func TestOnlyProducersThatNeedRoomWait(t *testing.T) {
	withFullQueue(t, func(t *testing.T, ctx context.Context, q *textQueue) {
		ctx, stop := context.WithTimeout(ctx, time.Minute)
		defer stop()
		first, giveUp := context.WithCancel(ctx)
		single := waitsToPut(t, first, q, "a")
		enqueue(t, ctx, q, "b", recipes.EnqueueOptions{Key: "first"}, false)
		enqueue(t, ctx, q, "b", recipes.EnqueueOptions{ID: "first"}, false)
		wants(t, q.Put(ctx, strings.Repeat("b", 5000)), zk.ErrTooLarge)

		batch := waitsToPut(t, ctx, q, "c", "d")
		giveUp()
		<-single
		_, err := q.Take(ctx)
		must(t, err)
		must(t, q.Put(ctx, "e")) // There is room for this job, although not for the batch.
		must(t, sessionOf(t, q.Session).Close())
		wants(t, soon(t, "the put of a closed session", batch), zk.ErrClosed)
	})
}

func TestWaitingBatchHoldsUpNoOtherQueueValue(t *testing.T) {
	withFullQueue(t, func(t *testing.T, ctx context.Context, q *textQueue) {
		importing, giveUp := context.WithCancel(ctx)
		defer giveUp()
		waitsToPut(t, importing, q, "a", "b", "c")
		single := waitsToPut(t, ctx, &textQueue{Session: q.Session, Path: q.Path, MaxItems: q.MaxItems}, "d")
		_, err := q.Take(ctx)
		must(t, err)
		must(t, soon(t, "the put for which there is room", single))
	})
}

func TestBulkProducersHoldUpNoOtherQueueValue(t *testing.T) {
	withFullQueue(t, func(t *testing.T, ctx context.Context, q *textQueue) {
		importing, giveUp := context.WithCancel(ctx)
		defer giveUp()
		started(20, func(int) error { return q.Put(importing, "bulk") })
		synctest.Wait()
		other := &textQueue{Session: q.Session, Path: q.Path, MaxItems: q.MaxItems}
		for range 3 {
			single := waitsToPut(t, ctx, other, "single")
			for range 2 {
				must(t, failureOf(q.Take(ctx)))
				time.Sleep(time.Second)
			}
			must(t, soon(t, "the put whose turn has come", single))
		}
	})
}

// The leader's producers are the first to see free room, and the fastest
// to take it.
func TestProducersOfAllMembersShareAFullQueue(t *testing.T) {
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const jobs = 150
		leader, err := c.Leader(ctx)
		must(t, err)
		consumer := recipes.NewQueue[string](session(t, ctx, c.Member(leader)), "/q")
		c.Network().Latency(2*time.Millisecond, 3*time.Millisecond)
		producing, stop := context.WithCancel(ctx)
		defer stop()
		var added [3]atomic.Int64
		for i := range added {
			q := &textQueue{Session: session(t, ctx, c.Member(i)), Path: "/q", MaxItems: 5}
			started(4, func(int) error {
				for q.Put(producing, "x") == nil {
					added[i].Add(1)
				}
				return nil
			})
		}
		time.Sleep(time.Second)
		before := writesOf(c)
		for range jobs {
			must(t, failureOf(consumer.Take(ctx)))
			time.Sleep(40 * time.Millisecond)
		}
		for i := range added {
			if got := added[i].Load(); got < jobs/10 {
				t.Errorf("member %d has added %d of %d jobs, want at least a tenth", i, got, jobs)
			}
		}
		if got, want := writesOf(c)-before, int64(jobs*33/10); got > want {
			t.Errorf("got %d writes to take and add %d jobs, want at most %d", got, jobs, want)
		}
	})
}

// Ten producers arrive for each job that leaves the queue.
func TestOverloadedQueueReportsTheJobsThatItAccepts(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		const producers, taken = 500, 40
		q := &textQueue{Session: session(t, ctx, c.Member(0)), Path: "/q", MaxItems: 3}
		must(t, q.PutAll(ctx, "x", "x", "x"))
		c.SlowDisk(0, 10*time.Millisecond)
		var told, unknown atomic.Int64
		done := started(producers, func(i int) error {
			time.Sleep(time.Duration(i) * 10 * time.Millisecond)
			waiting, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			switch err := q.Put(waiting, "x"); {
			case err == nil:
				told.Add(1)
			case zk.MaybeApplied(err):
				unknown.Add(1)
			}
			return nil
		})
		time.Sleep(time.Second)
		for range taken {
			must(t, failureOf(q.Take(ctx)))
			time.Sleep(70 * time.Millisecond)
		}
		all(t, "put", producers, done)
		if told.Load() != taken || unknown.Load() != 0 {
			t.Errorf("got %d successes and %d unknown outcomes, want %d and 0", told.Load(), unknown.Load(), taken)
		}
	})
}

func TestProducerNearItsDeadlineGetsUnwantedRoom(t *testing.T) {
	for name, row := range map[string]struct {
		write time.Duration
		want  error
	}{"quick write": {}, "slow write": {400 * time.Millisecond, context.DeadlineExceeded}} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				q := &textQueue{Session: session(t, ctx, c.Member(0)), Path: "/q", MaxItems: 1}
				must(t, q.Put(ctx, "old"))
				waiting, cancel := context.WithTimeout(ctx, 10*time.Second)
				defer cancel()
				done := started(1, func(int) error { return q.Put(waiting, "new") })
				time.Sleep(9400 * time.Millisecond)
				c.SlowDisk(0, row.write)
				counts(t, 1)(q.Purge(ctx, recipes.JobWaiting))
				if err := <-done; !errors.Is(err, row.want) || zk.MaybeApplied(err) != (row.want != nil) {
					t.Errorf("got %v, want %v, with an unknown outcome if that is an error", err, row.want)
				}
				time.Sleep(time.Second)
				wantValues(t, ctx, q, "", "new")
			})
		})
	}
}
