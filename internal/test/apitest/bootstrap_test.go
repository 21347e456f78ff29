// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

// logBuffer collects what members log.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *logBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *logBuffer) has(text string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Contains(s.text.String(), text)
}

func (s *logBuffer) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(s, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

// voters are members with these names, at addresses of the same name.
func voters(names ...string) (peers []zk.Peer) {
	for _, name := range names {
		peers = append(peers, zk.Peer{ID: name, Addr: name, Voter: true})
	}
	return peers
}

// A member that first starts while the others are unreachable never bootstraps.
// It joins when they are back, and gets their data (D26).
func TestNewMemberDoesNotBootstrapAlone(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	for name, away := range map[string]func(c *zktest.Cluster, i int){
		"down":   func(c *zktest.Cluster, i int) { c.Crash(i) },
		"silent": func(c *zktest.Cluster, i int) { c.Network().Isolate(zktest.Name(i)) },
	} {
		t.Run(name, func(t *testing.T) {
			var log logBuffer
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/there", zk.Persistent)
				for i := range 3 {
					away(c, i)
				}
				i, err := c.Start(ctx, func(cfg *zk.Config) {
					cfg.Join, cfg.Peers, cfg.Logger = nil, voters("m0", "m1", "m2", "m3"), log.logger()
				})
				must(t, err)
				time.Sleep(time.Minute)
				if !log.has("some of the initial voters are unreachable") || !log.has("m0 m1 m2") || !log.has("Addr:m0") {
					t.Error("it does not say for whom it waits")
				}
				c.Heal()
				for i := range 3 {
					must(t, c.Restart(ctx, i))
				}
				time.Sleep(time.Minute)
				if !log.has("an ensemble already exists; add this member to it") {
					t.Error("it does not say what is to be done")
				}
				must(t, c.Member(rig.Leader(t, ctx, c)).AddMember(ctx, zk.Peer{ID: "m3", Addr: "m3", Voter: true}))
				must(t, c.Member(i).Ready(ctx))
				if _, ok, err := rig.Session(t, ctx, c.Member(i)).Exists(ctx, "/there"); !ok || err != nil {
					t.Errorf("it does not have what the others have: %v", err)
				}
			})
		})
	}
}

// Members whose Peers differ do not bootstrap, and name the one that differs.
// They bootstrap as soon as it starts with the correct list.
func TestDifferentPeersPreventBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		network := memnet.New(1)
		var log logBuffer
		open := func(id string, peers []zk.Peer) *zk.Member {
			m, err := zk.Open(ctx, zk.Config{ID: id, Peers: peers, Transport: network.Host(id), Logger: log.logger()})
			must(t, err)
			return m
		}
		a, b := open("a", voters("a", "b", "c")), open("b", voters("a", "b", "c"))
		c := open("c", voters("a", "c"))
		defer a.Close()
		defer b.Close()
		short, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		rig.Wants(t, a.Ready(short), zk.ErrUnavailable)
		if a.ClusterID() != "" || b.ClusterID() != "" || c.ClusterID() != "" {
			t.Error("an ensemble was bootstrapped")
		}
		if !log.has("members have different Peers") || !log.has(`differ="[c: a, c]"`) {
			t.Error("no member names the one that differs")
		}
		must(t, c.Close())
		c = open("c", voters("a", "b", "c"))
		defer c.Close()
		for _, m := range []*zk.Member{a, b, c} {
			must(t, m.Ready(ctx))
		}
		if a.ClusterID() != b.ClusterID() || a.ClusterID() != c.ClusterID() {
			t.Error("there are several ensembles")
		}
	})
}

// A majority of the first voters bootstraps without the last one. It waits
// first, because that one may have a log.
func TestMajorityBootstrapsAfterWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		network := memnet.New(1)
		began := time.Now()
		for _, id := range []string{"a", "b"} {
			m, err := zk.Open(ctx, zk.Config{ID: id, Peers: voters("a", "b", "c"), Transport: network.Host(id)})
			must(t, err)
			defer m.Close()
			if id == "b" {
				must(t, m.Ready(ctx))
			}
		}
		if took := time.Since(began); took < 10*time.Second || took > 15*time.Second {
			t.Errorf("they waited for %v, want 10s to 15s", took)
		}
	})
}

