// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/zktest"
)

// A healthy member serves Fresh reads with any bound (P8).
func TestFreshHoldsForAnyBoundOnAHealthyMember(t *testing.T) {
	rig.Bubble(t, 4, zktest.Config{NonVoters: 1}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, 20*time.Millisecond)
		sessions := []*zk.Session{rig.RemoteSession(t, ctx, c, "client")}
		for i := range c.Len() {
			sessions = append(sessions, rig.Session(t, ctx, c.Member(i)))
		}
		for _, s := range sessions {
			time.Sleep(2700 * time.Millisecond)
			began := time.Now()
			_, _, err := s.Get(ctx, "/", zk.Fresh(1500*time.Millisecond))
			must(t, err)
			if s.Member() != nil && time.Since(began) > 0 {
				t.Errorf("a read with a bound above the heartbeat waited for %v, want no wait", time.Since(began))
			}
			for _, bound := range []time.Duration{100 * time.Millisecond, 0} {
				_, _, err := s.Get(ctx, "/", zk.Fresh(bound))
				must(t, err)
			}
		}
	})
}

// The member hears from a leader all the time, or has just done so. But what it
// hears is old (P8).
func TestContactDoesNotMakeAMemberFresh(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	const leads, reads, writes, bound = 0, 1, 2, 50 * time.Millisecond
	late := func(c *zktest.Cluster) { c.Network().Slow(zktest.Name(leads), zktest.Name(reads), 4*bound) }
	patient := func(i int, cfg *zk.Config) { // the first leader takes long to notice that it is deposed
		if i == leads {
			cfg.Heartbeat, cfg.Election = 5*time.Second, 5*time.Second
		}
	}
	for name, fault := range map[string]func(*zktest.Cluster){
		"messages are late":       late,
		"entries are not applied": func(c *zktest.Cluster) { c.SlowDisk(reads, 4*time.Second) },
		"it was paused":           func(c *zktest.Cluster) { c.Pause(reads); late(c) },
		"its leader is deposed":   func(c *zktest.Cluster) { c.Partition([]int{leads, reads}) },
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 5, zktest.Config{Configure: patient}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				must(t, c.Member(leads).TransferLeadership(ctx, zktest.Name(leads)))
				remote, err := c.Client(ctx, "client", reads)
				must(t, err)
				client, err := remote.Session(ctx)
				must(t, err)
				readers := []*zk.Session{rig.Session(t, ctx, c.Member(reads)), rig.Session(t, ctx, c.Member(leads)), client}
				writer := rig.Session(t, ctx, c.Member(writes))
				rig.Create(t, ctx, writer, "/n", zk.Persistent)
				must(t, c.Quiesce(ctx))
				fault(c)
				var written zk.Stat
				for range 4 {
					time.Sleep(2 * bound)
					written, err = writer.Set(ctx, "/n", nil, zk.AnyVersion)
					must(t, err)
				}
				time.Sleep(bound)
				c.Resume(reads)
				var all sync.WaitGroup
				for range 60 {
					time.Sleep(bound / 5)
					for _, s := range readers {
						all.Go(func() {
							_, st, err := s.Get(ctx, "/n", zk.Fresh(bound))
							if err == nil && st.Version != written.Version || err != nil && !errors.Is(err, zk.ErrStale) {
								t.Errorf("read version %d, not %d: %v", st.Version, written.Version, err)
							}
						})
					}
				}
				all.Wait()
				c.SlowDisk(reads, 0)
			})
		})
	}
}

