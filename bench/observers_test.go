// SPDX-License-Identifier: Apache-2.0

//go:build unix

package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testproc"
)

// observerRange says which observers a process runs, and where they join.
type observerRange struct {
	First, End int
	Join       string
}

var observersCommand = testproc.Role("observers", runObservers)

// runObservers is a process of observers, until its input ends.
func runObservers(r observerRange) error {
	ctx := context.Background()
	errs := make([]error, r.End)
	var all sync.WaitGroup
	for i := r.First; i < r.End; i++ {
		all.Go(func() {
			m, err := zk.Open(ctx, zk.Config{ID: fmt.Sprint("o", i), Addr: "127.0.0.1:0", Join: []string{r.Join}, NonVoter: true, Logger: slog.New(slog.DiscardHandler)})
			if err == nil {
				err = m.Ready(ctx)
			}
			errs[i] = err
		})
	}
	all.Wait()
	fmt.Println("ready")
	io.Copy(io.Discard, os.Stdin) // until the parent is gone
	return errors.Join(errs...)
}

// BenchmarkObservers has 64 callers write through the leader, with 0, 30 and
// 100 observers in separate processes. It measures the processor time of the
// three voters, per write and while idle. All share one machine, so writes/s
// mostly reflects the cost of that many copies of the tree.
func BenchmarkObservers(b *testing.B) {
	ctx := context.Background()
	members := openZK(b, 3)
	value := make([]byte, valueSize)
	there := 0
	for _, observers := range []int{0, 30, 100} {
		if there < observers {
			p := testproc.Start(b, observersCommand(observerRange{there, observers, members[0].Addr()}))
			defer stop(b, p)
			awaitReady(b, p)
			there = observers
		}
		s := openSession(b, members[awaitLeader(b, members)])
		for k := range 64 {
			if _, err := s.Create(ctx, fmt.Sprintf("/%d/%d", observers, k), nil, zk.Parents); err != nil {
				b.Fatal(err)
			}
		}
		began, before := time.Now(), processorTime()
		time.Sleep(2 * time.Second)
		idle := 100 * float64(processorTime()-before) / float64(time.Since(began))
		b.Run(fmt.Sprintf("observers=%d", observers), func(b *testing.B) {
			before := processorTime()
			drive(b, 64, "writes/s", func(c, _ int) error {
				_, err := s.Set(ctx, fmt.Sprintf("/%d/%d", observers, c), value, zk.AnyVersion)
				return err
			})
			b.ReportMetric(float64((processorTime()-before).Microseconds())/float64(b.N), "µs-of-voters/write")
			b.ReportMetric(idle, "idle-%-of-a-core")
		})
	}
}
