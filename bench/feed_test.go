// SPDX-License-Identifier: Apache-2.0

//go:build unix

package bench

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
)

const (
	feedTurn  = 200 * time.Millisecond
	feedPairs = 50
)

// BenchmarkFeed reports what the change feed costs 64 writers. It has two
// ensembles of three, one with the feed and one without, and writes to them in
// short turns. The result is the median of all pairs of turns, with its 95 %
// confidence interval: in writes a second, and in processor time for each
// write. The readers' own processor time is part of that.
func BenchmarkFeed(b *testing.B) {
	for _, readers := range []struct {
		name, path string
		count      int
	}{{"no-reader", "", 0}, {"1-reader", "/busy", 1}, {"1000-idle-readers", "/quiet", 1000}} {
		b.Run(readers.name, func(b *testing.B) {
			var writers [2]*zk.Session
			var follower *zk.Session
			for i, bytes := range []int64{-1, 0} {
				members := openZK(b, 3, func(cfg *zk.Config) { cfg.FeedBytes = bytes })
				leader := awaitLeader(b, members)
				writers[i], follower = openSession(b, members[leader]), openSession(b, members[(leader+1)%3])
				for c := range 64 {
					if _, err := writers[i].Create(b.Context(), fmt.Sprint("/busy/", c), nil, zk.Parents); err != nil {
						b.Fatal(err)
					}
				}
			}
			defer readFeeds(b, follower, readers.path, readers.count)()
			for range 10 { // until the ring is full
				writeTurn(b, writers[0])
				writeTurn(b, writers[1])
			}
			var without, slower, dearer []float64
			for i := range feedPairs {
				var rates, costs [2]float64
				for j := range 2 {
					with := (i + j) % 2 // each goes first equally often
					rates[with], costs[with] = writeTurn(b, writers[with])
				}
				without = append(without, rates[0])
				slower, dearer = append(slower, 100*(1-rates[1]/rates[0])), append(dearer, 100*(costs[1]/costs[0]-1))
			}
			rate, _, _ := median(without)
			b.ReportMetric(rate, "writes/s-without")
			reportMedian(b, "%slower", slower)
			reportMedian(b, "%cpu", dearer)
			b.ReportMetric(0, "ns/op")
		})
	}
}

// readFeeds consumes n feeds of path until stop is called.
func readFeeds(b *testing.B, s *zk.Session, path string, n int) (stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	var all sync.WaitGroup
	for range n {
		f, err := s.Feed(ctx, path, zk.FeedOptions{})
		if err != nil {
			b.Error(err)
			break
		}
		all.Go(func() {
			for range f.Updates() {
			}
			if ctx.Err() == nil {
				b.Errorf("the feed ended early: got %v, want it to run until the end", f.Err())
			}
		})
	}
	return func() {
		cancel()
		all.Wait()
	}
}

// writeTurn writes for a while, and returns the writes per second and the
// processor time per write.
func writeTurn(b *testing.B, s *zk.Session) (rate, cost float64) {
	var written atomic.Int64
	before, began := processorTime(), time.Now()
	err := repeat(64, func(int) bool { return time.Since(began) < feedTurn }, func(c, _ int) error {
		defer written.Add(1)
		_, err := s.Set(b.Context(), fmt.Sprint("/busy/", c), make([]byte, valueSize), zk.AnyVersion)
		return err
	})
	if err != nil {
		b.Fatal(err)
	}
	n := float64(written.Load())
	return n / time.Since(began).Seconds(), float64(processorTime()-before) / n
}
