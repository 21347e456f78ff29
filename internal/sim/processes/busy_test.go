// SPDX-License-Identifier: Apache-2.0

package processes

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/recipes"
)

// If all workers ran at once, a goroutine would wait for longer than a session lasts.
const busyWorkers = 600

func TestBusyWorkersLoseNoLockOrJob(t *testing.T) {
	testsize.LongOnly(t, "it computes for 20 s")
	all := startThree(t, false)
	for _, m := range all {
		m.do("lock /" + m.ID)
	}
	doAll(all, "enqueue")
	doAll(all, "work")
	for _, m := range all {
		m.do("holds /" + m.ID)
	}
}

func (p *program) jobs() *recipes.Queue[int] { return recipes.NewQueue[int](p.Member, "/jobs") }

// work runs jobs that compute on one processor, until one finishes after two session
// timeouts. It fails if a job loses its claim.
func (p *program) work(ctx context.Context) error {
	runtime.GOMAXPROCS(1)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	began := time.Now()
	err := p.jobs().Work(ctx, busyWorkers, recipes.Retry[int]{}, func(ctx context.Context, m *recipes.Message[int]) error {
		// This is about 300 ms of CPU time on any machine.
		for step := 0; step < 300 && ctx.Err() == nil; step++ {
			for from := time.Now(); time.Since(from) < time.Millisecond; {
				continue
			}
		}
		if m.Err() != nil {
			stop(fmt.Errorf("a job is interrupted: %w", m.Err()))
		} else if time.Since(began) > 20*time.Second {
			stop(nil)
		}
		return ctx.Err()
	})
	if context.Cause(ctx) == context.Canceled {
		return nil
	}
	return err
}