// A member that has bootstrapped its own ensemble is not added to another one,
// and neither is harmed (D18).
func TestMemberOfAnotherEnsembleIsNotAdded(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		alone, err := zk.Open(ctx, zk.Config{ID: "x", Transport: c.Network().Host("x"), Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		defer alone.Close()
		must(t, alone.Ready(ctx))
		short, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		err = c.Member(0).AddMember(short, zk.Peer{ID: "x", Addr: "x", Voter: true})
		if !errors.Is(err, zk.ErrClusterMismatch) || !strings.Contains(err.Error(), "an empty directory") {
			t.Errorf("to add it: %v, want ErrClusterMismatch with %q", err, "an empty directory")
		}
		rig.Create(t, ctx, rig.Session(t, ctx, alone), "/apart", zk.Persistent)
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/together", zk.Persistent)
		must(t, c.Quiesce(ctx))
	})
}

// A member that runs on an older copy of its directory has forgotten what it
// acknowledged since. The others notice that from its count of starts or from
// its log. It stops instead of voting (D18).
func TestMemberOnAnOlderCopyStops(t *testing.T) {
	for name, c := range map[string]struct{ restarted, everybody bool }{
		"of a former run":                      {true, false},
		"of the same run":                      {false, false},
		"of a former run, the others new, too": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}, func(t *testing.T, ctx context.Context, e *zktest.Cluster) {
				l := rig.Leader(t, ctx, e)
				i := (l + 1) % 3
				restore, err := e.CopyDisk(i)
				must(t, err)
				if c.restarted {
					must(t, e.Crash(i))
					must(t, e.Restart(ctx, i))
					must(t, e.Member(i).Ready(ctx))
				}
				s := rig.Session(t, ctx, e.Member(i))
				for range 10 {
					_, err := s.Create(ctx, "/n-", nil, zk.Sequential)
					must(t, err)
				}
				must(t, e.Quiesce(ctx))
				must(t, e.Crash(i))
				if c.everybody {
					for j := range 3 {
						must(t, e.Crash(j))
					}
				}
				must(t, restore())
				for j := range 3 {
					must(t, e.Restart(ctx, j))
				}
				m := e.Member(i)
				select {
				case <-m.Done():
				case <-ctx.Done():
					t.Fatal("it continues, want it to end")
				}
				rig.Wants(t, m.Err(), zk.ErrWiped)
				if !strings.Contains(m.Err().Error(), "empty the directory and restart it") {
					t.Errorf("it does not say what to do: %v, want \"empty the directory and restart it\" in it", m.Err())
				}
				rig.Create(t, ctx, rig.Session(t, ctx, e.Member((i+1)%3)), "/after", zk.Persistent)
			})
		})
	}
}

// All members come back on new addresses. Peers has the new ones, and a
// snapshot has the old ones. Neither the state nor Peers always wins: one
// member was given the old list (D18).
func TestMembersFindEachOtherAfterAllMove(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		network := memnet.New(1)
		at := func(place string) (peers []zk.Peer) {
			for _, p := range voters("a", "b", "c") {
				peers = append(peers, zk.Peer{ID: p.ID, Addr: p.ID + place, Voter: true})
			}
			return peers
		}
		for _, place := range []string{" here", " there"} {
			var members []*zk.Member
			for i, p := range at(place) {
				cfg := zk.Config{ID: p.ID, Dir: dir + "/" + p.ID, Peers: at(place), Transport: network.Host(p.Addr), Logger: slog.New(slog.DiscardHandler)}
				if i == 0 {
					cfg.Peers = at(" here")
				}
				m, err := zk.Open(ctx, cfg)
				must(t, err)
				members = append(members, m)
			}
			began := time.Now()
			for _, m := range members {
				must(t, m.Ready(ctx))
			}
			if took := time.Since(began); took > 10*time.Second {
				t.Errorf("%s it took them %v to come together, want at most 10s", place, took)
			}
			rig.Create(t, ctx, rig.Session(t, ctx, members[0]), "/"+strings.TrimSpace(place), zk.Persistent)
			time.Sleep(5 * time.Second) // by then the state has all addresses
			for _, m := range members {
				must(t, m.Compact(ctx))
				must(t, m.Close())
			}
		}
	})
}

