// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// The leader writes to its disk in parallel with its followers. Whenever all
// members crash, any two of them have every acknowledged write, however long
// each disk takes (P19, P1).
func TestAcknowledgedWritesSurviveACrashOfAllMembers(t *testing.T) {
	testsize.SkipByDefault(t, "it crashes dozens of ensembles")
	const step = 500 * time.Microsecond
	steps := testsize.Pick(12, 60)
	disks := [][3]time.Duration{{20 * time.Millisecond, 0, 50 * time.Millisecond}, {50 * time.Millisecond, 3 * time.Millisecond, 3 * time.Millisecond}, {0, 9 * time.Millisecond, 30 * time.Millisecond}}
	answered := 0
	for n := range steps {
		for lost := range 3 { // the member that does not come back
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				c, err := zktest.Open(ctx, 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}})
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				c.Network().Latency(100*time.Microsecond, 300*time.Microsecond)
				l, err := c.Leader(ctx)
				if err != nil {
					t.Fatal(err)
				}
				ids := [3]int{l, (l + 1) % 3, (l + 2) % 3}
				var writers sync.WaitGroup
				var mu sync.Mutex
				var written []string
				var sessions []*zk.Session
				for _, i := range ids {
					s, err := c.Member(i).Session(ctx)
					if err != nil {
						t.Fatal(err)
					}
					sessions = append(sessions, s)
				}
				for k, i := range ids {
					c.SlowDisk(i, disks[n%len(disks)][k])
				}
				for k, s := range sessions {
					writers.Go(func() {
						for m := 0; ; m++ {
							path := fmt.Sprintf("/%d-%d", k, m)
							if _, err := s.Create(ctx, path, nil, zk.Persistent); err != nil {
								return
							}
							mu.Lock()
							written = append(written, path)
							mu.Unlock()
						}
					})
				}
				time.Sleep(50*time.Millisecond + time.Duration(n)*step)
				var crashes sync.WaitGroup
				for _, i := range ids {
					crashes.Go(func() {
						if err := c.Crash(i); err != nil {
							t.Error(err)
						}
					})
				}
				crashes.Wait()
				writers.Wait()
				var back []int
				for k, i := range ids {
					c.SlowDisk(i, 0)
					if k != lost {
						back = append(back, i)
					}
				}
				for _, i := range back {
					if err := c.Restart(ctx, i); err != nil {
						t.Fatal(err)
					}
				}
				for _, i := range back {
					if err := c.Member(i).Ready(ctx); err != nil {
						t.Fatal(err)
					}
					s, err := c.Member(i).Session(ctx)
					if err != nil {
						t.Fatal(err)
					}
					for _, path := range written {
						if _, ok, err := s.Exists(ctx, path, zk.Linearizable); !ok {
							t.Fatalf("crash at step %d, member %d did not come back: %s was acknowledged and is lost: %v", n, lost, path, err)
						}
					}
				}
				answered += len(written)
			})
		}
	}
	t.Logf("%d writes were acknowledged", answered)
	if answered < 3*steps {
		t.Errorf("%d writes were acknowledged, want at least %d", answered, 3*steps)
	}
}
