// SPDX-License-Identifier: Apache-2.0

//go:build unix

package bench

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
)

// BenchmarkOperating takes many short turns, so that background work such as
// garbage collection affects both turns of a pair equally.
const (
	operatingTurn  = 200 * time.Millisecond
	operatingPairs = 200
)

// BenchmarkOperating writes from 64 callers to an ensemble with a million
// znodes. It alternates short turns with and without an operator's load. That
// load is what Prometheus and the console request in a second or more, or a
// part of a backup.
//
// It reports the cost to the writers as the median of all pairs of turns, with
// its 95 % confidence interval. The cost is given in writes per second, and in
// processor time per write, which the disk and other programs hardly affect.
// zkctl is a separate process, so its own processor time is not included.
func BenchmarkOperating(b *testing.B) {
	const znodes = 1_000_000
	ctx := context.Background()
	members := openZK(b, 3)
	s := openSession(b, members[awaitLeader(b, members)])
	for i := 0; i < znodes; {
		var ops []zk.Op
		for range 1000 {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/d%d/n%d", i/10_000, i), make([]byte, 32), zk.Parents))
			i++
		}
		if _, err := s.Txn(ctx, ops...); err != nil {
			b.Fatal(err)
		}
	}
	var of []*httptest.Server
	for _, m := range members {
		server := httptest.NewServer(&admin.Handler{Member: m, Auth: admin.Local(admin.Operate)})
		defer server.Close()
		of = append(of, server)
	}
	next := (awaitLeader(b, members) + 1) % 3
	follower := of[next]
	ctl := newCommand(b, members[next])
	get := func(ctx context.Context, server *httptest.Server, path string) {
		r, err := http.NewRequestWithContext(ctx, "GET", server.URL+path, nil)
		if err != nil {
			b.Error(err)
			return
		}
		answer, err := server.Client().Do(r)
		if err == nil {
			_, err = io.Copy(io.Discard, answer.Body)
			answer.Body.Close()
		}
		if ctx.Err() == nil && (err != nil || answer.StatusCode != http.StatusOK) {
			b.Errorf("%s: got %+v, %v, want status 200", path, answer, err)
		}
	}
	// Each load runs until ctx is canceled at the end of the turn.
	operations := []struct {
		name string
		do   func(ctx context.Context)
	}{
		{"scraping", func(ctx context.Context) {
			for _, server := range of {
				get(ctx, server, "/metrics")
			}
		}},
		{"console", func(ctx context.Context) { // all pages at once, and the events of a znode that is being written
			for _, page := range [...]string{"status", "members", "recipes/", "sessions", "znodes/d0/n0", "znodes/d0?view=children&stat&limit=500"} {
				get(ctx, follower, "/api/v1/"+page)
			}
			get(ctx, follower, "/api/v1/watch/d0/n0?mode=node")
		}},
		{"backup", func(ctx context.Context) {
			for ctx.Err() == nil {
				get(ctx, follower, "/api/v1/backup")
			}
		}},
		{"zkctl-backup", func(ctx context.Context) { ctl.run(ctx, "backup", ctl.file, "/d1") }},
		{"zkctl-backup-full-speed", func(ctx context.Context) { ctl.run(ctx, "backup", "--rate", "0", ctl.file, "/d1") }},
	}

	// turn writes for a while, and returns the writes per second and the
	// processor time per write.
	turn := func(operate func(context.Context)) (rate, cost float64) {
		if operate != nil {
			ctl.wake()
		}
		var written atomic.Int64
		var operator sync.WaitGroup
		under, end := context.WithTimeout(ctx, operatingTurn)
		defer end()
		before, began := processorTime(), time.Now()
		if operate != nil {
			operator.Go(func() { operate(under) })
		}
		err := repeat(64, func(int) bool { return under.Err() == nil }, func(c, _ int) error {
			defer written.Add(1)
			_, err := s.Set(ctx, fmt.Sprintf("/d0/n%d", c), make([]byte, valueSize), zk.AnyVersion)
			return err
		})
		if err != nil {
			b.Error(err)
		}
		rate = float64(written.Load()) / time.Since(began).Seconds()
		operator.Wait()
		return rate, float64(processorTime()-before) / float64(written.Load())
	}
	for range 4 { // warm up
		turn(nil)
	}
	for _, o := range operations {
		b.Run(o.name, func(b *testing.B) {
			var alone, slower, dearer []float64
			for i := range operatingPairs {
				var rates, costs [2]float64
				for j := range 2 {
					with := (i + j) % 2 // each goes first equally often
					rates[with], costs[with] = turn([...]func(context.Context){nil, o.do}[with])
				}
				alone = append(alone, rates[0])
				slower = append(slower, 100*(1-rates[1]/rates[0]))
				dearer = append(dearer, 100*(costs[1]/costs[0]-1))
			}
			rate, _, _ := median(alone)
			b.ReportMetric(rate, "writes/s-alone")
			reportMedian(b, "%slower", slower)
			reportMedian(b, "%cpu", dearer)
			b.ReportMetric(0, "ns/op")
		})
	}
}

// reportMedian reports the median of a list, with its confidence interval.
func reportMedian(b *testing.B, unit string, list []float64) {
	m, low, high := median(list)
	b.ReportMetric(m, unit)
	b.ReportMetric(low, unit+"-low")
	b.ReportMetric(high, unit+"-high")
}

// median returns the median of a sample, and its 95 % confidence interval.
func median(list []float64) (m, low, high float64) {
	slices.Sort(list)
	n := len(list)
	k := max(int(float64(n)/2-0.98*math.Sqrt(float64(n))), 0) // normal approximation of the binomial distribution
	return list[n/2], list[k], list[n-1-k]
}

// processorTime is what this process has used, in user mode and in the kernel.
func processorTime() time.Duration {
	var u syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for bad arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