// Two new members name a member of another ensemble, which is down, and
// bootstrap with it in their configuration. When it comes back it has not read
// its log yet, and must not accept theirs (D18).
func TestMemberRefusesTheLogOfAnotherEnsemble(t *testing.T) {
	var follows sync.Map
	hooks := zk.Hooks{RoleChanged: func(r zk.RoleInfo) { follows.Store(r.Leader, true) }}
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Hooks: hooks}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/together", zk.Persistent)
		must(t, c.Quiesce(ctx))
		for i := range 3 {
			must(t, c.Crash(i))
		}
		var apart []*zk.Member
		for _, id := range []string{"x", "y"} {
			m, err := zk.Open(ctx, zk.Config{ID: id, Peers: voters("m0", "x", "y"), Transport: c.Network().Host(id), Logger: slog.New(slog.DiscardHandler)})
			must(t, err)
			defer m.Close()
			apart = append(apart, m)
		}
		must(t, apart[0].Ready(ctx))
		must(t, c.Restart(ctx, 0))
		time.Sleep(10 * time.Second) // they are the only ones that it hears
		for _, m := range apart {
			if _, ok := follows.Load(m.ID()); ok {
				t.Errorf("it has followed %s", m.ID())
			}
		}
		must(t, c.Restart(ctx, 1))
		must(t, c.Restart(ctx, 2))
		for i := range 3 {
			s := rig.Session(t, ctx, c.Member(i))
			if _, there, err := s.Exists(ctx, "/together"); err != nil || !there {
				t.Errorf("m%d has what was written: %v, %v; want true", i, there, err)
			}
		}
	})
}

// The member that is asked to add a new one may be partitioned before it
// replies. The new member then asks others. So does a member that forwarded a
// change to a deposed leader.
func TestJoinAsksOthersWhenAMemberIsPartitioned(t *testing.T) {
	for name, ask := range map[string]func(t *testing.T, ctx context.Context, c *zktest.Cluster, l int) error{
		"a new member": func(t *testing.T, ctx context.Context, c *zktest.Cluster, l int) error {
			i, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Join = []string{zktest.Name(l), zktest.Name((l + 1) % 3)} })
			must(t, err)
			return c.Member(i).Ready(ctx)
		},
		"a member that forwards": func(t *testing.T, ctx context.Context, c *zktest.Cluster, l int) error {
			return c.Member((l+1)%3).RemoveMember(ctx, zktest.Name(l))
		},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l := rig.Leader(t, ctx, c)
				c.SlowDisk(l, time.Second) // it has received the request, and works on it
				time.AfterFunc(500*time.Millisecond, func() { c.Isolate(l) })
				began := time.Now()
				must(t, ask(t, ctx, c, l))
				if took := time.Since(began); took > 15*time.Second {
					t.Errorf("it waited for %v, want at most 15s", took)
				}
			})
		})
	}
}

// All members that bootstrapped the ensemble have left. The first configuration
// has only their addresses. The current members find each other through their
// logs after all have been down.
func TestEnsembleRestartsAfterItsBootstrappersLeft(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/kept", zk.Persistent)
		for range 3 {
			_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Join = []string{"m0"} })
			must(t, err)
		}
		for i := 1; i < 4; i++ {
			must(t, c.Member(i).Ready(ctx))
			rig.Eventually(t, "it is a voter", func() bool { return c.Member(i).RoleInfo().Role != zk.RoleNonVoter })
		}
		must(t, c.Remove(ctx, 0))
		for i := 1; i < 4; i++ {
			must(t, c.Crash(i))
		}
		for i := 1; i < 4; i++ {
			must(t, c.Restart(ctx, i))
		}
		for i := 1; i < 4; i++ {
			_, there, err := rig.Session(t, ctx, c.Member(i)).Exists(ctx, "/kept")
			if err != nil || !there {
				t.Errorf("m%d has what was written: %v, %v; want true", i, there, err)
			}
		}
	})
}

