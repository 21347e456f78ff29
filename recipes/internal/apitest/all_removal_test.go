// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// fewOps is the lowest MaxTxnOps that docs/limits.md allows for recipes.
const fewOps = 16

func withMaxTxnOps(n int) zktest.Config { return zktest.Config{Base: zk.Config{MaxTxnOps: n}} }

// longDir is nearly as long as a path may be.
var longDir = "/app/" + strings.Repeat("x", 16_000)

func lockMany(dir string, n int) func(*zk.Session) call {
	paths := make([]string, n)
	for i := range paths {
		paths[i] = fmt.Sprint(dir, "/", i)
	}
	return func(s *zk.Session) call { return lockAll(s, paths...) }
}

func acquireMany(dir string, n int) func(*zk.Session) call {
	return func(s *zk.Session) call {
		return func(ctx context.Context) (*recipes.Held, error) {
			return recipes.NewSemaphore(s, dir, n).AcquireN(ctx, n)
		}
	}
}

// largeGrants fit into one transaction, but not with a guard for each znode.
var largeGrants = []struct {
	name   string
	maxOps int
	quick  bool
	atOnce bool // one write releases it
	take   func(*zk.Session) call
}{
	{"one lock", 1, true, true, lockMany("/app", 1)},
	{"LockAll", fewOps, true, true, lockMany("/app", fewOps)},
	{"AcquireN", fewOps, true, true, acquireMany("/app/units", fewOps-4)},
	{"LockAll of long paths", 0, true, false, lockMany(longDir, 35)},
	{"AcquireN on a long path", 0, false, false, acquireMany(longDir, 35)},
	{"LockAll at the default limit", 0, false, true, lockMany("/app", 1024)},
	{"AcquireN at the default limit", 0, false, true, acquireMany("/app/units", 1020)},
}

// However a grant ends, its znodes go while its session lives (ALL-13).
func TestLargeGrantIsRemoved(t *testing.T) {
	hold := func(t *testing.T, ctx context.Context, take call) *recipes.Held {
		t.Helper()
		h, err := take(ctx)
		must(t, err)
		return h
	}
	for _, g := range largeGrants {
		for name, end := range map[string]func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session){
			"released": func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
				h := hold(t, ctx, g.take(s))
				w := everyEvent(t, ctx, s, "/app")
				defer w.Close()
				must(t, h.Release(ctx))
				deleted := map[zk.Zxid]bool{}
				for len(w.Events()) > 0 {
					if ev := <-w.Events(); ev.Type == zk.EventDeleted && strings.Contains(ev.Path, "_c_") {
						deleted[ev.Zxid] = true
					}
				}
				if g.atOnce && len(deleted) != 1 {
					t.Errorf("the znodes went in %d writes, want 1", len(deleted))
				}
			},
			"one znode is deleted": func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
				h := hold(t, ctx, g.take(s))
				guards := h.Guards()
				must(t, s.Delete(ctx, guards[len(guards)/2].Path(), zk.AnyVersion))
				soon(t, "it is not lost", h.Lost())
				must(t, h.Release(ctx))
			},
			"its fence has fallen": func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
				fence := hold(t, ctx, lockAll(s, "/app/fence"))
				h := hold(t, ctx, g.take(fence.Fenced()))
				must(t, fence.Release(ctx))
				must(t, h.Release(ctx))
			},
			"canceled while it waits": func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
				h := hold(t, ctx, g.take(s))
				brief, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				_, err := g.take(s)(brief)
				wants(t, err, context.DeadlineExceeded)
				must(t, h.Release(ctx))
			},
			"canceled while it writes": func(t *testing.T, ctx context.Context, c *zktest.Cluster, s *zk.Session) {
				c.SlowDisk(0, 100*time.Millisecond)
				brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				_, err := g.take(s)(brief)
				wants(t, err, context.DeadlineExceeded)
				_, err = s.Txn(ctx) // the late write comes before this one
				must(t, err)
			},
		} {
			t.Run(g.name+"/"+name, func(t *testing.T) {
				testsize.LongUnless(t, g.quick)
				bubble(t, 1, withMaxTxnOps(g.maxOps), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					s := session(t, ctx, c.Member(0))
					end(t, ctx, c, s)
					residue(t, ctx, c, "/app")
					must(t, s.Err())
				})
			})
		}
	}
}

