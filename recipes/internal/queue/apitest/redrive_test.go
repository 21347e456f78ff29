// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Q-S11
func TestRedriveSharesWritesAndKeepsTheOrder(t *testing.T) {
	const n = 150 // more than one transaction takes
	for _, row := range []struct {
		name      string
		maxTxnOps int
		maxItems  int
		claimed   bool // a consumer holds the first dead letter
		sameID    bool
		maxWrites int
	}{
		{name: "plain", maxWrites: 3},
		{name: "one is claimed", claimed: true, maxWrites: 20},
		{name: "two have one id", sameID: true, maxWrites: 25},
		{name: "small transactions", maxTxnOps: 64, maxWrites: 40},
		{name: "the destination fills up", maxItems: 100, maxWrites: 4 * n},
	} {
		t.Run(row.name, func(t *testing.T) {
			cfg := zktest.Config{Base: zk.Config{MaxTxnOps: row.maxTxnOps}}
			bubble(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c) // each move of a client is a write
				s := session(t, ctx, c.Member(0))
				q, dead := recipes.NewQueue[string](s, "/jobs"), recipes.NewQueue[string](s, "/dead")
				q.MaxItems = row.maxItems
				retry := recipes.Retry[string]{Failed: dead}
				stop := startWork(t, ctx, q, 1, retry, func(context.Context, *textMessage) error { return recipes.ErrGiveUp })
				var want []string
				for i := range n {
					var opt recipes.EnqueueOptions
					if row.sameID && (i == 0 || i == 20) {
						eventually(t, "the jobs do not fail", func() bool { return len(names(t, ctx, s, "/jobs/entries")) == 0 })
						opt.ID = "twice"
					}
					want = append(want, fmt.Sprint(i))
					enqueue(t, ctx, q, want[i], opt, true)
				}
				eventually(t, "the jobs do not fail", func() bool { return len(names(t, ctx, s, "/dead/entries")) == n })
				stop()
				if row.claimed {
					_, err := dead.Receive(ctx)
					must(t, err)
					want = want[1:]
				}

				before := c.Member(0).Applied()
				done := started(1, func(int) error {
					moved, err := dead.Redrive(ctx, nil)
					if moved != len(want) {
						t.Errorf("moved %d jobs, want %d", moved, len(want))
					}
					return err
				})
				var got []string
				if row.maxItems > 0 {
					still(t, "Redrive does not wait for room", done)
					if length, err := q.Len(ctx); length != row.maxItems || err != nil {
						t.Errorf("got %d jobs, %v, want %d", length, err, row.maxItems)
					}
					for range n - row.maxItems {
						job, err := q.Take(ctx)
						must(t, err)
						got = append(got, job)
					}
				}
				all(t, "Redrive", 1, done)
				if writes := int(c.Member(0).Applied() - before); writes > row.maxWrites {
					t.Errorf("got %d writes, want at most %d", writes, row.maxWrites)
				}
				for range names(t, ctx, s, "/jobs/entries") {
					job, err := q.Take(ctx)
					must(t, err)
					got = append(got, job)
				}
				if !slices.Equal(got, want) {
					t.Errorf("got %v, want %v", got, want)
				}
				if left := names(t, ctx, s, "/dead/errors"); len(left) != n-len(want) {
					t.Errorf("got the failure records %v, want %d", left, n-len(want))
				}
			})
		})
	}
}

// deadLettersOf puts jobs into /jobs, and lets them become dead letters in /dead.
func deadLettersOf(t *testing.T, ctx context.Context, s *zk.Session, jobs []string) (dead *recipes.Queue[string]) {
	t.Helper()
	q, dead := recipes.NewQueue[string](s, "/jobs"), recipes.NewQueue[string](s, "/dead")
	for _, job := range jobs {
		must(t, q.Put(ctx, job))
	}
	stop := startWork(t, ctx, q, 1, recipes.Retry[string]{Failed: dead}, func(context.Context, *textMessage) error { return recipes.ErrGiveUp })
	eventually(t, "the jobs do not fail", func() bool { return len(names(t, ctx, s, "/dead/entries")) == len(jobs) })
	stop()
	return dead
}

// The link carries one job a second, so there is no time to read all of them.
func TestRedriveMovesLargeJobsAsItReadsThem(t *testing.T) {
	const size = 200_000
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		holdClients(c)
		deadLettersOf(t, ctx, session(t, ctx, c.Member(0)), slices.Repeat([]string{strings.Repeat("x", size)}, 6))
		remote, err := c.Client(ctx, "laptop")
		must(t, err)
		c.ClientNetwork().Narrow("laptop", zktest.Name(0), size)
		brief, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if moved, err := recipes.NewQueue[string](remote, "/dead").Redrive(brief, nil); moved == 0 {
			t.Errorf("got no job moved, and %v; want one read and written", err)
		}
	})
}

