// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// No one can write while the leader is briefly unreachable. Afterwards writes
// resume at once, with it or with another leader (P20).
func TestWritesResumeAfterALeaderPauses(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(100*time.Microsecond, 100*time.Microsecond)
		for round := range testsize.Pick(10, 30) {
			l := rig.Settled(t, ctx, c)
			s := rig.Session(t, ctx, c.Member((l+1+round%2)%3))
			away := time.Duration(500+round%10*500) * time.Millisecond
			began := time.Now()
			c.Network().Hold(zktest.Name(l))
			time.AfterFunc(away, func() { c.Network().Release(zktest.Name(l)) })
			_, err := s.Create(ctx, "/x-", nil, zk.Sequential)
			must(t, err)
			if took := time.Since(began); took > away+200*time.Millisecond {
				t.Errorf("%s was away for %v, and nobody wrote for %v; want at most %v", zktest.Name(l), away, took, away+200*time.Millisecond)
			}
			time.Sleep(5 * time.Second)
		}
	})
}

// A leader that is partitioned alone campaigns in vain, and disturbs no one
// when it comes back (P20).
func TestPartitionedLeaderDisturbsNoOneOnReturn(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for range 5 {
			l := rig.Settled(t, ctx, c)
			other := c.Member((l + 1) % 3)
			c.Isolate(l)
			rig.Create(t, ctx, rig.Session(t, ctx, other), "/written", zk.Persistent)
			synctest.Wait() // a write may be acknowledged before the member reports the leader
			next := other.RoleInfo()
			if next.Leader == zktest.Name(l) || next.Leader == "" {
				t.Fatalf("%q leads, want another member than %s", next.Leader, zktest.Name(l))
			}
			time.Sleep(10 * time.Second)
			c.Heal()
			time.Sleep(10 * time.Second)
			if now := other.RoleInfo(); now != next {
				t.Errorf("%+v led, and now %+v; want no change", next, now)
			}
			must(t, rig.Session(t, ctx, other).Delete(ctx, "/written", zk.AnyVersion))
		}
	})
}

// Leadership goes to a voter once it has caught up. Until then writes continue,
// and a transfer to another voter, or to any, succeeds (P20).
func TestTransferWaitsForALaggard(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(100*time.Microsecond, 100*time.Microsecond)
		l := rig.Leader(t, ctx, c)
		laggard, other := (l+1)%3, (l+2)%3
		s := rig.Session(t, ctx, c.Member(other))
		must(t, c.Crash(laggard))
		for range 300 {
			_, err := s.Create(ctx, "/x-", make([]byte, 10000), zk.Sequential)
			must(t, err)
		}
		must(t, c.Member(l).Compact(ctx))
		c.SlowDisk(laggard, time.Second)
		must(t, c.Restart(ctx, laggard))

		writing, stop := context.WithCancel(ctx)
		var longest time.Duration
		wrote := make(chan struct{})
		go func() {
			defer close(wrote)
			for last := time.Now(); ; last = time.Now() {
				if _, err := s.Set(writing, "/x-0000000000", nil, zk.AnyVersion); err != nil {
					return
				}
				longest = max(longest, time.Since(last))
				time.Sleep(10 * time.Millisecond)
			}
		}()
		for _, from := range []int{l, other} {
			short, cancel := context.WithTimeout(ctx, 5*time.Second)
			err := c.Member(from).TransferLeadership(short, zktest.Name(laggard))
			cancel()
			if !errors.Is(err, zk.ErrUnavailable) || !strings.Contains(err.Error(), "has not caught up") {
				t.Errorf("to hand over to a member that receives a snapshot: %v, want ErrUnavailable with %q", err, "has not caught up")
			}
		}
		waits := make(chan error, 1)
		go func() { waits <- c.Member(other).TransferLeadership(ctx, zktest.Name(laggard)) }()
		time.Sleep(time.Second)
		must(t, c.Member(l).TransferLeadership(ctx, ""))
		if now := rig.Leader(t, ctx, c); now != other {
			t.Errorf("%d leads, want %d", now, other)
		}
		c.SlowDisk(laggard, 0)
		must(t, <-waits)
		if now := rig.Leader(t, ctx, c); now != laggard {
			t.Errorf("%d leads, want %d", now, laggard)
		}
		stop()
		<-wrote
		if longest > 200*time.Millisecond {
			t.Errorf("a write took %v, want at most 200ms", longest)
		}
	})
}