// A member that falls behind reports that it is stale and not ready (WT-52).
func TestAMemberThatFallsBehindIsStaleAndNotReady(t *testing.T) {
	cfg := zktest.Config{Base: zk.Config{Heartbeat: 500 * time.Millisecond, Election: 500 * time.Millisecond}}
	rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		i := (l + 1) % c.Len()
		m, writer := c.Member(i), rig.Session(t, ctx, c.Member(l))
		f, err := rig.Session(t, ctx, m).Feed(ctx, "/unchanged", zk.FeedOptions{})
		must(t, err)
		defer f.Close()
		c.SlowDisk(i, 4*time.Second)
		for range 3 {
			rig.Create(t, ctx, writer, "/n-", zk.Sequential)
			time.Sleep(100 * time.Millisecond)
		}
		if u := <-f.Updates(); !u.Stale || m.RoleInfo().Leader == "" {
			t.Errorf("%+v on a member that is %+v, want a stale update although a leader is known", u, m.RoleInfo())
		}
		rig.Wants(t, m.Health(ctx).Ready, zk.ErrUnavailable)
		c.SlowDisk(i, 0)
		if u := <-f.Updates(); u.Stale {
			t.Errorf("got %+v, want an update that is not stale", u)
		}
		must(t, m.Health(ctx).Ready)
	})
}

// While a host sleeps, only its wall clock advances (P8).
func TestTimeAsleepCountsAsStaleness(t *testing.T) {
	var slept atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(slept.Load())) }
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Now: now}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for i := range c.Len() {
			must(t, c.Member(i).Ready(ctx))
			s, err := c.Member(i).ReadOnlySession(zk.SessionConfig{})
			must(t, err)
			slept.Add(int64(time.Hour))
			_, _, err = s.Get(ctx, "/", zk.Fresh(time.Minute))
			must(t, err) // the quorum confirms it

			c.Isolate(i)
			slept.Add(int64(time.Hour))
			_, _, err = s.Get(ctx, "/", zk.Fresh(time.Minute))
			rig.Wants(t, err, zk.ErrStale)
			_, _, err = s.Get(ctx, "/", zk.Fresh(2*time.Hour))
			must(t, err)
			c.Heal()
		}
	})
}

// The member is current, but the client has no lease that would bound the age
// of its replies (WT-52).
func TestAClientsFeedStaysStaleWithoutALease(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.ClientNetwork().Latency(time.Millisecond, time.Millisecond)
		s := rig.RemoteSession(t, ctx, c, "client")
		f, err := s.Feed(ctx, "/unchanged", zk.FeedOptions{})
		must(t, err)
		defer f.Close()
		must(t, c.Member(0).KillSession(ctx, s.ID()))
		var stale []bool
		for u := range f.Updates() {
			stale = append(stale, u.Stale)
		}
		if len(stale) != 1 || !stale[0] {
			t.Errorf("Stale changed %d times, want once", len(stale))
		}
	})
}

// A caller that undoes a write that has timed out must not read that there is
// nothing to undo (P6).
func TestLinearizableReadWaitsForAnAbandonedWrite(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(rig.Settled(t, ctx, c))
		other := rig.Session(t, ctx, m)
		for path, s := range map[string]*zk.Session{"/member": rig.Session(t, ctx, m), "/client": rig.RemoteSession(t, ctx, c, "client")} {
			within := func(d time.Duration) context.Context {
				ctx, cancel := context.WithTimeout(ctx, d)
				t.Cleanup(cancel)
				return ctx
			}
			rig.Quiesce(t, ctx, c)
			for i := range c.Len() {
				c.StallDisk(i, 900*time.Millisecond)
			}
			if _, err := s.Create(within(300*time.Millisecond), path, nil, zk.Persistent); !zk.MaybeApplied(err) {
				t.Fatalf("%s: got %v, want an unknown outcome", path, err)
			}
			must(t, other.Sync(within(100*time.Millisecond)))
			_, _, err := s.Exists(within(100*time.Millisecond), path)
			must(t, err)
			rig.Wants(t, s.Sync(within(100*time.Millisecond)), zk.ErrUnavailable, context.DeadlineExceeded)
			if _, found, err := s.Sub("/").Exists(ctx, path, zk.Linearizable); !found {
				t.Errorf("%s: the read misses the write: %v", path, err)
			}
		}
	})
}
