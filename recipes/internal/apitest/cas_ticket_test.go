// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// changes are the ways in which goroutines update shared data.
var changes = map[string]func(src zk.SessionSource) func(ctx context.Context) error{
	"Counter.Add": func(src zk.SessionSource) func(ctx context.Context) error {
		c := recipes.NewCounter(src, "/app/counter")
		return func(ctx context.Context) error { _, _, err := c.Add(ctx, 1); return err }
	},
	"Value.Update": func(src zk.SessionSource) func(ctx context.Context) error {
		v := recipes.NewValue[int](src, "/app/value")
		return func(ctx context.Context) error {
			_, err := v.Update(ctx, func(n int) (int, error) { return n + 1, nil })
			return err
		}
	},
	"Atomically": func(src zk.SessionSource) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return recipes.Atomically(ctx, src, func(tx *recipes.Tx) error {
				data, _, err := tx.Get("/app")
				if err != nil {
					return err
				}
				return tx.Set("/app", append(data[:0], 'x'))
			})
		}
	},
}

// busy runs change on several goroutines per source for a while, and returns
// each source's count.
func busy(t *testing.T, ctx context.Context, sources []zk.SessionSource, change func(src zk.SessionSource) func(ctx context.Context) error) []int64 {
	t.Helper()
	during, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	done := make([]atomic.Int64, len(sources))
	var all sync.WaitGroup
	for i, src := range sources {
		one := change(src)
		for range 4 {
			all.Go(func() {
				for during.Err() == nil {
					if err := one(during); err == nil {
						done[i].Add(1)
					} else if !recipes.Ended(during, err) {
						t.Error(err)
					}
				}
			})
		}
	}
	all.Wait()
	var n []int64
	for i := range done {
		n = append(n, done[i].Load())
	}
	return n
}

// Every writer of the same data gets a turn, however far it is from the leader
// (CNT-L1).
func TestConcurrentUpdatesAreFair(t *testing.T) {
	testsize.SkipByDefault(t, "it takes thousands of updates")
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, 2*time.Millisecond)
		_, err := session(t, ctx, c.Member(0)).Create(ctx, "/app", nil, zk.Persistent)
		must(t, err)
		must(t, c.Quiesce(ctx))
		one := c.Member(0)
		for name, change := range changes {
			for where, sources := range map[string][]zk.SessionSource{
				"three members": {source(ctx, c.Member(0)), source(ctx, c.Member(1)), source(ctx, c.Member(2))}, "one member": {source(ctx, one), source(ctx, one), source(ctx, one)},
			} {
				n := busy(t, ctx, sources, change)
				t.Logf("%s on %s: %v", name, where, n)
				if slices.Min(n) < 5 || slices.Min(n) < slices.Max(n)/3 {
					t.Errorf("%s on %s: %v, want at least 5 for each, and at least a third of the most", name, where, n)
				}
			}
		}
	})
}

// A writer that dies or hangs during a change delays the others briefly, not
// until its session ends. A writer that may not join the wait queue writes
// without it.
func TestCrashedUpdaterDelaysOthersBriefly(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.SlowDisk(0, time.Millisecond) // or time would stand still
		s, dead := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		_, err := dead.Create(ctx, "/app/value-lock/_c_00000000-0000-4000-8000-000000000000-lock-", nil, zk.Ephemeral|zk.Sequential|zk.Parents)
		must(t, err)
		began := time.Now()
		for range 10 {
			must(t, changes["Value.Update"](s)(ctx))
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("ten changes took %v, want at most 2s", took)
		}
		_, err = dead.Do(ctx, zk.OpCreate("/app/counter-lock", nil, zk.Persistent).WithACL(zk.ReadACL()...))
		must(t, err)
		if n := busy(t, ctx, []zk.SessionSource{s, dead}, changes["Counter.Add"]); n[0]+n[1] < 10 {
			t.Errorf("%d times counted, want at least 10", n)
		}
	})
}

// A change takes effect once, even if an operator deletes its znode in the wait
// queue.
func TestUpdateSurvivesDeletedQueueZnode(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := session(t, ctx, c.Member(0)), session(t, ctx, c.Member(0))
		_, err := s.Create(ctx, "/app/value", []byte("5"), zk.Persistent|zk.Parents)
		must(t, err)
		first, err := other.Create(ctx, "/app/value-lock/_c_00000000-0000-4000-8000-000000000000-lock-", nil, zk.Ephemeral|zk.Sequential|zk.Parents)
		must(t, err)
		calls := 0
		done := make(chan error, 1)
		go func() {
			_, err := recipes.NewValue[int](s, "/app/value").Update(ctx, func(n int) (int, error) {
				calls++
				if calls == 1 {
					names, _, err := other.Children(ctx, "/app/value-lock")
					if err == nil && len(names) == 1 {
						err = other.Delete(ctx, "/app/value-lock/"+names[0], zk.AnyVersion)
					}
					must(t, err)
				}
				return n + 1, nil
			})
			done <- err
		}()
		eventually(t, "it is not in the wait queue", func() bool { st, _, _ := other.Exists(ctx, "/app/value-lock"); return st.NumChildren == 2 })
		must(t, other.Delete(ctx, first.Path, zk.AnyVersion))
		must(t, soon(t, "it waits forever", done))
		if data, _, err := s.GetString(ctx, "/app/value"); data != "6" || err != nil {
			t.Errorf("got %q, %v, want 6", data, err)
		}
	})
}

