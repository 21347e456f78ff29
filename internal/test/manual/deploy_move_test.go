// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
)

// ownEnsemble opens three members with directories, ports and a secret of their own.
func ownEnsemble(ctx context.Context, t *testing.T) (members []*zk.Member) {
	addrs := []string{testproc.FreeAddr(t), testproc.FreeAddr(t), testproc.FreeAddr(t)}
	secret := transport.Secret(rand.Text() + rand.Text())
	for _, addr := range addrs {
		m, err := zk.Open(ctx, zk.Config{
			Dir: t.TempDir(), Addr: addr, Secret: secret, Discover: discover.Names(fmt.Sprintln(addrs[0], addrs[1], addrs[2])),
			Logger: slog.New(slog.DiscardHandler),
		})
		must(t, err)
		t.Cleanup(func() { m.Close() })
		members = append(members, m)
	}
	return members
}

// The steps in docs/deploy.md move a queue to a second ensemble, with its delayed jobs and dead letters.
func TestQueueMovesToAnotherEnsemble(t *testing.T) {
	testsize.LongOnly(t, "it runs six members in real time")
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*testproc.Timeout)
	defer cancel()
	jobs := func(m *zk.Member) *recipes.Queue[int] { return recipes.NewQueue[int](m, "/app/jobs") }
	dead := func(m *zk.Member) *recipes.Queue[int] { return recipes.NewQueue[int](m, "/app/dead") }

	var tried sync.Map
	done := make(chan int, 1000)
	work := func(members []*zk.Member) (stop func()) {
		ctx, cancel := context.WithCancel(ctx)
		var all sync.WaitGroup
		for _, m := range members {
			all.Go(func() {
				jobs(m).Work(ctx, 2, recipes.Retry[int]{Failed: dead(m)}, func(_ context.Context, job *recipes.Message[int]) error {
					if _, again := tried.LoadOrStore(job.Value, true); job.Value == 7 && !again {
						return recipes.ErrGiveUp
					}
					done <- job.Value
					return nil
				})
			})
		}
		return func() { cancel(); all.Wait() }
	}
	drain := func(m *zk.Member) {
		s, err := m.Session(ctx)
		must(t, err)
		w, err := s.Watch(ctx, "/app/jobs", zk.WatchSubtree)
		must(t, err)
		defer w.Close()
		must(t, s.Sync(ctx))
		for ; ; <-w.Events() {
			stats, err := jobs(m).Stats(ctx)
			must(t, err)
			if stats.Jobs == 0 {
				return
			}
		}
	}

	first, second := ownEnsemble(ctx, t), ownEnsemble(ctx, t)
	stopFirst := work(first)
	defer stopFirst()
	defer work(second)()
	var got, want []int
	for producers := slices.Clone(first); len(want) < 120; want = append(want, len(want)) {
		i := len(want)
		copy(producers, second[:i/30]) // one instance after the other switches
		_, err := jobs(producers[i%3]).Enqueue(ctx, i, recipes.EnqueueOptions{Delay: time.Duration(i%2) * time.Second})
		must(t, err)
	}
	drain(first[0])
	_, err := dead(first[0]).Redrive(ctx, nil)
	must(t, err)
	drain(first[0])
	stopFirst()

	drain(second[0])
	for len(done) > 0 {
		got = append(got, <-done)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("got the jobs %v, want each of %d once", got, len(want))
	}
}
