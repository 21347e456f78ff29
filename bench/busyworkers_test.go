// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes"
)

var (
	busyWorkers       = flag.Int("busy.workers", 100, "workers of an instance for each queue")
	busyInstances     = flag.Int("busy.instances", 3, "instances in BenchmarkBusyWorkers")
	busyWorkerCommand = testproc.Role("busy worker", busyWorker.run)
)

// busyJob first waits, and then hashes.
type busyJob struct {
	Wait   time.Duration
	Blocks int
}

// BenchmarkBusyWorkers gives each instance 100 workers for each queue, and compares
// Work with a plain pool of as many goroutines. The rate of computing jobs includes
// the parts of unfinished ones, because a pool finishes all of its jobs at once.
// Run it with -benchtime 1x -busy.for 15s -timeout 30m.
func BenchmarkBusyWorkers(b *testing.B) {
	computes, waits := busyJob{Blocks: blocksIn(300 * time.Millisecond)}, busyJob{Wait: time.Second}
	for _, load := range []struct {
		name   string
		queues [][]busyJob
	}{
		{"compute", [][]busyJob{{computes}}},
		{"short", [][]busyJob{{{Blocks: blocksIn(5 * time.Millisecond)}}}},
		{"wait first", [][]busyJob{{{Wait: time.Second, Blocks: blocksIn(100 * time.Millisecond)}}}},
		{"mixed", [][]busyJob{{computes, waits, waits, waits}}},
		{"two queues", [][]busyJob{{computes}, {waits}}},
	} {
		for _, way := range []string{"pool", "Work", "Prefetch", "sharded"} {
			b.Run(load.name+"/"+way, func(b *testing.B) {
				var commands []*exec.Cmd
				for _, s := range newSetups(b, "members", *busyInstances) {
					backlog := int(busyFor.Seconds()) * 250 * *busyProcs
					commands = append(commands, busyWorkerCommand(busyWorker{s, way, *busyWorkers, load.queues, backlog}))
				}
				runBusyHosts(b, commands, func() { time.Sleep(*busyFor) })
			})
		}
	}
}

// busyWorker is an instance that runs jobs.
type busyWorker struct {
	Setup   setup
	Way     string
	Workers int
	Queues  [][]busyJob // each repeats its jobs
	Backlog int         // that this instance adds to each queue
}

func (w busyWorker) run() error {
	g, err := w.Setup.openGuest(context.Background())
	if err != nil {
		return err
	}
	var counts jobCounts
	works := make([]func(context.Context), len(w.Queues))
	for i, jobs := range w.Queues {
		if works[i], err = w.prepare(g.source, fmt.Sprint("/queue-", i), jobs, &counts); err != nil {
			return err
		}
	}
	return g.observe(func(ctx context.Context) map[string]float64 {
		var all sync.WaitGroup
		defer all.Wait()
		began := time.Now()
		for _, work := range works {
			all.Go(func() { work(ctx) })
		}
		<-ctx.Done()
		seconds := time.Since(began).Seconds()
		return map[string]float64{
			"computing-jobs/s": float64(counts.blocks.Load()) / float64(w.Queues[0][0].Blocks) / seconds,
			"waiting-jobs/s":   float64(counts.waited.Load()) / seconds,
			"interrupted":      float64(counts.interrupted.Load()),
			"redelivered":      float64(counts.redelivered.Load()),
		}
	})
}

// prepare fills a queue, and returns the function that works on it.
func (w busyWorker) prepare(s zk.SessionSource, path string, jobs []busyJob, c *jobCounts) (func(context.Context), error) {
	q := recipes.NewQueue[busyJob](s, path)
	put, work, retry := q.Put, q.Work, recipes.Retry[busyJob]{}
	switch w.Way {
	case "pool":
		return func(ctx context.Context) {
			more := func(int) bool { return ctx.Err() == nil }
			repeat(w.Workers, more, func(_, i int) error { return c.run(ctx, jobs[i%len(jobs)]) })
		}, nil
	case "Prefetch":
		retry.Prefetch = 500
	case "sharded":
		sharded := recipes.NewShardedQueue[busyJob](s, path)
		put, work = sharded.Put, sharded.Work
	}
	err := repeat(64, func(i int) bool { return i < w.Backlog }, func(_, i int) error {
		return put(context.Background(), jobs[i%len(jobs)])
	})
	return func(ctx context.Context) { work(ctx, w.Workers, retry, c.handle) }, err
}

type jobCounts struct{ blocks, waited, interrupted, redelivered atomic.Int64 }

func (c *jobCounts) handle(ctx context.Context, m *recipes.Message[busyJob]) error {
	if m.Deliveries() > 1 {
		c.redelivered.Add(1)
	}
	err := c.run(ctx, m.Value)
	if errors.Is(m.Err(), recipes.ErrLost) {
		c.interrupted.Add(1)
	}
	return err
}

func (c *jobCounts) run(ctx context.Context, j busyJob) error {
	if j.Wait > 0 && wait.Sleep(ctx, j.Wait) && j.Blocks == 0 {
		c.waited.Add(1)
	}
	for i := 0; i < j.Blocks && ctx.Err() == nil; i++ {
		hashBlock()
		c.blocks.Add(1)
	}
	return ctx.Err()
}
