// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

// If all workers ran at once, a goroutine would wait for longer than a session lasts.
const busyWorkers = 600

func TestBusyWorkersLoseNoLockOrJob(t *testing.T) {
	testsize.LongOnly(t, "it computes for 25 s")
	all := startThree(t, false)
	for _, m := range all {
		m.do("lock /" + m.ID)
	}
	for range 3 { // Jobs that do nothing bring all workers into play.
		doAll(all, "enqueue 0")
	}
	doAll(all, "enqueue 300")
	doAll(all, "work")
	for _, m := range all {
		m.do("holds /" + m.ID)
	}
}

func (p *program) jobs() *recipes.Queue[int] { return recipes.NewQueue[int](p.Member, "/jobs") }

func (p *program) enqueue(ctx context.Context, steps string) error {
	n, err := strconv.Atoi(steps)
	if err != nil {
		return err
	}
	return p.jobs().PutAll(ctx, slices.Repeat([]int{n}, busyWorkers)...)
}

// work runs jobs that compute on one processor, for over two session
// timeouts. It fails if a job loses its claim.
func (p *program) work(ctx context.Context) error {
	runtime.GOMAXPROCS(1)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	end := time.Now().Add(25 * time.Second)
	err := p.jobs().Work(ctx, busyWorkers, recipes.Retry[int]{}, func(ctx context.Context, m *recipes.Message[int]) error {
		// A step is about a millisecond of CPU time on any machine.
		for step := 0; step < m.Value && ctx.Err() == nil && time.Now().Before(end); step++ {
			for from := time.Now(); time.Since(from) < time.Millisecond; {
				continue
			}
		}
		if m.Err() != nil {
			stop(fmt.Errorf("a job is interrupted: %w", m.Err()))
		} else if time.Now().After(end) {
			stop(nil)
		}
		return ctx.Err()
	})
	if context.Cause(ctx) == context.Canceled {
		return nil
	}
	return err
}
