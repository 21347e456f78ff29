// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"errors"
	"io"
	"log"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// The functions in this file contain the snippets of README.md.

func readmeWatch(ctx context.Context, s *zk.Session, name string, log *log.Logger) error {
	w, err := s.Watch(ctx, "/live", zk.WatchSubtree)
	if err != nil {
		return err
	}
	defer w.Close()
	if _, err := s.Create(ctx, "/live/"+name, nil, zk.Ephemeral|zk.Parents); err != nil {
		return err
	}
	for ev := range w.Events() { // until ctx or the session ends
		log.Println(ev.Type, ev.Path) // such as "deleted /live/b", after b has crashed
	}
	return w.Err()
}

func readmeLock(ctx context.Context, m *zk.Member, report func(context.Context) error) error {
	return recipes.NewLock(m, "/app/report").Do(ctx, func(ctx context.Context, _ *recipes.Held) error {
		return report(ctx) // one instance at a time; ctx is canceled if the lock is lost
	})
}

func readmeBarrier(ctx context.Context, m *zk.Member, run string, compute func(context.Context) error) error {
	round := recipes.NewDoubleBarrier(m, "/app/round/"+run, 3)
	return round.Do(ctx, compute) // starts when three have entered, returns when all are done
}

func readmeQueue(ctx context.Context, m *zk.Member, send func(context.Context, string) error) error {
	mail := recipes.NewQueue[string](m, "/app/mail")
	if _, err := mail.Enqueue(ctx, "ada@example.com", recipes.EnqueueOptions{}); err != nil {
		return err
	}
	return mail.Work(ctx, 8, recipes.Retry[string]{}, func(ctx context.Context, job *recipes.Message[string]) error {
		return send(ctx, job.Value) // an error or a crash retries the job, on any instance
	})
}

func readmeStop(m *zk.Member) error {
	stopping, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	return m.Shutdown(stopping)
}

func TestReadmeStopHandsOverALock(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		_, err := recipes.NewLock(c.Member(0), "/app/report").Acquire(ctx)
		must(t, err)
		must(t, readmeStop(c.Member(0)))
		soon, cancel := context.WithTimeout(ctx, 3*time.Second) // well before the session would expire
		defer cancel()
		_, err = recipes.NewLock(c.Member(1), "/app/report").Acquire(soon)
		must(t, err)
	})
}

func TestReadmeWatchSeesACrash(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		a, err := c.Member(0).Session(ctx)
		must(t, err)
		b, err := c.Member(1).Session(ctx)
		must(t, err)
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		go readmeWatch(ctx, b, "b", log.New(io.Discard, "", 0))
		time.AfterFunc(time.Second, func() { c.Crash(1) })
		var out strings.Builder
		err = readmeWatch(ctx, a, "a", log.New(&out, "", 0))
		if !errors.Is(err, context.DeadlineExceeded) || !strings.HasSuffix(out.String(), "deleted /live/b\n") {
			t.Errorf("got %v after %q, want an end with the context after b's deletion", err, out.String())
		}
	})
}

func TestReadmeLockAdmitsOneAtATime(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var holders atomic.Int32
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() {
				var got int32
				err := readmeLock(ctx, c.Member(i), func(context.Context) error {
					got = holders.Add(1)
					time.Sleep(time.Second)
					holders.Add(-1)
					return nil
				})
				if err != nil || got != 1 {
					t.Errorf("member %d: %v with %d holders, want no error and 1", i, err, got)
				}
			})
		}
		wg.Wait()
	})
}

func TestReadmeBarrierWaitsForThree(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var entered, done atomic.Int32
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() {
				delay := time.Duration(i) * time.Second
				time.Sleep(delay)
				entered.Add(1)
				var atStart int32
				err := readmeBarrier(ctx, c.Member(i), "1", func(context.Context) error {
					atStart = entered.Load()
					time.Sleep(delay)
					done.Add(1)
					return nil
				})
				if atEnd := done.Load(); err != nil || atStart != 3 || atEnd != 3 {
					t.Errorf("member %d: %v, %d had entered and %d were done; want no error, 3 and 3", i, err, atStart, atEnd)
				}
			})
		}
		wg.Wait()
	})
}

func TestReadmeQueueRetriesAJob(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		working, stop := context.WithCancel(ctx)
		defer stop()
		var got []string
		err := readmeQueue(working, c.Member(0), func(_ context.Context, to string) error {
			got = append(got, to)
			if len(got) == 1 {
				return errors.New("the mail server is down")
			}
			stop()
			return nil
		})
		if want := []string{"ada@example.com", "ada@example.com"}; !recipes.Ended(working, err) || !slices.Equal(got, want) {
			t.Errorf("%v after %q, want an end with the context after %q", err, got, want)
		}
	})
}
