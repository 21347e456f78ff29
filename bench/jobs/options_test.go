// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// options are the features of a queue that a row uses. Zero turns one off.
type options struct {
	maxItems  int // the limit on the queue's length
	orderKeys int // the jobs are spread over this many order keys
}

// configurable is a queue that may have options.
type configurable interface {
	with(tb testing.TB, o options) queue
}

// with returns a system whose queues have the given options.
func (s system) with(o options) system {
	return system{s.name, func(tb testing.TB, name string) queue { return s.open(tb, name).(configurable).with(tb, o) }}
}

// crowd has many producers add jobs of 4 kB to a new queue, while the workers
// of w run them. It returns how many jobs the workers start in a second.
func (s system) crowd(tb testing.TB, w workload, producers int) (rate float64) {
	tb.Helper()
	q, job := s.open(tb, fmt.Sprint("q", queues.Add(1))), strings.Repeat("x", 4000)
	ctx, stop := context.WithTimeout(tb.Context(), 5*time.Minute)
	defer stop()
	var added, started atomic.Int64
	began := time.Now()
	together(tb, servers+producers, func(i int) (err error) {
		if i >= servers {
			for err == nil && added.Add(1) <= int64(w.jobs) {
				err = q.put(ctx, i%servers, job)
			}
		} else {
			err = q.work(ctx, i, (w.workers+servers-1-i)/servers, func(string) {
				if started.Add(1) == int64(w.jobs) {
					rate = float64(w.jobs) / time.Since(began).Seconds()
					stop()
				}
				time.Sleep(w.each)
			})
		}
		if started.Load() >= int64(w.jobs) {
			return nil
		}
		return err
	})
	return rate
}

// BenchmarkOptions prints the rates of jobs in a full queue and of jobs with
// order keys, and how many writes zk's members make for each job, including the
// writes that add it. The systems take turns, and the first round of each row
// only warms them up.
func BenchmarkOptions(b *testing.B) {
	members := startMembers(b)
	systems := slices.DeleteFunc(slices.Concat(systemsOn(b, members), startNATS(b)),
		func(s system) bool { return strings.Contains(s.name, "prefetching") })
	writes := func() (n int64) {
		for _, m := range members {
			n += m.Stats().FramedWrites
		}
		return n
	}
	var table strings.Builder
	for _, row := range []struct {
		name string
		options
		workload
	}{
		{"full queue, jobs of 100 ms", options{maxItems: 100}, workload{64, 1500, 100 * time.Millisecond}},
		{"full queue, jobs that do nothing", options{maxItems: 100}, workload{64, 3000, 0}},
		{"1 order key", options{orderKeys: 1}, workload{64, 1000, 0}},
		{"8 order keys", options{orderKeys: 8}, workload{64, 5000, 0}},
		{"5,000 order keys", options{orderKeys: 5000}, workload{64, 20_000, 0}},
		{"no order keys", options{}, workload{64, 20_000, 0}},
	} {
		b.Run(row.name, func(b *testing.B) {
			rates, costs := make([][]float64, len(systems)), make([][]float64, len(systems))
			for range 1 + *rounds {
				for i, s := range systems {
					before := writes()
					switch {
					case row.maxItems > 0:
						rates[i] = append(rates[i], s.with(row.options).crowd(b, row.workload, 500))
					case s.name != "NATS" || row.orderKeys <= 1: // NATS can only order a consumer as a whole.
						rates[i] = append(rates[i], s.with(row.options).drain(b, row.workload))
					}
					costs[i] = append(costs[i], float64(writes()-before)/float64(row.jobs))
				}
			}
			fmt.Fprint(&table, "| ", row.name)
			for i, s := range systems {
				switch {
				case rates[i] == nil:
					fmt.Fprint(&table, " | –")
				case s.name == "NATS":
					fmt.Fprintf(&table, " | %.0f", warmMedian(rates[i]))
				default:
					fmt.Fprintf(&table, " | %.0f (%.1f)", warmMedian(rates[i]), warmMedian(costs[i]))
				}
			}
			fmt.Fprintln(&table, " |")
		})
	}
	fmt.Print("\n| jobs a second (writes a job)")
	for _, s := range systems {
		fmt.Print(" | ", s.name)
	}
	fmt.Printf(" |\n|---%s|\n%s", strings.Repeat("|--:", len(systems)), &table)
}

func TestCrowdRunsEveryJob(t *testing.T) {
	s := startZK(t)[0].with(options{maxItems: 5})
	if rate := s.crowd(t, workload{workers: 4, jobs: 50}, 20); rate <= 0 {
		t.Errorf("%v jobs a second, want more than 0", rate)
	}
}