// clientSessions opens the sessions of n clients. Then a message takes about
// message, and an fsync twice as long.
func clientSessions(t *testing.T, ctx context.Context, c *zktest.Cluster, n int, message time.Duration) []*zk.Session {
	t.Helper()
	holdClients(c)
	sessions := make([]*zk.Session, n)
	for i := range sessions {
		sessions[i] = rig.RemoteSession(t, ctx, c, fmt.Sprint("client-", i), i%c.Len())
	}
	c.Network().Latency(message*8/10, message*12/10)
	c.ClientNetwork().Latency(message*8/10, message*12/10)
	for i := range c.Len() {
		c.SlowDisk(i, 2*message)
	}
	return sessions
}

// queueCrashedWriters puts n writers that never write into the wait queue of path.
func queueCrashedWriters(t *testing.T, ctx context.Context, c *zktest.Cluster, path string, n int) {
	t.Helper()
	queueCrashedWritersIn(t, ctx, c, path+"-lock", n)
}

// queueCrashedWritersIn is queueCrashedWriters for the wait queue in dir.
func queueCrashedWritersIn(t *testing.T, ctx context.Context, c *zktest.Cluster, dir string, n int) {
	t.Helper()
	dead := session(t, ctx, c.Member(0))
	for range n {
		_, err := dead.Create(ctx, dir+"/_c_00000000-0000-4000-8000-000000000000-lock-", nil, zk.Ephemeral|zk.Sequential|zk.Parents)
		must(t, err)
	}
}

// countDownTogether has each session count /app/ready down once, and returns the cost.
func countDownTogether(t *testing.T, ctx context.Context, c *zktest.Cluster, sessions []*zk.Session) (writesEach float64, took time.Duration) {
	t.Helper()
	writes := func() (sum int64) {
		for i := range c.Len() {
			sum += c.Member(i).Stats().Writes
		}
		return sum
	}
	before, began := writes(), time.Now()
	var all sync.WaitGroup
	for _, s := range sessions {
		all.Go(func() {
			if _, err := recipes.NewLatch(s, "/app/ready", len(sessions)).CountDown(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	return float64(writes()-before) / float64(len(sessions)), time.Since(began)
}

// Writers that all stop waiting at once do not all try again after each write (CNT-L1).
func TestWritersThatStopWaitingBackOff(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sessions := make([]*zk.Session, 60)
		for i := range sessions {
			sessions[i] = session(t, ctx, c.Member(0))
		}
		holdClients(c)
		c.SlowDisk(0, 20*time.Millisecond) // so that the wait queue takes more than a second
		queueCrashedWriters(t, ctx, c, "/app/ready", 1)
		if each, _ := countDownTogether(t, ctx, c, sessions); each > 21 { // 30 without a pause
			t.Errorf("a count costs %.1f writes, want at most 21", each)
		}
	})
}

// Writers do not wait a second for each one that has crashed ahead of them (CNT-L1).
func TestCrashedWritersDelayOthersOnce(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sessions := clientSessions(t, ctx, c, 30, time.Millisecond)
		queueCrashedWriters(t, ctx, c, "/app/ready", 6)
		if _, took := countDownTogether(t, ctx, c, sessions); took > 3*time.Second {
			t.Errorf("the counts took %v, want at most 3s", took)
		}
	})
}

// addFor has each session add to one counter again and again, and returns how many
// calls have succeeded. A call gives up after patience.
func addFor(ctx context.Context, sessions []*zk.Session, length, patience time.Duration) int64 {
	ctx, cancel := context.WithTimeout(ctx, length)
	defer cancel()
	var added atomic.Int64
	var all sync.WaitGroup
	for _, s := range sessions {
		all.Go(func() {
			counter := recipes.NewCounter(s, "/app/counter")
			for time.Sleep(rand.N(time.Second)); ctx.Err() == nil; {
				call, cancel := context.WithTimeout(ctx, patience)
				if _, _, err := counter.Add(call, 1); err == nil {
					added.Add(1)
				}
				cancel()
			}
		})
	}
	all.Wait()
	return added.Load()
}

// In a strict order, each caller would give up just before its turn (CNT-L1).
func TestImpatientWritersMakeProgress(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sessions := clientSessions(t, ctx, c, 30, 10*time.Millisecond)
		few := addFor(ctx, sessions[:5], 5*time.Second, 1500*time.Millisecond)
		many := addFor(ctx, sessions, 5*time.Second, 1500*time.Millisecond)
		if 3*many < 2*few {
			t.Errorf("%d clients made %d additions, and 5 made %d; want at least two thirds of that", len(sessions), many, few)
		}
	})
}

// It prints the table of docs/performance.md.
func TestManyClientsChangeOneZnode(t *testing.T) {
	testsize.LongOnly(t, "it has hundreds of clients")
	for _, n := range []int{25, 100, 250} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				each, took := countDownTogether(t, ctx, c, clientSessions(t, ctx, c, n, time.Millisecond))
				t.Logf("%d clients: %.0f counts a second, %.1f writes each, %v for all", n, float64(n)/took.Seconds(), each, took.Round(100*time.Millisecond))
				if each > 25 {
					t.Errorf("a count costs %.1f writes, want at most 25", each)
				}
			})
		})
	}
}

// The first writer of a wait queue holds up all others, so it does not pause after
// conflicts with one that never queues (CNT-L1).
func TestFirstWriterDoesNotBackOff(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		v, other := recipes.NewValue[int](session(t, ctx, c.Member(0)), "/v"), recipes.NewValue[int](c.Member(0), "/v")
		must(t, other.Set(ctx, 0))
		began, attempts := time.Now(), 0
		_, err := v.Update(ctx, func(n int) (int, error) {
			if attempts++; attempts < 20 {
				must(t, other.Set(ctx, attempts))
			}
			return n + 1, nil
		})
		if took := time.Since(began); err != nil || took > 200*time.Millisecond {
			t.Errorf("%d attempts took %v, with %v; want at most 200ms", attempts, took, err)
		}
	})
}