// A leader that stops hands over even while a member is being added.
func TestLeaderHandsOverDuringAMembershipChange(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, time.Millisecond)
		l := rig.Leader(t, ctx, c)
		silent := c.Network().Host("silent")
		defer silent.Close()
		added := make(chan error, 1)
		go func() { added <- c.Member((l+1)%3).AddMember(ctx, zk.Peer{ID: "x", Addr: "silent"}) }()
		time.Sleep(100 * time.Millisecond)
		must(t, c.Member(l).Shutdown(ctx))
		stopped := time.Now()
		rig.Eventually(t, "another one leads", func() bool {
			return c.Member((l+1)%3).Role() == zk.RoleLeader || c.Member((l+2)%3).Role() == zk.RoleLeader
		})
		if took := time.Since(stopped); took > 100*time.Millisecond { // an election takes longer
			t.Errorf("nobody led for %v when it had stopped, want at most 100ms", took)
		}
		rig.Wants(t, <-added, zk.ErrNoQuorumForConfig)
	})
}

// Concurrent transfers to any voter all succeed. Those to specific voters
// succeed one after the other.
func TestConcurrentTransfersSucceed(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, time.Millisecond)
		atOnce := func(to ...string) uint64 {
			l := rig.Leader(t, ctx, c)
			before := c.Member(l).RoleInfo().Term
			var all sync.WaitGroup
			for _, id := range to {
				all.Go(func() {
					if err := c.Member(l).TransferLeadership(ctx, id); err != nil {
						t.Errorf("to %q: %v", id, err)
					}
				})
			}
			all.Wait()
			now := c.Member(rig.Settled(t, ctx, c)).RoleInfo()
			if now.Leader == zktest.Name(l) {
				t.Errorf("to %q: it leads still", to)
			}
			return now.Term - before
		}
		if n := atOnce("", "", ""); n != 1 {
			t.Errorf("%d elections for one new leader, want 1", n)
		}
		l := rig.Leader(t, ctx, c)
		if n := atOnce(zktest.Name((l+1)%3), zktest.Name((l+2)%3)); n != 2 {
			t.Errorf("%d elections for two new leaders, want 2", n)
		}
	})
}

// The member that asked often hears of the new leader before the old one has
// answered. It must not ask the new one too.
func TestTransferMovesLeadershipOnceWhoeverAsks(t *testing.T) {
	rig.Bubble(t, 4, zktest.Config{NonVoters: 1}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, time.Millisecond)
		for i := range 3 * c.Len() {
			asker := c.Member(i % c.Len())
			before := c.Member(rig.Settled(t, ctx, c)).RoleInfo()
			brief, cancel := context.WithTimeout(ctx, 10*time.Second)
			must(t, asker.TransferLeadership(brief, ""))
			cancel()
			now := c.Member(rig.Settled(t, ctx, c)).RoleInfo()
			if now.Leader == before.Leader || now.Term != before.Term+1 {
				t.Errorf("asked of %s, it went from %+v to %+v; want another leader in the next term", asker.ID(), before, now)
			}
			time.Sleep(time.Second)
		}
	})
}

// Leadership leaves a slow disk by itself, and no session is lost. It does not
// keep moving if the disks are slow by turns, and it stays if all are slow
// (P20).
func TestSlowDiskDoesNotLead(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const slow = 100 * time.Millisecond
		l := rig.Leader(t, ctx, c)
		s := rig.Session(t, ctx, c.Member((l+1)%3))
		writes := func(d, pause time.Duration) (n int) {
			for began := time.Now(); time.Since(began) < d; n++ {
				_, err := s.Create(ctx, "/x-", nil, zk.Sequential)
				must(t, err)
				time.Sleep(pause)
			}
			return n
		}
		changes := func(during func()) int {
			before := c.Member(l).RoleInfo().Term
			during()
			return int(c.Member(l).RoleInfo().Term - before)
		}

		for i := range 3 {
			c.SlowDisk(i, slow)
		}
		if n := changes(func() { writes(20*time.Second, 10*time.Millisecond) }); n > 0 {
			t.Errorf("leadership moved %d times although all disks are slow, want 0", n)
		}
		c.SlowDisk((l+1)%3, 0)
		c.SlowDisk((l+2)%3, 0)
		if n := changes(func() { writes(10*time.Second, 10*time.Millisecond) }); n != 1 {
			t.Errorf("leadership moved %d times away from the slow disk, want 1", n)
		}
		if n := writes(time.Second, 10*time.Millisecond); n < 90 {
			t.Errorf("%d writes a second although no healthy member waits for the slow disk, want at least 90", n)
		}
		n := changes(func() {
			for range 20 { // wherever it goes the disk becomes slow
				c.SlowDisk(l, 0)
				l = rig.Leader(t, ctx, c)
				c.SlowDisk(l, slow)
				writes(15*time.Second, 50*time.Millisecond)
			}
		})
		if n < 2 || n > 3 {
			t.Errorf("leadership moved %d times in 5 minutes, want 2 or 3: to each voter once in a cooldown", n)
		}
		must(t, s.Err())
	})
}

