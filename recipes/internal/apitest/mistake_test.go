// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/zktest"
)

const mixedLocksWarning = "a Lock and an RWLock"

// mistakeBubble is a bubble in a process that has not warned yet.
func mistakeBubble(t *testing.T, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged)) {
	contend.MixedLocks.Forget()
	log := &logged{}
	quietBubble(t, 1, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) { fn(t, ctx, c, log) })
}

// The warning explains the wait of a caller that takes both kinds of lock.
func TestLockAndRWLockWaitForEachOtherAndWarn(t *testing.T) {
	mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged) {
		s := session(t, ctx, c.Member(0))
		acquirer := func(how, path string, layout recipes.Layout) func(context.Context) (*recipes.Held, error) {
			lock := &recipes.Lock{Session: s, Path: path, Layout: layout}
			rw := &recipes.RWLock{Session: s, Path: path, Layout: layout}
			return map[string]func(context.Context) (*recipes.Held, error){
				"Acquire": lock.Acquire, "TryAcquire": lock.TryAcquire,
				"LockAll": func(ctx context.Context) (*recipes.Held, error) { return recipes.LockAll(ctx, s, path) },
				"Lock":    rw.Lock, "TryLock": rw.TryLock, "RLock": rw.RLock, "TryRLock": rw.TryRLock,
			}[how]
		}
		for i, row := range []struct {
			holder, next string
			layout       recipes.Layout
		}{
			{"Acquire", "Lock", 0}, {"Acquire", "TryLock", 0}, {"Acquire", "RLock", 0}, {"Acquire", "TryRLock", 0},
			{"Lock", "Acquire", 0}, {"Lock", "TryAcquire", 0}, {"Lock", "LockAll", 0},
			{"RLock", "Acquire", 0}, {"RLock", "Acquire", recipes.Kazoo},
		} {
			path := fmt.Sprint("/l", i)
			holder := granted(t, start(ctx, acquirer(row.holder, path, row.layout)))
			next := acquirer(row.next, path, row.layout)
			for range 3 {
				some, cancel := context.WithTimeout(ctx, time.Second)
				_, err := next(some)
				cancel()
				wants(t, err, recipes.ErrNotAcquired)
			}
			if n := log.Count(mixedLocksWarning); n != i+1 || !log.Has("path="+path) || !log.Has("a new path") {
				t.Fatalf("%+v: got %d warnings, want %d, with the path and the remedy", row, n, i+1)
			}
			must(t, holder.Release(ctx))
			eventually(t, "the lock is not free", func() bool { return len(names(t, ctx, s, path)) == 0 })
			must(t, granted(t, start(ctx, next)).Release(ctx))
		}
	})
}

func TestLocksThatExcludeEachOtherGetNoWarning(t *testing.T) {
	mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged) {
		s := session(t, ctx, c.Member(0))
		lock, rw := recipes.NewLock(s, "/lock"), recipes.NewRWLock(s, "/rw")
		kazooLock := &recipes.Lock{Session: s, Path: "/kazoo", Layout: recipes.Kazoo}
		kazooRW := &recipes.RWLock{Session: s, Path: "/kazoo", Layout: recipes.Kazoo}
		for _, line := range [][]func(context.Context) (*recipes.Held, error){
			{lock.Acquire, lock.Acquire},
			{rw.RLock, rw.RLock, rw.Lock, rw.RLock, rw.RLock},
			{kazooLock.Acquire, kazooRW.Lock, kazooLock.Acquire, kazooRW.RLock, kazooRW.RLock},
		} {
			var holders sync.WaitGroup
			for _, acquire := range line {
				holders.Go(func() {
					err := recipes.Do(ctx, acquire, func(context.Context, *recipes.Held) error {
						time.Sleep(time.Second)
						return nil
					})
					if err != nil {
						t.Error(err)
					}
				})
				time.Sleep(100 * time.Millisecond)
			}
			holders.Wait()
		}
		if log.Has(mixedLocksWarning) {
			t.Error("got a warning, want none")
		}
	})
}

func TestLocksAndElectionWaitForEachOtherAndWarn(t *testing.T) {
	mistakeBubble(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster, log *logged) {
		s := session(t, ctx, c.Member(0))
		for i, row := range [][2]string{
			{"Campaign", "Acquire"}, {"Campaign", "TryAcquire"}, {"Campaign", "Lock"}, {"Campaign", "RLock"},
			{"Campaign", "TryRLock"}, {"Lock", "Campaign"}, {"RLock", "Campaign"},
		} {
			path := fmt.Sprint("/l", i)
			calls := waitQueueCalls(s, path)
			holder := granted(t, start(ctx, calls[row[0]]))
			must(t, granted(t, start(ctx, recipes.NewLock(s, path+"/below").Acquire)).Release(ctx))
			some, cancel := context.WithTimeout(ctx, time.Second)
			_, err := calls[row[1]](some)
			cancel()
			wants(t, err, recipes.ErrNotAcquired)
			if n := log.Count("a lock and an Election"); n != i+1 {
				t.Fatalf("%v: got %d warnings, want %d", row, n, i+1)
			}
			next := start(ctx, calls[strings.TrimPrefix(row[1], "Try")])
			must(t, holder.Release(ctx))
			must(t, granted(t, next).Release(ctx))
		}
	})
}

// waitQueueCalls returns, by name, the calls that join the wait queue of path.
func waitQueueCalls(s *zk.Session, path string) map[string]call {
	lock, rw := recipes.NewLock(s, path), recipes.NewRWLock(s, path)
	return map[string]call{
		"Acquire": lock.Acquire, "TryAcquire": lock.TryAcquire,
		"Lock": rw.Lock, "TryLock": rw.TryLock, "RLock": rw.RLock, "TryRLock": rw.TryRLock,
		"Campaign": func(ctx context.Context) (*recipes.Held, error) {
			l, err := recipes.NewElection(s, path).Campaign(ctx, nil)
			if err != nil {
				return nil, err
			}
			return l.Held, nil
		},
	}
}
