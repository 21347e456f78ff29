// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// heldLog is a handler that blocks at each warning or error while it is held.
type heldLog struct {
	counts string       // a part of the messages that count
	got    atomic.Int64 // such records, also those that are blocked
	freed  atomic.Pointer[chan struct{}]
}

func (h *heldLog) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (h *heldLog) WithAttrs([]slog.Attr) slog.Handler           { return h }
func (h *heldLog) WithGroup(string) slog.Handler                { return h }

func (h *heldLog) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, h.counts) {
		h.got.Add(1)
	}
	if freed := h.freed.Load(); freed != nil {
		<-*freed
	}
	return nil
}

func (h *heldLog) config() zktest.Config { return zktest.Config{Base: zk.Config{Logger: slog.New(h)}} }

// during calls check while run runs and the log is held.
func (h *heldLog) during(t *testing.T, ctx context.Context, run func(context.Context) error, check func()) {
	t.Helper()
	freed := make(chan struct{})
	h.freed.Store(&freed)
	ctx, stop := context.WithCancel(ctx)
	done := started(1, func(int) error { return run(ctx) })
	defer func() { soon(t, "the recipe does not return", done) }()
	defer close(freed)
	defer stop()
	check()
}

// want checks how many records the handler has got after a while.
func (h *heldLog) want(t *testing.T, n int64) {
	t.Helper()
	time.Sleep(3 * time.Second)
	if got := h.got.Load(); got != n {
		t.Errorf("the handler has %d records with %q at once, want %d", got, h.counts, n)
	}
}

// D75
func TestShardsLogTheirFailuresTogether(t *testing.T) {
	log := &heldLog{counts: "shard failed"}
	bubble(t, 1, log.config(), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		p := recipes.NewPartitioner(source(ctx, c.Member(0)), "/shards", "a", itemNames(4))
		p.Retry = &recipes.Backoff{}
		fail := func(context.Context, string, *recipes.Held) error { return errors.New("down") }
		log.during(t, ctx, func(ctx context.Context) error { return p.Run(ctx, fail) }, func() { log.want(t, 4) })
	})
}

// workOn enqueues n jobs, and returns a function that runs them on as many workers.
func workOn(t *testing.T, ctx context.Context, m *zk.Member, n int, do func(context.Context, *textMessage) error) func(context.Context) error {
	t.Helper()
	jobs := recipes.NewQueue[string](source(ctx, m), "/mail")
	for range n {
		enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{}, true)
	}
	return func(ctx context.Context) error { return jobs.Work(ctx, n, recipes.Retry[string]{}, do) }
}

// D75
func TestWorkersLogTheirFailuresTogether(t *testing.T) {
	log := &heldLog{counts: "job failed"}
	bubble(t, 1, log.config(), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		work := workOn(t, ctx, c.Member(0), 4, func(context.Context, *textMessage) error { return errors.New("down") })
		log.during(t, ctx, work, func() { log.want(t, 4) })
	})
}

// D75
func TestWorkersLogLostResultsTogether(t *testing.T) {
	log := &heldLog{counts: "cannot be stored"}
	bubble(t, 1, log.config(), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		jobs := recipes.NewQueue[string](source(ctx, c.Member(0)), "/mail")
		for _, id := range []string{"a", "b"} {
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: id, Keep: time.Hour}, true)
		}
		work := func(ctx context.Context) error {
			return jobs.Work(ctx, 2, recipes.Retry[string]{}, func(_ context.Context, m *textMessage) error {
				m.Result = make([]byte, 2<<20)
				return nil
			})
		}
		log.during(t, ctx, work, func() { log.want(t, 2) })
	})
}

// D75: one worker blocks in the log, and the other ignores the loss of its claim.
func TestBlockedLogDelaysNoNewsOfALostClaim(t *testing.T) {
	log := &heldLog{counts: "job failed"}
	bubble(t, 1, log.config(), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var runs atomic.Int64
		lost, finish := make(chan struct{}), make(chan struct{})
		work := workOn(t, ctx, c.Member(0), 2, func(ctx context.Context, _ *textMessage) error {
			if runs.Add(1) == 1 {
				<-ctx.Done()
				close(lost)
				<-finish
			}
			return errors.New("down")
		})
		log.during(t, ctx, work, func() {
			defer close(finish)
			time.Sleep(time.Second)
			expire(t, ctx, c, 0)
			soon(t, "the job does not learn that its claim is lost", lost)
			time.Sleep(6 * time.Second)
			if got := recipes.StuckJobs(c.Member(0)); got["/mail"] != 1 && !*onClients {
				t.Errorf("the stuck jobs are %v, want 1 of /mail", got)
			}
			must(t, c.Member(0).Close())
		})
	})
}

// D75
func TestWorkerKeepsNoJobWhileItsLogBlocks(t *testing.T) {
	for name, row := range map[string]struct {
		layout recipes.Layout
		job    any
	}{
		"failed":                {recipes.Kazoo, "x"},
		"failed without delays": {recipes.Curator, "x"},
		"undecodable":           {recipes.Kazoo, 1},
	} {
		t.Run(name, func(t *testing.T) {
			log := &heldLog{counts: "job "}
			bubble(t, 1, log.config(), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				holdClients(c)
				s := session(t, ctx, c.Member(0))
				blocked, healthy := recipes.NewQueue[string](s, "/mail"), recipes.NewQueue[any](s, "/mail")
				blocked.Layout, healthy.Layout = row.layout, row.layout
				must(t, healthy.Put(ctx, row.job))
				fail := func(ctx context.Context, m *textMessage) error {
					if m.Deliveries() == 1 {
						return errors.New("down")
					}
					// In Curator's layout this worker may win the race again, and a retry's delay would keep doubling.
					time.Sleep(time.Second)
					return m.Nack(ctx, 0)
				}
				work := func(ctx context.Context) error { return blocked.Work(ctx, 1, recipes.Retry[string]{}, fail) }
				log.during(t, ctx, work, func() {
					log.want(t, 1)
					ctx, cancel := context.WithTimeout(ctx, time.Hour)
					defer cancel()
					m, err := healthy.Receive(ctx)
					must(t, err)
					must(t, m.Ack(ctx))
				})
			})
		})
	}
}
