// SPDX-License-Identifier: Apache-2.0

package zktest_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The simulated network is never exposed, whatever its addresses look like.
func TestClusterNeedsNoSettingsForRealAddresses(t *testing.T) {
	for name, cfg := range map[string]zktest.Config{
		"no disk": {Configure: func(_ int, cfg *zk.Config) {
			cfg.Storage, cfg.Peers, cfg.Advertise = zk.Storage{}, nil, "10.0.0.1:7000"
		}},
		"InMemory on a disk": {Base: zk.Config{InMemory: true}, OnDisk: t.TempDir()},
	} {
		synctest.Test(t, func(t *testing.T) { // a member without Peers waits before it serves
			c, err := zktest.Open(t.Context(), 1, cfg)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if err := c.Close(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

// Configure is called for each start of each member, after Base and the
// cluster's own settings have been applied.
func TestConfigureAppliesToEveryStart(t *testing.T) {
	var mu sync.Mutex
	seen := map[int]int{}
	cfg := zktest.Config{Base: zk.Config{SessionTimeout: 5 * time.Second}, Configure: func(i int, cfg *zk.Config) {
		mu.Lock()
		defer mu.Unlock()
		seen[i]++
		if cfg.ID != zktest.Name(i) || cfg.SessionTimeout != 5*time.Second || cfg.Transport == nil || cfg.Storage.Log == nil {
			t.Errorf("member %d is configured as %+v; want its name, a timeout of 5s, a transport and a log", i, cfg)
		}
		cfg.Now = func() time.Time { return time.Now().Add(time.Hour) }
	}}
	zktest.Run(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		if err := c.Crash(1); err != nil {
			t.Fatal(err)
		}
		if err := c.Restart(ctx, 1); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Add(ctx, true); err != nil {
			t.Fatal(err)
		}
		s, err := c.Member(0).Session(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if off := time.Until(s.Now()); off < 59*time.Minute || off > 61*time.Minute {
			t.Errorf("the clock that was configured is off by %v, want 59m to 61m", off)
		}
	})
	if len(seen) != 4 || seen[0] != 1 || seen[1] != 2 || seen[3] != 1 {
		t.Errorf("configured, by member: %v; want four members, 0 and 3 once, and 1 twice", seen)
	}
}

// A removed member is stopped, cannot restart, and is not waited for.
func TestRemovedMemberStaysDown(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		o, err := c.Add(ctx, false)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Member(o).Ready(ctx); err != nil {
			t.Fatal(err)
		}
		for _, i := range []int{o, 0} {
			if err := c.Remove(ctx, i); err != nil {
				t.Fatal(err)
			}
			if c.Up(i) || c.Restart(ctx, i) == nil {
				t.Errorf("member %d is back", i)
			}
		}
		list, err := c.Member(1).Members(ctx)
		if err != nil || len(list) != 2 {
			t.Errorf("members are %v %v, want 2", list, err)
		}
		s, err := c.Member(2).Session(ctx)
		if err == nil {
			_, err = s.Create(ctx, "/a", nil, zk.Persistent)
		}
		if err != nil {
			t.Error(err)
		}
		lone, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		l, err := c.Leader(ctx) // a surviving leader still leads for a moment, and may remove the other member
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Crash(l); err != nil {
			t.Fatal(err)
		}
		if err := c.Remove(lone, l); err == nil || errors.Is(err, zk.ErrBadArguments) { // there would be no quorum
			t.Errorf("removing one of two, the other being down: %v; want an error other than ErrBadArguments", err)
		}
	})
}

// Quiesce names the members that are down and why they stopped, unless they are
// not in the ensemble.
func TestQuiesceNamesMembersThatAreDown(t *testing.T) {
	zktest.Run(t, 5, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		wants := func(names ...string) error {
			t.Helper()
			err := c.Quiesce(ctx)
			if (err == nil) != (len(names) == 0) {
				t.Fatalf("%v are down: %v, want an error exactly if any are", names, err)
			}
			for _, name := range names {
				if !strings.Contains(err.Error(), name+" is down") {
					t.Errorf("%s is not named: %v", name, err)
				}
			}
			return err
		}
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		wants()
		must(c.Crash(3))
		if err := wants("m3"); strings.Contains(err.Error(), "m4") {
			t.Error(err)
		}
		must(c.Remove(ctx, 3))
		wants()
		must(c.Member(4).Leave(ctx)) // without the cluster's help
		<-c.Member(4).Done()
		wants()
		l, err := c.Leader(ctx)
		must(err)
		s, err := c.Member(l).Session(ctx)
		must(err)
		c.StallDisk(l, time.Hour)
		s.Create(ctx, "/a", nil, zk.Persistent) // the member abandons this call, and then its store
		<-c.Member(l).Done()
		other := (l + 1) % 3
		must(c.Crash(other))
		must(c.Restart(ctx, other)) // it lags, so Quiesce waits for it
		if err := wants(zktest.Name(l)); !errors.Is(err, zk.ErrSystem) {
			t.Errorf("it does not say why: %v, want ErrSystem", err)
		}
		c.StallDisk(l, 0)
		must(c.Crash(l))
		must(c.Restart(ctx, l))
		wants()
		for i := range 3 {
			must(c.Crash(i))
		}
		if err := c.Quiesce(ctx); err == nil || ctx.Err() != nil {
			t.Errorf("nobody runs: %v, want an error before the context ends", err)
		}
	})
}

// A member that is paused in the middle of a write runs again after Resume,
// however long that takes.
func TestPausedMemberResumes(t *testing.T) {
	for _, members := range []int{1, 3} {
		zktest.Run(t, members, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			i, err := c.Leader(ctx)
			must(err)
			write := func() error {
				s, err := c.Member(i).Session(ctx)
				if err == nil {
					_, err = s.Create(ctx, "/a-", nil, zk.Sequential)
				}
				return err
			}
			must(write())
			c.Pause(i)
			written := make(chan error, 1)
			go func() { written <- write() }()
			time.Sleep(30 * time.Second)
			c.Resume(i)
			<-written // its session may have expired
			time.Sleep(5 * time.Second)
			must(c.Quiesce(ctx))
			must(write())
		})
	}
}

// A paused member with a store call in flight can be crashed and restarted.
func TestPausedMemberCanCrashAndRestart(t *testing.T) {
	for range 4 { // the order in which Close finds things is random
		zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			i, err := c.Leader(ctx)
			if err != nil {
				t.Fatal(err)
			}
			s, err := c.Member(i).Session(ctx)
			if err != nil {
				t.Fatal(err)
			}
			c.Isolate((i + 1) % 3)
			for range 300 {
				if _, err := s.Create(ctx, "/a-", nil, zk.Sequential); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Member(i).Compact(ctx); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // the leader tries to send the snapshot by now
			c.Pause(i)
			work, cancel := context.WithCancel(ctx)
			defer cancel()
			go s.Create(work, "/b", nil, zk.Persistent) // its store call hangs
			time.Sleep(30 * time.Second)
			c.Heal()
			if err := c.Crash(i); err != nil {
				t.Fatal(err)
			}
			if err := c.Restart(ctx, i); err != nil {
				t.Fatal(err)
			}
			if err := c.Member(i).Ready(ctx); err != nil {
				t.Fatal(err)
			}
		})
	}
}
