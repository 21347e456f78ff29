// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// promised returns the time in one column of a row of docs/troubleshooting.md. usual
// is the typical time if the row gives one, and otherwise the same.
func promised(t *testing.T, row string, column int) (most, usual time.Duration) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/troubleshooting.md")
	must(t, err)
	_, rest, ok := strings.Cut(string(text), "\n| "+row+" | ")
	cells := strings.Split(rest, " | ")
	if !ok || len(cells) <= column {
		t.Fatalf("docs/troubleshooting.md has no row %q", row)
	}
	numbers := regexp.MustCompile(`([0-9.]+) s\b`).FindAllStringSubmatch(cells[column], -1)
	if numbers == nil {
		t.Fatalf("docs/troubleshooting.md names no time for %q: %s", row, cells[column])
	}
	for _, number := range numbers {
		seconds, err := strconv.ParseFloat(number[1], 64)
		must(t, err)
		usual = time.Duration(seconds * float64(time.Second))
		most = max(most, usual)
	}
	return most, usual
}

// seeds returns how often a fault is tried.
func seeds() uint64 { return testsize.Pick[uint64](2, 9) }

// Writes on the other members wait no longer than the page says.
func TestWritesResumeInDocumentedTime(t *testing.T) {
	testsize.SkipByDefault(t, "it opens dozens of ensembles")
	const tries = 9 // at every size, because it takes several to tell what is usual
	for row, fault := range map[string]func(c *zktest.Cluster, leader int) error{
		"a follower's process, host or network":           func(c *zktest.Cluster, leader int) error { c.Isolate((leader + 2) % 3); return nil },
		"the leader's process":                            func(c *zktest.Cluster, leader int) error { return c.Crash(leader) },
		"the leader's host or network":                    func(c *zktest.Cluster, leader int) error { c.Isolate(leader); return nil },
		"the leader is paused, by its host or a debugger": func(c *zktest.Cluster, leader int) error { c.Pause(leader); return nil },
		"the leader calls `Shutdown`":                     func(c *zktest.Cluster, leader int) error { return c.Member(leader).Shutdown(context.Background()) },
	} {
		most, usual := promised(t, row, 0)
		slow := 0
		for seed := range uint64(tries) {
			zktest.Run(t, 3, zktest.Config{Seed: seed}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l, err := c.Leader(ctx)
				must(t, err)
				s, err := c.Member((l + 1) % 3).Session(ctx)
				must(t, err)
				failed := make(chan error, 1)
				go func() { failed <- fault(c, l) }()
				for over := time.Now().Add(5 * time.Second); time.Now().Before(over); time.Sleep(20 * time.Millisecond) {
					began := time.Now()
					_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
					must(t, err)
					took := time.Since(began)
					if took > most {
						t.Errorf("%s: a write took %v, and the page says %v", row, took, most)
					}
					if took > usual {
						slow++ // at most once: the other writes find a leader
					}
				}
				must(t, <-failed)
				c.Resume(l)
			})
		}
		if slow > tries/2 {
			t.Errorf("%s: a write usually took more than %v, %d times of %d; want at most %d", row, usual, slow, tries, tries/2)
		}
	}
}

// A holder learns that its lock is lost, and the next one gets it, within the
// times on the page.
func TestLocksFailOverInDocumentedTime(t *testing.T) {
	for row, fault := range map[string]func(c *zktest.Cluster) error{
		"the holder's process or host dies":         func(c *zktest.Cluster) error { return c.Crash(0) },
		"the holder is partitioned from the others": func(c *zktest.Cluster) error { c.Isolate(0); return nil },
	} {
		for seed := range seeds() {
			zktest.Run(t, 3, zktest.Config{Seed: seed}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				h, err := recipes.NewLock(c.Member(0), "/lock").Acquire(ctx)
				must(t, err)
				began := time.Now()
				must(t, fault(c))
				lost := make(chan time.Duration, 1)
				go func() {
					<-h.Lost()
					lost <- time.Since(began)
				}()
				_, err = recipes.NewLock(c.Member(1), "/lock").Acquire(ctx)
				must(t, err)
				next, noticed := time.Since(began), <-lost
				if most, _ := promised(t, row, 1); next > most || next < most/3 {
					t.Errorf("%s: the next one got the lock after %v, and the page says %v", row, next, most)
				}
				if noticed > next {
					t.Errorf("%s: the holder noticed after %v, and the next one had the lock after %v", row, noticed, next)
				}
				if c.Up(0) {
					if most, _ := promised(t, row, 0); noticed > most {
						t.Errorf("%s: the holder noticed after %v, and the page says %v", row, noticed, most)
					}
				}
			})
		}
	}
}

