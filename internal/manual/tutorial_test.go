// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// This file has the functions of docs/tutorial.md.

func alone(ctx context.Context, try func(s *zk.Session) error) error {
	m, err := zk.Open(ctx, zk.Config{}) // alone, in memory
	if err != nil {
		return err
	}
	defer m.Close()
	s, err := m.NewSession(ctx, zk.SessionConfig{})
	if err != nil {
		return err
	}
	return try(s)
}

// enter returns once size instances have entered.
func enter(ctx context.Context, s *zk.Session, barrier, name string, size int) error {
	if _, err := s.Create(ctx, barrier+"/"+name, nil, zk.Ephemeral|zk.Parents); err != nil {
		return err
	}
	for names, err := range s.WatchChildren(ctx, barrier) {
		if err != nil || len(names) >= size {
			return err
		}
	}
	return nil
}

// leave returns once all instances have left.
func leave(ctx context.Context, s *zk.Session, barrier, name string) error {
	if err := s.Delete(ctx, barrier+"/"+name, zk.AnyVersion); err != nil {
		return err
	}
	for names, err := range s.WatchChildren(ctx, barrier) {
		if err != nil || len(names) == 0 {
			return err
		}
	}
	return nil
}

func together(ctx context.Context, m *zk.Member, compute func(context.Context) error) error {
	crew := recipes.NewDoubleBarrier(m, "/round", 3)
	return crew.Do(ctx, compute) // starts when three have entered, returns when all are done
}

func put(ctx context.Context, s *zk.Session, queue string, item []byte) error {
	_, err := s.Create(ctx, queue+"/item-", item, zk.Sequential|zk.Parents) // item-0000000000, item-0000000001, ...
	return err
}

func take(ctx context.Context, s *zk.Session, queue string) ([]byte, error) {
	for names, err := range s.WatchChildren(ctx, queue) {
		if err != nil {
			return nil, err
		}
		for _, name := range names { // in order
			item, _, err := s.Get(ctx, queue+"/"+name)
			if err == nil {
				err = s.Delete(ctx, queue+"/"+name, zk.AnyVersion)
			}
			if !errors.Is(err, zk.ErrNoNode) {
				return item, err
			}
		}
	}
	return nil, ctx.Err()
}

func worker(ctx context.Context, m *zk.Member, resize func(context.Context, string) error) error {
	jobs := recipes.NewQueue[string](m, "/jobs")
	if err := jobs.Put(ctx, "resize cat.jpg"); err != nil {
		return err
	}
	return jobs.Work(ctx, 8, recipes.Retry[string]{After: time.Minute}, func(ctx context.Context, job *recipes.Message[string]) error {
		return resize(ctx, job.Value) // nil acknowledges the job
	})
}

func TestTutorialRunsStandalone(t *testing.T) {
	must(t, alone(t.Context(), func(s *zk.Session) error { return put(t.Context(), s, "/queue", nil) }))
}

func TestTutorialBarrierWaitsForAll(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var all sync.WaitGroup
		var mu sync.Mutex
		inside := 0
		for i := range 3 {
			all.Go(func() {
				s, err := c.Member(i).Session(ctx)
				if err == nil {
					time.Sleep(time.Duration(i) * time.Minute)
					err = enter(ctx, s, "/barrier", zktest.Name(i), 3)
				}
				mu.Lock()
				inside++
				if time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)) < 2*time.Minute {
					t.Errorf("%d entered before the last one came", i)
				}
				mu.Unlock()
				time.Sleep(time.Second) // long enough for everybody to see all three
				if err == nil {
					err = leave(ctx, s, "/barrier", zktest.Name(i))
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if inside != 3 {
			t.Errorf("%d have entered, want 3", inside)
		}

		began := 0
		for i := range 3 {
			all.Go(func() {
				if err := together(ctx, c.Member(i), func(context.Context) error { mu.Lock(); defer mu.Unlock(); began++; return nil }); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if began != 3 {
			t.Errorf("%d have computed, want 3", began)
		}
	})
}

func TestTutorialQueueDeliversJobs(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var all sync.WaitGroup
		var mu sync.Mutex
		var got []string
		for i := range 2 {
			all.Go(func() {
				s, err := c.Member(i).Session(ctx)
				for range 3 {
					var item []byte
					if err == nil {
						item, err = take(ctx, s, "/queue")
					}
					mu.Lock()
					got = append(got, string(item))
					mu.Unlock()
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		s, err := c.Member(2).Session(ctx)
		must(t, err)
		want := []string{"a", "b", "c", "d", "e", "f"}
		for _, item := range want {
			must(t, put(ctx, s, "/queue", []byte(item)))
		}
		all.Wait()
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("took %q, want %q", got, want)
		}

		ctx, stop := context.WithCancel(ctx)
		err = worker(ctx, c.Member(0), func(_ context.Context, job string) error {
			if job != "resize cat.jpg" {
				t.Errorf("job %q, want %q", job, "resize cat.jpg")
			}
			stop()
			return nil
		})
		if !recipes.Ended(ctx, err) {
			t.Error(err)
		}
	})
}
