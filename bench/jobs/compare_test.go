// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// servers is the size of zk's ensemble and of NATS's cluster. Producers and
// workers are spread over as many connections.
const servers = 3

// system is a job queue under comparison.
type system struct {
	name string
	open func(tb testing.TB, name string) queue // a new, empty one
}

type queue interface {
	put(ctx context.Context, at int, job string) error
	// work runs n workers until ctx is done.
	work(ctx context.Context, at, n int, do func(job string)) error
}

// workload is a row of the table.
type workload struct{ workers, jobs int }

var queues atomic.Int64

// drain fills a new queue with jobs of 100 bytes, and returns how many of them the
// workers start in a second. It fails unless each runs.
func (s system) drain(tb testing.TB, w workload) (rate float64) {
	tb.Helper()
	q := s.open(tb, fmt.Sprint("q", queues.Add(1)))
	ctx, stop := context.WithTimeout(tb.Context(), 5*time.Minute)
	defer stop()
	var next atomic.Int64
	together(tb, 64, func(i int) error {
		for job := next.Add(1); job <= int64(w.jobs); job = next.Add(1) {
			if err := q.put(ctx, i%servers, fmt.Sprintf("%-100d", job-1)); err != nil {
				return err
			}
		}
		return nil
	})
	ran, left := make([]atomic.Bool, w.jobs), atomic.Int64{}
	left.Store(int64(w.jobs))
	began := sync.OnceValue(time.Now)
	together(tb, min(w.workers, servers), func(at int) error {
		err := q.work(ctx, at, (w.workers+servers-1-at)/servers, func(job string) {
			n, _ := strconv.Atoi(strings.TrimSpace(job))
			if first := began(); !ran[n].Swap(true) && left.Add(-1) == 0 {
				rate = float64(w.jobs-1) / time.Since(first).Seconds()
				stop()
			}
		})
		if n := left.Load(); n > 0 {
			return fmt.Errorf("%s: %d jobs have not run: %w", s.name, n, err)
		}
		return nil
	})
	return rate
}

// together calls fn n times concurrently, and fails if a call does.
func together(tb testing.TB, n int, fn func(i int) error) {
	tb.Helper()
	var all sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		all.Go(func() { errs[i] = fn(i) })
	}
	all.Wait()
	for _, err := range errs {
		check(tb, err)
	}
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// BenchmarkJobs prints how fast each system drains a backlog of jobs that do
// nothing. The systems take turns. The first round of each row only warms them up,
// and the table has the medians of the others, with their ratio to NATS.
func BenchmarkJobs(b *testing.B) {
	const rounds = 5
	systems := slices.Concat(startZK(b), startNATS(b), startRiver(b))
	base := slices.IndexFunc(systems, func(s system) bool { return s.name == "NATS" })
	fmt.Print("\n| workers | backlog")
	for _, s := range systems {
		fmt.Print(" | ", s.name)
	}
	fmt.Printf(" |\n|--:|--:%s|\n", strings.Repeat("|--:", len(systems)))
	for _, w := range []workload{{1, 1000}, {64, 2500}, {64, 25_000}} {
		rates := make([][]float64, len(systems))
		for range 1 + rounds {
			for i, s := range systems {
				rates[i] = append(rates[i], s.drain(b, w))
			}
		}
		median := func(i int) float64 { return slices.Sorted(slices.Values(rates[i][1:]))[rounds/2] }
		fmt.Printf("| %d | %d", w.workers, w.jobs)
		for i := range systems {
			fmt.Printf(" | %.0f (%.1f)", median(i), median(i)/median(base))
		}
		fmt.Println(" |")
	}
}

func TestDrainRunsEveryJob(t *testing.T) {
	for _, s := range startZK(t) {
		if rate := s.drain(t, workload{workers: 4, jobs: 100}); rate <= 0 {
			t.Errorf("%s: %v jobs a second, want more than 0", s.name, rate)
		}
	}
}