// Without a quorum a holder learns in time that its lock is lost, and nobody
// gets it until there is a quorum again.
func TestLocksNeedMajority(t *testing.T) {
	const row = "two of three instances"
	most, _ := promised(t, row, 0)
	for seed := range seeds() {
		zktest.Run(t, 3, zktest.Config{Seed: seed}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			h, err := recipes.NewLock(c.Member(0), "/lock").Acquire(ctx)
			must(t, err)
			began := time.Now()
			must(t, c.Crash(1))
			must(t, c.Crash(2))
			next := make(chan error, 1)
			go func() {
				_, err := recipes.NewLock(c.Member(0), "/lock").Acquire(ctx)
				next <- err
			}()
			<-h.Lost()
			if noticed := time.Since(began); noticed > most {
				t.Errorf("the holder noticed after %v, and the page says %v", noticed, most)
			}
			select {
			case err := <-next:
				t.Errorf("a waiter returned without a quorum: %v", err)
			case <-time.After(time.Minute):
			}
			must(t, c.Restart(ctx, 1))
			must(t, <-next)
		})
	}
}

// Leadership leaves a slow disk as soon as the page says.
func TestLeadershipLeavesSlowDisk(t *testing.T) {
	page, err := os.ReadFile("../../../docs/troubleshooting.md")
	must(t, err)
	target := regexp.MustCompile(`normally\s+write\s+within\s+(\d+)\s+s\b`).FindSubmatch(page)
	if target == nil {
		t.Fatal("docs/troubleshooting.md does not say how soon a healthy majority normally writes")
	}
	most, err := time.ParseDuration(string(target[1]) + "s")
	must(t, err)
	for seed := range seeds() {
		zktest.Run(t, 3, zktest.Config{Seed: seed}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			l, err := c.Leader(ctx)
			must(t, err)
			s, err := c.Member((l + 1) % 3).Session(ctx)
			must(t, err)
			for i := range 3 {
				c.SlowDisk(i, time.Millisecond)
			}
			c.SlowDisk(l, 100*time.Millisecond)
			began := time.Now()
			for ; c.Member(l).Role() == zk.RoleLeader; time.Sleep(100 * time.Millisecond) {
				if took := time.Since(began); took > most {
					t.Fatalf("it still leads after %v, and the page says %v", took, most)
				}
				_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
				must(t, err)
			}
		})
	}
}

// An instance that has lost its disk is a member again, with its data, as soon
// as the page says.
func TestLostDiskIsReplaced(t *testing.T) {
	most, _ := promised(t, "a disk is lost", 0)
	for seed := range seeds() {
		var lost atomic.Bool
		empty := func(i int, cfg *zk.Config) {
			if i == 2 && lost.Load() {
				cfg.Storage = zk.Storage{}
			}
		}
		zktest.Run(t, 3, zktest.Config{Seed: seed, Configure: empty}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s, err := c.Member(0).Session(ctx)
			must(t, err)
			_, err = s.Create(ctx, "/kept", nil, zk.Persistent)
			must(t, err)
			must(t, c.Crash(2))
			lost.Store(true)
			began := time.Now()
			must(t, c.Restart(ctx, 2))
			must(t, c.Member(2).Ready(ctx))
			if took := time.Since(began); took > most {
				t.Errorf("it took %v, and the page says %v", took, most)
			}
			s, err = c.Member(2).Session(ctx)
			must(t, err)
			_, _, err = s.Get(ctx, "/kept")
			must(t, err)
		})
	}
}
