// SPDX-License-Identifier: Apache-2.0

// Command cluster shares a job queue among three processes, and loses no job when
// one of them is killed:
//
//	go run ./examples/cluster
//
// Each process embeds a member of one ensemble, with its data on disk. Together
// they count the lines, words and identifiers of every .go file below a directory.
// This file is all that they do with zk to get that done.
//
// The rest is a harness. It starts the processes, kills the one that hosts the
// leader, and starts that one again. At the end it counts everything once more
// without zk, and compares.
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

// run is the life of one process. ctx ends when the process is told to stop.
func run(ctx context.Context, p *harness.Process) error {
	m, err := zk.Open(ctx, zk.Config{
		ID: p.ID, Dir: p.Dir, Transport: p.Transport, Peers: p.Peers, Logger: p.Logger,
		SessionTimeout: 3 * time.Second, // after that, the others get a dead process's jobs and locks
	})
	if err != nil {
		return err
	}
	defer shutdown(m)
	p.Observe(ctx, m) // lets the harness show the leader and the progress

	// The lock lets one process at a time enqueue. Again calls the function once
	// more if the lock is lost on the way, as it may be in a network partition.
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

	// Work runs jobs until ctx ends. It retries a job whose function fails. If this
	// process dies, the others get the jobs that it was running.
	retry := recipes.Retry[string]{After: 100 * time.Millisecond}
	return jobs.Work(ctx, p.Workers, retry, func(ctx context.Context, job *recipes.Message[string]) error {
		return count(ctx, p, job)
	})
}

// enqueue adds a job for each file. Every process does that whenever it starts.
// The key makes the queue drop a job that was added before, even if it is done.
func enqueue(ctx context.Context, jobs *recipes.Queue[string], files []string) error {
	errs := make([]error, 64) // writes that are made at the same time share one fsync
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

// count does one job. A job may run twice, because its first worker may die. But
// AckWith stores the result and removes the job in one transaction, so each file
// gets exactly one result.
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

// shutdown releases what the member holds, and hands its leadership to another
// one, so that the others need not wait for a timeout. That takes a quorum. Here
// all processes stop together, so the last one gives up after a second.
func shutdown(m *zk.Member) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	m.Shutdown(ctx) // the member closes even if the handoff fails
}