func TestRedriveStopsAtAHardQuota(t *testing.T) {
	for _, row := range []struct{ name, sub, path, limit string }{
		{"znodes", "/", "/jobs/entries", "countHardLimit=6"},
		{"bytes", "/", "/jobs", "byteHardLimit=5500"},
		{"below a prefix", "/app", "/app/jobs/entries", "countHardLimit=6"},
	} {
		t.Run(row.name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{Base: zk.Config{EnforceQuota: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				if row.sub != "/" && s.Member() == nil {
					t.Skip("a client cannot read quotas from there")
				}
				dead := deadLettersOf(t, ctx, s.Sub(row.sub), slices.Repeat([]string{strings.Repeat("x", 1000)}, 20))
				must(t, c.Quiesce(ctx))
				lift := hardQuota(t, ctx, s, row.path, row.limit)
				first, err := dead.Redrive(ctx, nil)
				wants(t, err, zk.ErrQuotaExceeded)
				lift()
				rest, err := dead.Redrive(ctx, nil)
				must(t, err)
				same(t, "moved with the quota, and without", []int{first, rest}, 5, 15)
			})
		})
	}
}

func TestRedriveSharesWritesUnlessAQuotaIsNear(t *testing.T) {
	const hard, soft = "countHardLimit=2", "count=5,bytes=-1=;byteHardLimit=-1;countHardLimit=-1"
	for name, quotas := range map[string]map[string]string{
		"far from its limits":   {"/app/jobs": "byteHardLimit=100000;countHardLimit=1000"},
		"a neighbour's":         {"/jobs": hard},
		"soft below a hard one": {"/app": hard, "/app/jobs": soft},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 1, zktest.Config{Base: zk.Config{EnforceQuota: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := session(t, ctx, c.Member(0))
				dead := deadLettersOf(t, ctx, s.Sub("/app"), []string{"a", "b", "c"})
				for path, limit := range quotas {
					hardQuota(t, ctx, s, path, limit)
				}
				moved, err := dead.Redrive(ctx, nil)
				must(t, err)
				writes := map[zk.Zxid]bool{}
				for z, err := range s.Sequential(ctx, "/app/jobs/entries") {
					must(t, err)
					writes[z.Stat.Czxid] = true
				}
				same(t, "jobs and writes", []int{moved, len(writes)}, 3, 1)
			})
		})
	}
}

func TestRedriveShrinksItsWritesTowardsAQuota(t *testing.T) {
	bubble(t, 1, zktest.Config{Base: zk.Config{EnforceQuota: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		dead := deadLettersOf(t, ctx, s, slices.Repeat([]string{"x"}, 50))
		must(t, c.Quiesce(ctx))
		hardQuota(t, ctx, s, "/jobs/entries", "countHardLimit=38")
		moved, err := dead.Redrive(ctx, nil)
		wants(t, err, zk.ErrQuotaExceeded)
		same(t, "moved", []int{moved}, 37)
	})
}

// Q-S11: a tool, which has no codec, names the queue that one job came from.
func TestRedriveToTheSourceKeepsTheJobsOptions(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		other, dead := &textQueue{Session: s, Path: "/other", Codec: upperCodec{}}, &textQueue{Session: s, Path: "/dead", Codec: upperCodec{}}
		enqueue(t, ctx, q, "own", recipes.EnqueueOptions{ID: "a", OrderKey: "k", Priority: 7, Keep: time.Hour}, true)
		enqueue(t, ctx, other, "foreign", recipes.EnqueueOptions{ID: "b", OrderKey: "k", Priority: 7}, true)
		failAll(t, ctx, q, dead, 1, 1)
		failAll(t, ctx, other, dead, 1, 2)
		tool := func(path string) *recipes.Queue[[]byte] {
			return &recipes.Queue[[]byte]{Session: s, Path: path, Codec: recipes.Raw{}}
		}
		counts(t, 2)(tool("/dead").Redrive(ctx, tool("/q")))
		var got []string
		for _, job := range listJobs(t, ctx, q) {
			got = append(got, fmt.Sprintf("%s,%s,%s,%d", job.Data, job.ID, job.OrderKey, job.Priority))
		}
		if want := []string{`"own",a,k,7`, "FOREIGN,,,0"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		if job, err := q.Job(ctx, "a"); job.Status != recipes.JobWaiting {
			t.Errorf("got %+v, %v, want it waiting", job, err)
		}
	})
}

// Q-S11
func TestRedriveToTheSourceUsesItsNewCodec(t *testing.T) {
	withHistory(t, func(t *testing.T, ctx context.Context, _ *zktest.Cluster, s *zk.Session, q *textQueue) {
		before, dead := &textQueue{Session: s, Path: q.Path, Codec: upperCodec{}}, recipes.NewQueue[string](s, "/dead")
		must(t, before.Put(ctx, "ada"))
		failAll(t, ctx, before, dead, 1, 1)
		counts(t, 1)(dead.Redrive(ctx, q))
		wantValues(t, ctx, q, "", "ada")
	})
}
