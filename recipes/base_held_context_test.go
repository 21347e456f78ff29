// SPDX-License-Identifier: Apache-2.0

package recipes_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/recipes"
)

// HELD-L2
func TestReleaseOutlastsTheContextThatItEnds(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, sc *scene, _, _ *textQueue) {
		sc.c.Network().Latency(time.Millisecond, time.Millisecond)
		lock := recipes.NewLock(sc.s[0], "/app/lock")
		must(t, recipes.Do(ctx, lock.Acquire, func(ctx context.Context, h *recipes.Held) error { return h.Release(ctx) }))

		rw := recipes.NewRWLock(sc.s[0], "/app/lock")
		must(t, recipes.Do(ctx, rw.Lock, func(ctx context.Context, write *recipes.Held) error {
			read, err := rw.Downgrade(ctx, write)
			if err != nil {
				return err
			}
			return read.Close()
		}))
	})
}

func TestJobEndsItselfWithItsOwnContext(t *testing.T) {
	withQueues(t, func(t *testing.T, ctx context.Context, _ *scene, jobs, _ *textQueue) {
		n := testsize.Pick(60, 1000)
		for i := range n {
			enqueue(t, ctx, jobs, "x", recipes.EnqueueOptions{ID: fmt.Sprint(i)}, true)
		}
		errs := make(chan error, 3*n)
		retry := recipes.Retry[string]{Timeout: time.Second}
		defer startWork(t, ctx, jobs, 4, retry, func(ctx context.Context, m *textMessage) (err error) {
			switch m.Deliveries() {
			case 1:
				err = m.Nack(ctx, time.Millisecond)
			case 2:
				<-ctx.Done()
				err = m.Nack(ctx, 0)
			default:
				err = m.AckWith(ctx, zk.OpCreate("/results/"+m.ID(), nil, zk.Parents))
			}
			errs <- err
			return err
		})()
		all(t, "Nack and AckWith", 3*n, errs)
	})
}