// A large grant does not take an ACL's refusal for the end of its znodes.
func TestLargeGrantOutlastsRefusedRemoval(t *testing.T) {
	bubble(t, 1, withMaxTxnOps(fewOps), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		h, err := lockMany("/app", fewOps)(s)(ctx)
		must(t, err)
		_, err = s.SetACL(ctx, h.Path(), []zk.ACL{{Perm: zk.PermAdmin, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(t, err)
		wants(t, h.Release(ctx), zk.ErrNoAuth)
		_, err = s.SetACL(ctx, h.Path(), zk.OpenACL(), zk.AnyVersion)
		must(t, err)
		residue(t, ctx, c, "/app")
	})
}

// The largest proposal that a transaction has room for can be decided and forgotten (ALL-13).
func TestLargestProposalIsForgotten(t *testing.T) {
	testsize.SkipByDefault(t, "it takes many transactions of a megabyte")
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		tp := recipes.NewTwoPhase(s, "/app")
		sites := make([]string, 40)
		name := func(bytes int) {
			for i := range sites {
				sites[i] = fmt.Sprintf("%0*d", (bytes+i)/len(sites), i)
			}
		}
		_, err := s.Create(ctx, "/app/taken", nil, zk.Parents)
		must(t, err)
		const least = 510_000
		name(least - 1 + sort.Search(1<<14, func(more int) bool {
			name(least + more)
			_, err := tp.Propose(ctx, "taken", nil, sites...)
			return errors.Is(err, zk.ErrTooLarge)
		}))
		p, err := tp.Propose(ctx, "large", nil, sites...)
		must(t, err)
		for _, site := range sites {
			_, err := s.Txn(ctx, zk.OpCreate("/app/large/"+site+"/alive", nil, zk.Ephemeral),
				zk.OpSet("/app/large/"+site, []byte("commit"), 0))
			must(t, err)
		}
		if committed, err := p.Decision(ctx); !committed || err != nil {
			t.Fatalf("got %v, %v, want a commit", committed, err)
		}
		must(t, p.Forget(ctx))
	})
}

// A job with all that it can have leaves its queue in every way (ALL-13).
func TestJobIsRemovedWithFewOperations(t *testing.T) {
	succeed := func(context.Context, *textMessage) error { return nil }
	fail := func(context.Context, *textMessage) error { return errors.New("down") }
	empty := func(t *testing.T, ctx context.Context, q *textQueue) {
		t.Helper()
		eventually(t, "the job stays", func() bool { n, err := q.Len(ctx); return n == 0 && err == nil })
	}
	for name, end := range map[string]func(t *testing.T, ctx context.Context, q *textQueue){
		"Work": func(t *testing.T, ctx context.Context, q *textQueue) {
			defer startWork(t, ctx, q, 1, recipes.Retry[string]{}, succeed)()
			empty(t, ctx, q)
		},
		"Prefetch": func(t *testing.T, ctx context.Context, q *textQueue) {
			defer startWork(t, ctx, q, 1, recipes.Retry[string]{Prefetch: 10}, succeed)()
			empty(t, ctx, q)
		},
		"Cancel": func(t *testing.T, ctx context.Context, q *textQueue) {
			_, err := q.Cancel(ctx, "id")
			must(t, err)
		},
		"Purge": func(t *testing.T, ctx context.Context, q *textQueue) {
			_, err := q.Purge(ctx, recipes.JobRetrying)
			must(t, err)
		},
		"dead letter and Redrive": func(t *testing.T, ctx context.Context, q *textQueue) {
			failed := &textQueue{Session: q.Session, Path: "/failed", MaxItems: 5}
			stop := startWork(t, ctx, q, 1, recipes.Retry[string]{Times: 2, Failed: failed}, fail)
			empty(t, ctx, q)
			stop()
			if moved, err := failed.Redrive(ctx, q); moved != 1 || err != nil {
				t.Fatalf("moved %d, %v, want 1", moved, err)
			}
			_, err := q.Take(ctx)
			must(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, withMaxTxnOps(fewOps), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				q := &textQueue{Session: session(t, ctx, c.Member(0)), Path: "/q", MaxItems: 5}
				_, err := q.Enqueue(ctx, "x", recipes.EnqueueOptions{Key: "key", Window: time.Hour, ID: "id", Keep: time.Hour})
				must(t, err)
				m, err := q.Receive(ctx)
				must(t, err)
				must(t, m.Nack(ctx, time.Second))
				end(t, ctx, q)
				empty(t, ctx, q)
			})
		})
	}
}

// Other consumers leave the ids of their jobs behind (ALL-13).
func TestOrphanedIDsAreSweptWithFewOperations(t *testing.T) {
	bubble(t, 1, withMaxTxnOps(fewOps), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		q := &textQueue{Session: s, Path: "/q"}
		for i := range 70 {
			_, err := q.Enqueue(ctx, "x", recipes.EnqueueOptions{ID: fmt.Sprint(i)})
			must(t, err)
		}
		must(t, s.DeleteTree(ctx, "/q/entries"))
		for calls := 0; len(below(t, ctx, c.Member(0), "/q/ids")) > 0; calls++ {
			if calls == 3000 { // one in 64 sweeps
				t.Fatal("the ids stay")
			}
			_, err := q.PrepareEnqueue(ctx, "x", recipes.EnqueueOptions{ID: "new"})
			must(t, err)
		}
	})
}
