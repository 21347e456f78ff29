// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Data that a recipe stores in an implicit parent is not reaped with the last
// child (DM-88).
func TestDataInImplicitParentIsNotReaped(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := session(t, ctx, c.Member(0))
		semaphore := &recipes.Semaphore{Session: s, Path: "/workers", Limit: 3, SharedLimit: true}
		for path, keep := range map[string]func() error{
			"/orders":      func() error { _, _, err := recipes.NewCounter(s, "/orders").Add(ctx, 1000); return err },
			"/config":      func() error { return recipes.NewValue[string](s, "/config").Set(ctx, "keep me") },
			"/maintenance": func() error { return recipes.NewBarrier(s, "/maintenance").Set(ctx) },
			"/workers":     func() error { return semaphore.SetLimit(ctx, 5) },
			"/nobody":      func() error { return nil },
		} {
			h, err := recipes.NewLock(s, path+"/lock").Acquire(ctx)
			must(t, err)
			must(t, keep())
			must(t, keep())
			must(t, h.Release(ctx))
		}
		time.Sleep(5 * time.Minute)
		for path, stays := range map[string]bool{"/orders": true, "/config": true, "/maintenance": true, "/workers": true, "/nobody": false} {
			if _, found, err := s.Exists(ctx, path); found != stays || err != nil {
				t.Errorf("%s is there: %v, %v, want %v", path, found, err, stays)
			}
		}
		_, next, err := recipes.NewCounter(s, "/orders").Add(ctx, 1)
		must(t, err)
		if next != 2001 {
			t.Errorf("the number after 2000 is %d, want 2001", next)
		}
		if st, _, err := s.Exists(ctx, "/maintenance"); err != nil || st.Version != 1 {
			t.Errorf("a barrier that is up is written to again: version %d, %v, want version 1", st.Version, err)
		}
		wants(t, s.Delete(ctx, "/nobody", zk.AnyVersion), zk.ErrNoNode)
	})
}