// votersOf lists the voters that respond: "012".
func votersOf(t *testing.T, ctx context.Context, m *zk.Member) string {
	t.Helper()
	list, err := m.Members(ctx)
	must(t, err)
	var ids []string
	for _, i := range list {
		if i.Voter && i.Role != zk.RoleUnknown {
			ids = append(ids, strings.TrimPrefix(i.ID, "m"))
		}
	}
	slices.Sort(ids)
	return strings.Join(ids, "")
}

// A member whose disk is lost rejoins by itself under its id with an empty one,
// but not while the old one may soon be back. The old disk is refused if it
// turns up (D18).
func TestMemberRejoinsAfterLosingItsDisk(t *testing.T) {
	for name, x := range map[string]struct {
		voters int
		join   bool
	}{
		"Peers": {0, false}, "Peers and Voters": {3, false}, "Join": {0, true}, "Join and Voters": {3, true},
	} {
		t.Run(name, func(t *testing.T) {
			testsize.LongUnless(t, name == "Peers")
			var lost atomic.Bool
			cfg := zktest.Config{Base: zk.Config{Voters: x.voters}, Configure: func(i int, cfg *zk.Config) {
				if i == 2 && lost.Load() {
					cfg.Storage = zk.Storage{}
					if x.join {
						cfg.Peers, cfg.Join = nil, []string{"m0", "m1"}
					}
				}
			}}
			rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s := rig.Session(t, ctx, c.Member(0))
				for i := range 200 {
					rig.Create(t, ctx, s, fmt.Sprint("/", i), zk.Persistent)
				}
				must(t, c.Crash(2))
				lost.Store(true)
				began := time.Now()
				must(t, c.Restart(ctx, 2))
				must(t, c.Member(2).Ready(ctx))
				if took := time.Since(began); took < 5*time.Second || took > 20*time.Second {
					t.Errorf("it has its place after %v, want 5s to 20s", took)
				}
				rig.Eventually(t, "it has no vote", func() bool { return votersOf(t, ctx, c.Member(2)) == "012" })
				must(t, c.Crash((rig.Leader(t, ctx, c)+1)%2)) // whatever that is: two are left
				own := rig.Session(t, ctx, c.Member(2))
				rig.Create(t, ctx, own, "/own", zk.Persistent)
				if _, ok, err := own.Exists(ctx, "/199"); !ok || err != nil {
					t.Errorf("it does not have what was there: %v", err)
				}
				for i := range 2 {
					must(t, c.Restart(ctx, i))
				}
				must(t, c.Quiesce(ctx))

				must(t, c.Crash(2))
				lost.Store(false)
				must(t, c.Restart(ctx, 2))
				<-c.Member(2).Done()
				rig.Wants(t, c.Member(2).Err(), zk.ErrWiped)
				if text := c.Member(2).Err().Error(); !strings.Contains(text, "empty this one's directory") {
					t.Errorf("got %v, want the advice to empty the directory", text)
				}
				must(t, c.Crash(2))
				lost.Store(true)
				must(t, c.Restart(ctx, 2))
				must(t, c.Member(2).Ready(ctx))
				must(t, c.Quiesce(ctx))
			})
		})
	}
}

// Three instances without disks are replaced one after the other under their
// names, as a StatefulSet does it.
func TestStatefulSetWithoutDisksRolls(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	diskless := func(_ int, cfg *zk.Config) { cfg.Storage = zk.Storage{} }
	rig.Bubble(t, 3, zktest.Config{Configure: diskless, Base: zk.Config{Voters: 3}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(100*time.Microsecond, time.Millisecond)
		written := 0
		// write has a session of one member write while fn runs, and returns
		// the duration of the longest write.
		write := func(i int, fn func()) (longest time.Duration) {
			s := rig.Session(t, ctx, c.Member(i))
			held := rig.Create(t, ctx, s, "/held-", zk.Ephemeral|zk.Sequential)
			writing, stop := context.WithCancel(ctx)
			var writer sync.WaitGroup
			writer.Go(func() {
				for writing.Err() == nil {
					began := time.Now()
					if _, err := s.Create(ctx, fmt.Sprint("/all/", written), nil, zk.Parents); err != nil {
						t.Error(err)
						return
					}
					written++
					longest = max(longest, time.Since(began))
					time.Sleep(time.Millisecond)
				}
			})
			fn()
			stop()
			writer.Wait()
			if _, ok, err := s.Exists(ctx, held.Path); !ok || err != nil {
				t.Errorf("what the session on m%d held is gone: %v", i, err)
			}
			return longest
		}
		planned := write(0, func() {
			must(t, c.Member(rig.Leader(t, ctx, c)).TransferLeadership(ctx, ""))
			time.Sleep(time.Second)
		})
		for _, i := range []int{2, 1, 0} {
			rolling := write((i+1)%3, func() {
				brief, cancel := context.WithTimeout(ctx, 10*time.Second)
				defer cancel()
				must(t, c.Member(i).Shutdown(brief))
				must(t, c.Crash(i))
				must(t, c.Restart(ctx, i))
				must(t, c.Member(i).Ready(ctx))
				time.Sleep(time.Second)
			})
			if rolling > 2*planned {
				t.Errorf("a write took %v while m%d was replaced, and %v when leadership was handed over; want at most %v", rolling, i, planned, 2*planned)
			}
		}
		rig.Eventually(t, "not all have a vote", func() bool { return votersOf(t, ctx, c.Member(0)) == "012" })
		names, _, err := rig.Session(t, ctx, c.Member(0)).Children(ctx, "/all")
		must(t, err)
		if len(names) != written {
			t.Errorf("%d of %d znodes are left", len(names), written)
		}
	})
}

