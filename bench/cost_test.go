// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/zookeeper"
	"github.com/zk/zk/recipes"
)

const (
	rounds = 50
	crowd  = 20 // contenders in the contended case
)

// cost is what some uses of a recipe took, as counted by the servers: by
// zk.Stats on zk, and by mntr on ZooKeeper.
type cost struct {
	writes  float64 // zxids
	entries float64 // in the log
	asked   float64 // requests received on the client port, including pings
	reads   float64 // calls that a member served locally
	events  float64 // watch notifications
	bytes   float64 // received and sent on the client port
	logged  float64 // bytes of the log
}

func (c cost) minus(d cost) cost {
	return cost{c.writes - d.writes, c.entries - d.entries, c.asked - d.asked, c.reads - d.reads, c.events - d.events, c.bytes - d.bytes, c.logged - d.logged}
}

func (c cost) per(n int) cost {
	f := float64(n)
	return cost{c.writes / f, c.entries / f, c.asked / f, c.reads / f, c.events / f, c.bytes / f, c.logged / f}
}

// TestCost prints what one use of a recipe costs, uncontended and, for a lock,
// under contention. The first use creates directories, and is not counted. The
// number of writes must match the documentation.
func TestCost(t *testing.T) {
	t.Run("zk", func(t *testing.T) {
		for what, writes := range map[string]float64{"lock": 2, "semaphore": 2, "items": 3, "locks": 2} {
			c := zkCost(t, what)
			t.Logf("zk         %-10s writes %.1f, log entries %.1f, requests over a port 0, local reads %.1f, watchers told %.1f, bytes over a port 0, of log %.0f",
				what, c.writes, c.entries, c.reads, c.events, c.logged)
			if c.writes != writes {
				t.Errorf("%s: %v writes for one use, want %v", what, c.writes, writes)
			}
			if c.entries > c.writes || c.events > 1.2 || c.reads > 8 {
				t.Errorf("%s: got %+v, want no more entries than writes, and at most 1.2 events and 8 reads", what, c)
			}
		}
	})
	t.Run("curator", func(t *testing.T) {
		command := curator(t, "Recipes")
		for _, what := range []string{"lock", "semaphore", "items", "locks"} {
			users := 1
			if what == "locks" {
				users = crowd
			}
			zooKeeperCost(t, "curator", what, func(s *zookeeper.Server, n int) { run(t, command, what, s.Addr, fmt.Sprint(n), fmt.Sprint(users)) })
		}
	})
	t.Run("kazoo", func(t *testing.T) {
		if err := exec.Command("/usr/bin/python3", "-c", "import kazoo").Run(); err != nil {
			testkit.Need(t, fmt.Errorf("the Debian package python3-kazoo is not installed: %w", err))
		}
		for _, what := range []string{"lock", "semaphore", "items"} {
			zooKeeperCost(t, "kazoo", what, func(s *zookeeper.Server, n int) {
				run(t, []string{"/usr/bin/python3", "kazoo/recipes.py"}, what, s.Addr, fmt.Sprint(n))
			})
		}
	})
}

// zkCost returns what one use costs a zk ensemble.
func zkCost(t *testing.T, what string) cost {
	t.Helper()
	ms := openZK(t, members)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	session := func(i int) *zk.Session {
		s, err := ms[i%members].NewSession(ctx, zk.SessionConfig{})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	once := func(acquire func(context.Context) (*recipes.Held, error)) error {
		held, err := acquire(ctx)
		if err != nil {
			return err
		}
		return held.Release(ctx)
	}
	s := session(0)
	lock, semaphore, queue := recipes.NewLock(s, "/lock"), recipes.NewSemaphore(s, "/semaphore", 4), recipes.NewQueue[string](s, "/queue")
	var locks []*recipes.Lock
	for i := range crowd {
		locks = append(locks, recipes.NewLock(session(i), "/lock"))
	}
	use := map[string]func() error{
		"lock":      func() error { return once(lock.Acquire) },
		"semaphore": func() error { return once(semaphore.Acquire) },
		"items": func() error {
			if err := queue.Put(ctx, "item"); err != nil {
				return err
			}
			m, err := queue.Receive(ctx)
			if err != nil {
				return err
			}
			return m.Ack(ctx)
		},
		"locks": func() error { return once(lock.Acquire) },
	}[what]
	if err := use(); err != nil {
		t.Fatal(err)
	}
	before, n := memberCounters(t, ctx, ms), rounds
	if what == "locks" {
		n = crowd * rounds
		var all sync.WaitGroup
		var failed atomic.Pointer[error]
		for _, l := range locks {
			all.Go(func() {
				for range rounds {
					if err := once(l.Acquire); err != nil {
						failed.Store(&err)
						return
					}
				}
			})
		}
		all.Wait()
		if err := failed.Load(); err != nil {
			t.Fatal(*err)
		}
	} else {
		for range n {
			if err := use(); err != nil {
				t.Fatal(err)
			}
		}
	}
	return memberCounters(t, ctx, ms).minus(before).per(n)
}

// memberCounters sums the members' counters, once all have applied the same
// entries.
func memberCounters(t *testing.T, ctx context.Context, ms []*zk.Member) (c cost) {
	t.Helper()
	last := ms[0].Applied()
	for _, m := range ms {
		if err := m.WaitZxid(ctx, last); err != nil {
			t.Fatal(err)
		}
		st := m.Stats()
		c.entries += float64(st.Frames)
		c.reads += float64(st.Reads)
		c.events += float64(st.Created.Sum + st.Deleted.Sum + st.Changed.Sum + st.Children.Sum)
	}
	c.writes = float64(last)
	c.logged = float64(ms[0].Stats().LogBytes)
	return c
}

// zooKeeperCost measures what one use of another client's recipe costs a
// standalone ZooKeeper, from the difference between one use and many.
func zooKeeperCost(t *testing.T, client, what string, use func(s *zookeeper.Server, n int)) {
	t.Helper()
	s := openZooKeeper(t, 1)[0]
	var costs [2]cost
	for i, n := range []int{1, 1 + rounds} {
		before := zooKeeperCounters(t, s)
		use(s, n)
		costs[i] = zooKeeperCounters(t, s).minus(before)
	}
	c := costs[1].minus(costs[0]).per(rounds)
	t.Logf("%-10s %-10s writes %.1f, requests over a port %.1f, watchers told %.1f, bytes over a port %.0f", client, what, c.writes, c.asked, c.events, c.bytes)
}

// zooKeeperCounters returns a ZooKeeper's counters.
func zooKeeperCounters(t *testing.T, s *zookeeper.Server) (c cost) {
	t.Helper()
	text, err := s.Word("mntr")
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if v, err := strconv.ParseFloat(value, 64); err == nil {
			values[strings.TrimPrefix(key, "zk_")] = v
		}
	}
	value := func(key string) float64 {
		v, ok := values[key]
		if !ok {
			t.Fatalf("mntr has no %s", key)
		}
		return v
	}
	c.asked = value("packets_received")
	c.bytes = value("bytes_received_count") + value("response_bytes")
	for _, kind := range []string{"created", "deleted", "changed", "children"} {
		c.events += value("sum_node_" + kind + "_watch_count")
	}
	if text, err = s.Word("srvr"); err != nil {
		t.Fatal(err)
	}
	_, after, _ := strings.Cut(text, "Zxid: 0x")
	zxid, err := strconv.ParseInt(strings.Fields(after)[0], 16, 64)
	if err != nil {
		t.Fatalf("srvr says %q, want a number in it", text)
	}
	c.writes = float64(zxid)
	return c
}