// Members that have each run alone, and then get the same Peers, have an
// ensemble each. They log that, and the remedy, which makes them one.
func TestMembersThatRanAloneReportSeparateEnsembles(t *testing.T) {
	var log logBuffer
	var emptied atomic.Bool
	cfg := zktest.Config{Base: zk.Config{Logger: log.logger()}, Configure: func(i int, cfg *zk.Config) {
		if i > 0 && emptied.Load() {
			cfg.Storage = zk.Storage{}
		}
	}}
	rig.Bubble(t, 0, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var peers []zk.Peer
		for i := range 3 {
			_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Peers = peers })
			must(t, err)
			rig.Create(t, ctx, rig.Session(t, ctx, c.Member(i)), "/of-"+zktest.Name(i), zk.Persistent)
			must(t, c.Crash(i))
		}
		peers = voters("m0", "m1", "m2")
		for i := range 3 {
			must(t, c.Restart(ctx, i))
		}
		time.Sleep(2 * time.Minute)
		for i := range 3 {
			if !log.has(`there are two ensembles: stop the members of the one to discard, empty their directories, and start them again" zk=` + zktest.Name(i)) {
				t.Errorf("m%d does not say it", i)
			}
		}
		must(t, c.Crash(1))
		must(t, c.Crash(2))
		emptied.Store(true)
		must(t, c.Restart(ctx, 1))
		must(t, c.Restart(ctx, 2))
		for i := range 3 {
			must(t, c.Member(i).Ready(ctx))
			if _, ok, err := rig.Session(t, ctx, c.Member(i)).Exists(ctx, "/of-m0"); !ok || err != nil {
				t.Errorf("m%d does not have what m0 had: %v", i, err)
			}
		}
	})
}

// A member that has run alone starts after the rest of its Peers have
// bootstrapped without it. It does not become ready, and says what to do.
func TestMemberThatRanAloneIsNotReadyBesideItsPeers(t *testing.T) {
	var emptied atomic.Bool
	cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) {
		if i == 0 && emptied.Load() {
			cfg.Storage = zk.Storage{}
		}
	}}
	rig.Bubble(t, 0, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var peers []zk.Peer
		start := func() {
			t.Helper()
			_, err := c.Start(ctx, func(cfg *zk.Config) { cfg.Peers = peers })
			must(t, err)
		}
		start()
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/old", zk.Persistent)
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0)) // while it is alone, it is ready
		must(t, c.Member(0).Ready(ctx))
		must(t, c.Crash(0))
		peers = voters("m0", "m1", "m2")
		start()
		start()
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(1)), "/new", zk.Persistent)
		must(t, c.Member(2).Ready(ctx)) // both know their ensemble's id
		err := c.Restart(ctx, 0)
		if !errors.Is(err, zk.ErrClusterMismatch) || !strings.Contains(err.Error(), "decide which to keep") {
			t.Fatalf("it opens: %v, want ErrClusterMismatch with %q", err, "decide which to keep")
		}
		emptied.Store(true)
		must(t, c.Restart(ctx, 0))
		must(t, c.Member(0).Ready(ctx))
		if _, ok, err := rig.Session(t, ctx, c.Member(0)).Exists(ctx, "/new"); !ok || err != nil {
			t.Errorf("with an empty directory it does not have what the others have: %v", err)
		}
	})
}

// An ensemble of one grows to the Peers that its member and new ones are given,
// in whatever order they start (D26).
func TestEnsembleOfOneGrowsToItsPeers(t *testing.T) {
	for name, order := range map[string][]string{"the old one first": {"a", "b", "c"}, "between": {"b", "a", "c"}, "last": {"c", "b", "a"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, network := t.TempDir(), memnet.New(1)
			open := func(id string, peers []zk.Peer) *zk.Member {
				m, err := zk.Open(t.Context(), zk.Config{ID: id, Dir: filepath.Join(dir, id), Peers: peers, Transport: network.Host(id), Logger: slog.New(slog.DiscardHandler)})
				must(t, err)
				return m
			}
			alone := open("a", nil)
			s, err := alone.Session(t.Context())
			must(t, err)
			rig.Create(t, t.Context(), s, "/there", zk.Persistent)
			ensemble := alone.ClusterID()
			must(t, alone.Close())
			var members []*zk.Member
			for _, id := range order {
				m := open(id, voters("a", "b", "c"))
				defer m.Close()
				members = append(members, m)
			}
			ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
			defer cancel()
			for _, m := range members {
				must(t, m.Ready(ctx))
				for have := []zk.MemberInfo(nil); len(have) != 3 || !have[0].Voter || !have[1].Voter || !have[2].Voter; {
					have, err = m.Members(ctx)
					must(t, err)
				}
				s, err := m.Session(ctx)
				must(t, err)
				if _, ok, err := s.Exists(ctx, "/there"); !ok || err != nil || m.ClusterID() != ensemble {
					t.Errorf("%s is of ensemble %s, and not of %s: %v", m.ID(), m.ClusterID(), ensemble, err)
				}
			}
		})
	}
}

