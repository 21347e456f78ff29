// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// formatOf returns the format that an ensemble has agreed on, which is that of
// its backups.
func formatOf(t *testing.T, ctx context.Context, m *zk.Member) byte {
	t.Helper()
	var b bytes.Buffer
	_, err := m.Backup(ctx, &b)
	must(t, err)
	return b.Bytes()[len("zk snapshot\n")]
}

// A new ensemble is at the newest format from its first write, so its tokens
// are above those of the ensemble before it. A first voter that is late does
// not change that (P13).
func TestTokensOfANewEnsembleExceedTheOldOnes(t *testing.T) {
	rig.Bubble(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var last zk.Zxid
		for _, size := range []struct{ voters, running int }{{1, 1}, {3, 3}, {3, 2}, {1, 1}} {
			first := c.Len()
			var peers []zk.Peer
			for i := range size.voters {
				peers = append(peers, zk.Peer{ID: zktest.Name(first + i), Addr: zktest.Name(first + i), Voter: true})
			}
			for range size.running {
				_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Peers = peers })
				must(t, err)
			}
			m := c.Member(first)
			s := rig.Session(t, ctx, m)
			if z := s.LastZxid(); z <= last || z >= 1<<53 || formatOf(t, ctx, m) != state.NewestFormat {
				t.Errorf("%+v begins at %v, after %v; want a greater zxid below 2^53, in the newest format", size, z, last)
			}
			for range 100 {
				last = rig.Create(t, ctx, s, "/n-", zk.Sequential).Stat.Czxid
			}
			for i := range size.running {
				must(t, c.Crash(first+i))
			}
			time.Sleep(time.Millisecond)
		}
	})
}

// Ten instances without disks are replaced one after the other, the new one
// first, as in a Deployment. No write is lost, sessions on other instances
// survive, and no one waits longer than a leadership transfer takes.
func TestRollingReplacementLosesNothing(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	diskless := func(_ int, cfg *zk.Config) { cfg.Storage = zk.Storage{} }
	rig.Bubble(t, 10, zktest.Config{NonVoters: 7, Configure: diskless, Base: zk.Config{Voters: 3}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		// With a wide spread, the longest waits would measure luck, not round trips.
		c.Network().Latency(450*time.Microsecond, 550*time.Microsecond)
		replace := func(i int) (next int) {
			t.Helper()
			next, err := c.Add(ctx, true)
			must(t, err)
			must(t, c.Member(next).Ready(ctx))
			brief, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			must(t, c.Member(i).Shutdown(brief))
			return next
		}
		s := rig.Session(t, ctx, c.Member(replace(9)))
		rig.Create(t, ctx, s, "/here", zk.Ephemeral)

		writing, stop := context.WithCancel(ctx)
		var writer sync.WaitGroup
		written := 0
		var longest atomic.Int64
		writer.Go(func() {
			for writing.Err() == nil {
				began := time.Now()
				if _, err := s.Create(ctx, fmt.Sprint("/all/", written), nil, zk.Parents); err != nil {
					t.Error(err)
					return
				}
				written++
				longest.Store(max(longest.Load(), int64(time.Since(began))))
				time.Sleep(time.Millisecond)
			}
		})
		for i := range 9 {
			replace(i)
			time.Sleep(time.Second)
		}
		rolling := longest.Swap(0)
		for range 20 { // latencies are random, so some transfers are lucky
			must(t, s.Member().TransferLeadership(ctx, ""))
			time.Sleep(100 * time.Millisecond)
		}
		if planned := longest.Load(); rolling > 2*planned {
			t.Errorf("a write took %v, and %v when leadership was handed over; want at most twice that", time.Duration(rolling), time.Duration(planned))
		}
		stop()
		writer.Wait()
		list, err := s.Member().Members(ctx)
		must(t, err)
		vote := 0
		for _, m := range list {
			if m.Voter {
				vote++
			}
		}
		if len(list) != 10 || vote != 3 {
			t.Errorf("%d of %d have a vote, want 3 of 10", vote, len(list))
		}
		last := rig.Session(t, ctx, c.Member(c.Len()-1))
		names, _, err := last.Children(ctx, "/all")
		must(t, err)
		if _, ok, err := last.Exists(ctx, "/here"); !ok || err != nil || len(names) != written {
			t.Errorf("%d of %d znodes are left, and the ephemeral: %v, %v; want all of them", len(names), written, ok, err)
		}
	})
}

// Observers get no entry behind a configuration until that is committed. Their
// writes must wait for that commit, and not for a timer.
func TestMembershipChangeBarelyDelaysAnObserver(t *testing.T) {
	rig.Bubble(t, 5, zktest.Config{NonVoters: 2}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(100*time.Microsecond, 100*time.Microsecond)
		s := rig.Session(t, ctx, c.Member(3))
		rig.Create(t, ctx, s, "/a", zk.Persistent)
		longestWrite := func() (longest time.Duration) {
			for range 20 {
				began := time.Now()
				_, err := s.Set(ctx, "/a", nil, zk.AnyVersion)
				must(t, err)
				longest = max(longest, time.Since(began))
			}
			return longest
		}
		usual := longestWrite()
		removed := make(chan error)
		go func() { removed <- c.Member(0).RemoveMember(ctx, zktest.Name(4)) }()
		if during := longestWrite(); during > 5*usual {
			t.Errorf("a write took %v, and %v before the change; want at most %v", during, usual, 5*usual)
		}
		must(t, <-removed)
	})
}

// If all new instances run before the first old one stops, the old ones may
// stop at once.
func TestOldInstancesMayStopAtOnceAfterASurge(t *testing.T) {
	diskless := func(_ int, cfg *zk.Config) { cfg.Storage = zk.Storage{} }
	rig.Bubble(t, 5, zktest.Config{NonVoters: 2, Configure: diskless, Base: zk.Config{Voters: 3}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(100*time.Microsecond, time.Millisecond)
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/there", zk.Persistent)
		for range 5 {
			n, err := c.Add(ctx, true)
			must(t, err)
			must(t, c.Member(n).Ready(ctx))
		}
		time.Sleep(time.Second)
		var all sync.WaitGroup
		for i := range 5 {
			all.Go(func() {
				brief, cancel := context.WithTimeout(ctx, 10*time.Second)
				defer cancel()
				if err := c.Member(i).Shutdown(brief); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		for i := 5; i < 10; i++ {
			s := rig.Session(t, ctx, c.Member(i))
			if _, ok, err := s.Exists(ctx, "/there"); !ok || err != nil {
				t.Errorf("m%d has lost it: %v", i, err)
			}
		}
		list, err := c.Member(5).Members(ctx)
		must(t, err)
		if len(list) != 5 {
			t.Errorf("got %+v, want 5 of them", list)
		}
	})
}
