// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// withoutSharedSession returns a member and a client whose next calls have to open one.
func withoutSharedSession(t *testing.T, ctx context.Context, c *zktest.Cluster) map[string]zk.SessionSource {
	t.Helper()
	client, err := c.Client(ctx, "client", 0)
	must(t, err)
	old, err := client.Session(ctx)
	must(t, err)
	must(t, old.Close())
	return map[string]zk.SessionSource{"member": c.Member(0), "client": client}
}

// Each of these callers gives up before a write ends, as a handler with a short deadline does.
// One of them always waits, so the session has to open all the same.
func TestImpatientCallersOpenTheSharedSession(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sources := withoutSharedSession(t, ctx, c)
		for i := range c.Len() {
			c.SlowDisk(i, 100*time.Millisecond)
		}
		for name, source := range sources {
			var callers sync.WaitGroup
			var errs [100]error
			arrive := time.NewTicker(10 * time.Millisecond)
			for i := range errs {
				<-arrive.C
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(ctx, 55*time.Millisecond)
					defer cancel()
					_, errs[i] = source.Session(ctx)
				})
			}
			callers.Wait()
			if first, last := errs[0], errs[len(errs)-1]; !errors.Is(first, context.DeadlineExceeded) || last != nil {
				t.Errorf("%s: the first caller got %v, and the last %v; want a timeout, and the session", name, first, last)
			}
		}
	})
}

func TestSharedSessionIsNotOpenedOnceAllHaveGivenUp(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		sources := withoutSharedSession(t, ctx, c)
		c.Isolate(0)
		for name, source := range sources {
			first, stop := context.WithTimeout(ctx, time.Second)
			go source.Session(first)
			synctest.Wait()
			second, cancel := context.WithTimeout(ctx, 2*time.Second)
			began := time.Now()
			if _, err := source.Session(second); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != 2*time.Second {
				t.Errorf("%s: got %v after %v, want a timeout after 2s", name, err, time.Since(began))
			}
			stop()
			cancel()
		}
		c.Heal()
		time.Sleep(time.Minute) // sessions without a handle expire
		if open, err := c.Member(1).Sessions(ctx); err != nil || len(open) != 0 {
			t.Errorf("got the sessions %v, %v; want none", open, err)
		}
	})
}