// service has instances that come and go, and lets them discover each other.
type service struct {
	t       *testing.T
	network *memnet.Network
	mu      sync.Mutex
	at      map[string]bool
}

func (s *service) addrs(context.Context) ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.at)), nil
}

// start runs an instance at an address. All have the same configuration except
// for their directories, if they have any.
func (s *service) start(addr, dir string) *zk.Member {
	s.t.Helper()
	m, err := zk.Open(s.t.Context(), zk.Config{Dir: dir, Discover: discover.Func(s.addrs), Transport: s.network.Host(addr), Logger: slog.New(slog.DiscardHandler)})
	must(s.t, err)
	s.t.Cleanup(func() { m.Close() })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at[addr] = true
	return m
}

func (s *service) gone(addr string) {
	s.network.Crash(addr)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.at, addr)
}

// Instances share one configuration, without ids, lists or disks. They
// bootstrap an ensemble, later ones join it, and all are replaced one after the
// other. One that crashes is replaced as a voter.
func TestDiscoverBootstrapsJoinsAndReplaces(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	synctest.Test(t, func(t *testing.T) {
		s := &service{t: t, network: memnet.New(1), at: map[string]bool{}}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Hour)
		defer cancel()
		members := map[string]*zk.Member{}
		for _, addr := range []string{"1", "2", "3", "4"} {
			members[addr] = s.start(addr, "")
		}
		began := time.Now()
		for _, m := range members {
			must(t, m.Ready(ctx))
		}
		if took := time.Since(began); took > 7*time.Second { // without disks they wait 5 s
			t.Errorf("it took them %v, want at most 7s", took)
		}
		rig.Create(t, ctx, rig.Session(t, ctx, members["1"]), "/kept", zk.Persistent)
		for i, old := range []string{"1", "2", "3", "4"} {
			next := []string{"5", "6", "7", "8"}[i]
			members[next] = s.start(next, "")
			must(t, members[next].Ready(ctx))
			must(t, members[old].Shutdown(ctx))
			s.gone(old)
		}
		count := func() (all, votes int) {
			list, err := members["8"].Members(ctx)
			must(t, err)
			for _, m := range list {
				if m.Voter && m.Role != zk.RoleUnknown {
					votes++
				}
			}
			return len(list), votes
		}
		rig.Eventually(t, "not three of four have a vote after all were replaced", func() bool { all, votes := count(); return all == 4 && votes == 3 })
		s.gone("5")
		must(t, members["5"].Close())
		members["9"] = s.start("9", "")
		must(t, members["9"].Ready(ctx))
		time.Sleep(2 * time.Minute)
		if all, votes := count(); all != 5 || votes != 3 {
			t.Errorf("%d of %d members have a vote after one was lost, want 3 of 5", votes, all)
		}
		if _, ok, err := rig.Session(t, ctx, members["9"]).Exists(ctx, "/kept"); !ok || err != nil {
			t.Errorf("what was written is gone: %v", err)
		}
	})
}

// All instances come back with their disks, each on a new address.
func TestDiscoverFindsMembersThatMoved(t *testing.T) {
	dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		s := &service{t: t, network: memnet.New(1), at: map[string]bool{}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var names []string
		for round, at := range [][]string{{"1", "2", "3"}, {"4", "5", "6"}, {"3", "1", "2"}} {
			var members []*zk.Member
			for i, addr := range at {
				members = append(members, s.start(addr, dirs[i]))
			}
			began := time.Now()
			for i, m := range members {
				must(t, m.Ready(ctx))
				names = append(names, m.ID())
				if m.ID() != names[i] {
					t.Errorf("%s calls itself %s now, want no change", names[i], m.ID())
				}
			}
			if took := time.Since(began); took > 10*time.Second {
				t.Errorf("it took them %v, want at most 10s", took)
			}
			own := rig.Session(t, ctx, members[round])
			rig.Create(t, ctx, own, "/n-", zk.Sequential)
			if list, _, err := own.Children(ctx, "/"); len(list) != round+2 || err != nil { // and /zookeeper
				t.Errorf("they have %q: %v, want %d names", list, err, round+2)
			}
			time.Sleep(5 * time.Second)
			for i, m := range members {
				must(t, m.Close())
				s.gone(at[i])
			}
		}
	})
}

