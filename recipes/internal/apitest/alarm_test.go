// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// Whatever waits for the ensemble's time notices that it has stepped forward,
// and does not end its wait before.
func TestWaitsFollowTheEnsemblesTime(t *testing.T) {
	const long = time.Hour
	retried := func(layout recipes.Layout) func(context.Context, *zk.Session, string) error {
		return func(ctx context.Context, s *zk.Session, path string) error {
			q := &textQueue{Session: s, Path: path, Layout: layout}
			if err := q.Put(ctx, "job"); err != nil {
				return err
			}
			some, stop := context.WithCancel(ctx)
			defer stop()
			q.Work(some, 1, recipes.Retry[string]{After: long}, func(_ context.Context, m *textMessage) error {
				if m.Deliveries() == 1 {
					return errors.New("no")
				}
				stop()
				return nil
			})
			return ctx.Err()
		}
	}
	waits := map[string]func(ctx context.Context, s *zk.Session, path string) error{
		"retry":         retried(recipes.Kazoo),
		"claimed-retry": retried(recipes.Curator),
		"delayed-job": func(ctx context.Context, s *zk.Session, path string) error {
			q := recipes.NewQueue[string](s, path)
			_, err := q.Enqueue(ctx, "job", recipes.EnqueueOptions{Delay: long})
			if err == nil {
				_, err = q.Take(ctx)
			}
			return err
		},
		"rate": func(ctx context.Context, s *zk.Session, path string) error {
			rate := recipes.NewRate(s, path, 1, long)
			return errors.Join(rate.Wait(ctx, 1), rate.Wait(ctx, 1))
		},
		"timed-lease": func(ctx context.Context, s *zk.Session, path string) error {
			held, err := (&recipes.TimedLease{Session: s, Path: path, Holder: "a", For: long}).Try(ctx)
			if err == nil {
				<-held.Lost()
			}
			return err
		},
		"two-phase": func(ctx context.Context, s *zk.Session, path string) error {
			p, err := (&recipes.TwoPhase{Session: s, Path: path, Timeout: long}).Propose(ctx, "id", nil, "silent")
			if err == nil {
				_, err = p.Decision(ctx)
			}
			return err
		},
		"overlap": func(ctx context.Context, s *zk.Session, path string) error {
			cron := recipes.NewCron(s, path, ticksAt{s.Now().Add(time.Second), s.Now().Add(long)})
			cron.Overlap = recipes.OverlapCancel
			some, stop := context.WithCancel(ctx)
			defer stop()
			cron.Run(some, func(ctx context.Context, _ *recipes.Tick) error { <-ctx.Done(); stop(); return nil })
			return ctx.Err()
		},
	}
	onScene(t, zktest.Config{}, func(t *testing.T, _ context.Context, sc *scene) {
		ctx, cancel := context.WithCancel(t.Context()) // Rate.Wait refuses a wait beyond a deadline
		defer cancel()
		ended := make(chan string, len(waits))
		for name, wait := range waits {
			go func() {
				if err := wait(ctx, sc.s[0], "/"+name); err != nil && ctx.Err() == nil {
					t.Errorf("%s: got %v, want no error", name, err)
				}
				ended <- name
			}()
		}
		time.Sleep(15 * time.Second)
		if len(ended) > 0 {
			t.Fatalf("%s does not wait", <-ended)
		}
		must(t, sc.c.Advance(ctx, 2*long))
		timeout := time.After(30 * time.Second)
		for len(waits) > 0 {
			select {
			case name := <-ended:
				delete(waits, name)
			case <-timeout:
				t.Fatalf("still waiting: %v", waits)
			}
		}
	})
}
