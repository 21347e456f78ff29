// SPDX-License-Identifier: Apache-2.0

// Command cluster shares a job queue among three processes, and shows that no
// job is lost when one of them is killed:
//
//	go run ./examples/cluster
//
// Each process embeds a member of the same ensemble, and keeps its data on
// disk. Together the processes count the lines, words and identifiers of every
// .go file below a directory. This file contains all the zk code that they need
// for that work.
//
// The rest of the example is a harness, which starts the processes, kills the
// one that hosts the leader, and restarts it. At the end, the harness counts
// everything again without zk, and compares the results.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/examples/cluster/internal/harness"
	"github.com/zk/zk/recipes"
)

func main() { harness.Main(run) }

// run is the main function of each process. ctx is canceled when the process is
// told to stop.
func run(ctx context.Context, p *harness.Process) error {
	m, err := zk.Open(ctx, zk.Config{
		ID: p.ID, Dir: p.Dir, Transport: p.Transport, Peers: p.Peers, Logger: p.Logger,
		SessionTimeout: 3 * time.Second, // after this long, the others get a dead process's jobs and locks
	})
	if err != nil {
		return err
	}
	defer shutdown(m)
	p.Observe(ctx, m) // lets the harness show the leader and the progress

	// The lock lets only one process enqueue at a time. If the lock is lost
	// part-way, for example in a network partition, recipes.Again calls the
	// function again.
	jobs := recipes.NewQueue[string](m, "/count/jobs")
	lock := recipes.NewLock(m, "/count/lock")
	err = recipes.Again(ctx, func(ctx context.Context) error {
		return lock.Do(ctx, func(ctx context.Context, _ *recipes.Held) error {
			return enqueue(ctx, jobs, p.Files)
		})
	})
	if err != nil {
		return err
	}

	// Work runs jobs until ctx is done, and retries a job if the handler fails.
	// If this process dies, the other processes take over the jobs that it was
	// running.
	retry := recipes.Retry[string]{After: 100 * time.Millisecond}
	return jobs.Work(ctx, p.Workers, retry, func(ctx context.Context, job *recipes.Message[string]) error {
		return count(ctx, p, job)
	})
}

// enqueue adds a job for each file. Every process calls it on every start, but
// this creates no duplicates: the queue drops a job whose key it has seen
// before, even if the earlier job has finished.
func enqueue(ctx context.Context, jobs *recipes.Queue[string], files []string) error {
	errs := make([]error, 64) // use 64 goroutines, because concurrent writes share one fsync
	var wg sync.WaitGroup
	for w := range errs {
		wg.Go(func() {
			for i := w; i < len(files) && errs[w] == nil; i += len(errs) {
				_, errs[w] = jobs.Enqueue(ctx, files[i], recipes.EnqueueOptions{Key: strconv.Itoa(i)})
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// count handles one job. A job may run twice, because its first worker may die.
// Each file still gets exactly one result, because AckWith stores the result
// and removes the job in a single transaction.
func count(ctx context.Context, p *harness.Process, job *recipes.Message[string]) error {
	counts, err := p.Count(job.Value)
	if err != nil {
		return err
	}
	result, err := json.Marshal(harness.Result{File: job.Value, Counts: counts, By: p.ID, Deliveries: job.Deliveries()})
	if err != nil {
		return err
	}
	return job.AckWith(ctx, zk.OpCreate(harness.ResultsPath+"/result-", result, zk.Sequential|zk.Parents))
}

// shutdown releases the member's locks and jobs, and hands its leadership to
// another member, so that the others need not wait for a timeout. These steps
// need a quorum. In this example all processes stop together, so the last one
// has no quorum, and gives up after a second.
func shutdown(m *zk.Member) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	m.Shutdown(ctx) // the member closes even if the handoff fails
}
