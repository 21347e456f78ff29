// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
)

// countedContext counts the functions that wait for it.
type countedContext struct {
	context.Context
	waiting int
}

func (c *countedContext) Value(any) any { return nil } // or package context would bypass AfterFunc

func (c *countedContext) AfterFunc(f func()) func() bool {
	c.waiting++
	stop := context.AfterFunc(c.Context, f)
	return func() bool {
		c.waiting--
		return stop()
	}
}

// Each function that waits for a context becomes a goroutine that competes with
// writes, so the watches of a context share one (WT-44).
func TestWatchesOfOneContextEndTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, w := newTable(), newWatcher(1)
		inner, cancel := context.WithCancel(t.Context())
		ctx := &countedContext{Context: inner}
		watch := func(ctx context.Context, n int) (list []*Receiver) {
			for i := range n {
				r := &Receiver{Sink: &recorder{}}
				table.Register(w, r, fmt.Sprint("/", i), Data)
				table.EndWith(ctx, r)
				list = append(list, r)
			}
			return list
		}
		three := watch(ctx, 3)
		for _, i := range []int{1, 2, 0} {
			table.End(three[i])
		}
		if ctx.waiting != 0 || len(table.byDone) != 0 {
			t.Fatalf("%d functions wait without a watch, want none", ctx.waiting)
		}
		table.End(watch(ctx, 1000)[500])
		if ctx.waiting != 1 {
			t.Errorf("%d functions wait, want 1", ctx.waiting)
		}
		watch(t.Context(), 1)
		cancel()
		synctest.Wait()
		watch(inner, 1)
		synctest.Wait()
		if n, _ := table.Counts(); n != 1 || len(table.byDone) != 1 {
			t.Errorf("%d watches and %d lifetimes are left, want 1 and 1", n, len(table.byDone))
		}
	})
}