// An ensemble of one grows to three, whoever starts first, and keeps what it
// has.
func TestDiscoverGrowsAnEnsembleOfOne(t *testing.T) {
	for _, order := range []string{"abc", "bac", "bca"} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			s := &service{t: t, network: memnet.New(1), at: map[string]bool{}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			alone, err := zk.Open(ctx, zk.Config{Dir: dir})
			must(t, err)
			rig.Create(t, ctx, rig.Session(t, ctx, alone), "/there", zk.Persistent)
			must(t, alone.Close())
			var members []*zk.Member
			for _, addr := range strings.Split(order, "") {
				if addr == "a" {
					members = append(members, s.start(addr, dir))
				} else {
					members = append(members, s.start(addr, ""))
				}
				time.Sleep(15 * time.Second)
			}
			for _, m := range members {
				must(t, m.Ready(ctx))
				if _, ok, err := rig.Session(t, ctx, m).Exists(ctx, "/there"); !ok || err != nil {
					t.Errorf("%s: one of them has lost what was there: %v", order, err)
				}
			}
			rig.Eventually(t, order+": not all have a vote", func() bool {
				list, err := members[0].Members(ctx)
				return err == nil && len(list) == 3 && list[0].Voter && list[1].Voter && list[2].Voter
			})
		})
	}
}

// An invalid Discover is refused at once.
func TestInvalidDiscoverIsRefused(t *testing.T) {
	for _, x := range []struct {
		says string
		cfg  zk.Config
	}{
		{"Discover: nil function", zk.Config{Addr: "127.0.0.1:0", Discover: discover.Func(nil)}},
		{"Discover: no name to look up", zk.Config{Addr: "127.0.0.1:0", Discover: discover.Names(" ")}},
		{`Discover: "app" is neither host:port nor`, zk.Config{Addr: "127.0.0.1:0", Discover: discover.Names("app")}},
		{`Discover: "app:0" is neither host:port nor`, zk.Config{Addr: "127.0.0.1:0", Discover: discover.Names("a:1 app:0")}},
		{"an ensemble of several members needs an Addr", zk.Config{Discover: discover.Names("a:1")}},
		{"only one of Peers, Join and Discover can be set", zk.Config{Addr: "127.0.0.1:0", Discover: discover.Names("a:1"), Join: []string{"b:1"}}},
		{"only one of Peers, Join and Discover can be set", zk.Config{Addr: "127.0.0.1:0", Discover: discover.Names("a:1"), ID: "a", Peers: voters("a")}},
	} {
		m, err := zk.Open(t.Context(), x.cfg)
		if err == nil {
			m.Close()
		}
		rig.Wants(t, err, zk.ErrBadArguments)
		if err != nil && !strings.Contains(err.Error(), x.says) {
			t.Errorf("%v, without %q", err, x.says)
		}
	}
}

// Of two ensembles that meet, the smaller one is not ready until the other is
// gone.
func TestSmallerOfTwoEnsemblesIsNotReady(t *testing.T) {
	rig.Bubble(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var met atomic.Bool
		for _, group := range [][]string{{"m0", "m1", "m2"}, {"m3"}} {
			for range group {
				_, err := c.Start(ctx, func(cfg *zk.Config) {
					cfg.Voters = len(group)
					cfg.Discover = discover.Func(func(context.Context) ([]string, error) {
						if met.Load() {
							return []string{"m0", "m1", "m2", "m3"}, nil
						}
						return group, nil
					})
				})
				must(t, err)
			}
		}
		ready := func() string {
			time.Sleep(15 * time.Second)
			var codes []zk.Code
			for i := range 4 {
				codes = append(codes, zk.CodeOf(c.Member(i).Health(ctx).Ready))
			}
			return fmt.Sprintf("%d", codes)
		}
		for _, meet := range []bool{false, true, false} {
			met.Store(meet)
			want := []zk.Code{0, 0, 0, 0}
			if meet {
				want[3] = zk.ErrClusterMismatch
			}
			if got := ready(); got != fmt.Sprintf("%d", want) {
				t.Errorf("they meet: %t: %s, want %d", meet, got, want)
			}
		}
	})
}