// An observer that stays away is forgotten after an hour, and is a member again
// when it comes back with its disk.
func TestForgottenObserverRejoins(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	rig.Bubble(t, 2, zktest.Config{NonVoters: 1, Base: zk.Config{Voters: 1}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Hour)
		defer cancel()
		count := func() int {
			list, err := c.Member(0).Members(ctx)
			must(t, err)
			return len(list)
		}
		must(t, c.Crash(1))
		time.Sleep(59 * time.Minute)
		if n := count(); n != 2 {
			t.Errorf("%d members after 59 minutes, want 2", n)
		}
		time.Sleep(2 * time.Minute)
		if n := count(); n != 1 {
			t.Errorf("%d members after more than an hour, want 1", n)
		}
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/new", zk.Persistent)
		must(t, c.Restart(ctx, 1))
		must(t, c.Member(1).Ready(ctx))
		if _, ok, err := rig.Session(t, ctx, c.Member(1)).Exists(ctx, "/new"); !ok || err != nil || count() != 2 {
			t.Errorf("%d members, and the one that is back lacks what is new: %v", count(), err)
		}
	})
}

// A member reports its role from the moment it is open. An observer never says
// follower, and a voter that has no configuration yet never says observer.
func TestRoleIsCorrectFromTheStart(t *testing.T) {
	for name, c := range map[string]struct {
		voter bool
		role  zk.Role
	}{"voter": {true, zk.RoleFollower}, "observer": {false, zk.RoleNonVoter}} {
		t.Run(name+", after the others", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				network := memnet.New(1)
				peers := []zk.Peer{{ID: "a", Addr: "a", Voter: true}, {ID: "b", Addr: "b", Voter: true}, {ID: "c", Addr: "c", Voter: c.voter}}
				var mu sync.Mutex
				var told []zk.Role
				for _, p := range peers {
					cfg := zk.Config{ID: p.ID, Peers: peers, Transport: network.Host(p.ID)}
					if p.ID == "c" {
						cfg.Hooks.RoleChanged = func(info zk.RoleInfo) {
							mu.Lock()
							defer mu.Unlock()
							told = append(told, info.Role)
						}
					}
					m, err := zk.Open(ctx, cfg)
					must(t, err)
					defer m.Close()
					if p.ID == "c" && m.Role() != c.role {
						t.Errorf("it begins as %v, want %v", m.Role(), c.role)
					}
					if p.ID != "a" {
						must(t, m.Ready(ctx))
					}
					if p.ID == "c" && m.Role() != c.role {
						t.Errorf("it is %v, want %v", m.Role(), c.role)
					}
				}
				mu.Lock()
				defer mu.Unlock()
				if slices.ContainsFunc(told, func(r zk.Role) bool { return r != c.role }) {
					t.Errorf("it was %v, want only %v", told, c.role)
				}
			})
		})
	}
	rig.Bubble(t, 4, zktest.Config{NonVoters: 1}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		for range 3 {
			must(t, c.Crash(3))
			must(t, c.Restart(ctx, 3))
			if r := c.Member(3).Role(); r != zk.RoleNonVoter {
				t.Errorf("an observer begins again as %v, want %v", r, zk.RoleNonVoter)
			}
		}
		c.Isolate(c.Len()) // so that the next member cannot join yet
		i, err := c.Add(ctx, true)
		must(t, err)
		if r := c.Member(i).Role(); r != zk.RoleNonVoter { // it has no vote before it has joined
			t.Errorf("a joining member begins as %v, want %v", r, zk.RoleNonVoter)
		}
		c.Heal()
		must(t, c.Member(i).Ready(ctx))
		for info, err := range c.Member(i).Roles(ctx) {
			must(t, err)
			if info.Role == zk.RoleFollower {
				break
			}
		}
	})
}
