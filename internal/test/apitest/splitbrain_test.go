// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// onEmptyNetwork runs fn on a cluster that has no members yet.
func onEmptyNetwork(t *testing.T, fn func(*testing.T, context.Context, *zktest.Cluster)) {
	t.Helper()
	rig.Bubble(t, 0, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(200*time.Microsecond, 600*time.Microsecond)
		fn(t, ctx, c)
	})
}

func startWith(t *testing.T, ctx context.Context, c *zktest.Cluster, begin func(*zk.Config)) *zk.Member {
	t.Helper()
	i, err := c.Start(ctx, begin)
	must(t, err)
	return c.Member(i)
}

// timeToReady waits until m is ready, and fails the test unless that takes
// between least and most.
func timeToReady(t *testing.T, ctx context.Context, m *zk.Member, least, most time.Duration) {
	t.Helper()
	began := time.Now()
	must(t, m.Ready(ctx))
	if took := time.Since(began); took < least || took > most {
		t.Errorf("the member is ready after %v, want between %v and %v", took, least, most)
	}
}

// founderAndJoiners starts m0 alone and without a disk. m1 joins it, and m2
// joins m1.
func founderAndJoiners(t *testing.T, ctx context.Context, c *zktest.Cluster, generatedIDs bool) {
	t.Helper()
	for _, join := range [][]string{nil, {"m0"}, {"m1"}} {
		must(t, startWith(t, ctx, c, func(cfg *zk.Config) {
			cfg.Storage, cfg.Join = zk.Storage{}, join
			if generatedIDs {
				cfg.ID = ""
			}
		}).Ready(ctx))
	}
}

func wantYielded(t *testing.T, what string, err error) {
	t.Helper()
	e, ok := errors.AsType[*zk.Error](err)
	if !ok || e.Code != zk.ErrClusterMismatch || e.MaybeApplied || !strings.Contains(e.Error(), "two ensembles") {
		t.Errorf("%s: got %v, want a definite ErrClusterMismatch that names the two ensembles", what, err)
	}
}

func TestSmallerEnsembleAcknowledgesNoWrite(t *testing.T) {
	onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var met atomic.Bool
		all := []string{"m0", "m1", "m2", "m3", "m4"}
		for _, group := range [][]string{all[:3], all[3:]} {
			for range group {
				startWith(t, ctx, c, func(cfg *zk.Config) {
					cfg.Voters, cfg.SessionTimeout = 1, time.Minute
					cfg.Discover = discover.Func(func(context.Context) ([]string, error) {
						if met.Load() {
							return all, nil
						}
						return group, nil
					})
				})
			}
		}
		for i := range all {
			must(t, c.Member(i).Ready(ctx))
		}
		leader, follower := c.Member(3), c.Member(4)
		if follower.Role() == zk.RoleLeader {
			leader, follower = follower, leader
		}
		sessions := map[*zk.Member]*zk.Session{leader: rig.Session(t, ctx, leader), follower: rig.Session(t, ctx, follower)}
		client := rig.RemoteSession(t, ctx, c, "r", 3, 4)
		met.Store(true)
		for leader.Health(ctx).Ready == nil {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(10 * time.Millisecond) // for the news to reach the follower

		for m, s := range sessions {
			_, err := s.Create(ctx, "/lost", nil, zk.Persistent)
			wantYielded(t, "a session", err)
			local, err := m.LocalSession(zk.SessionConfig{})
			must(t, err)
			_, err = local.Create(ctx, "/lost", nil, zk.Persistent)
			wantYielded(t, "a local session", err)
			wantYielded(t, "a listener", (<-local.Listener().Go(ctx, nil, rig.OpCreate("/lost")).Done).Error)

			got := httptest.NewRecorder()
			h := &admin.Handler{Member: m, Auth: func(*http.Request) (admin.Caller, error) {
				return admin.Caller{Access: admin.Write}, nil
			}}
			h.ServeHTTP(got, httptest.NewRequest("POST", "/api/v1/queues/lost", strings.NewReader("{}")))
			if got.Code != http.StatusConflict || !strings.Contains(got.Body.String(), "two ensembles") {
				t.Errorf("REST: got %d %s, want 409 and the cause", got.Code, got.Body)
			}

			var backup bytes.Buffer
			_, err = m.Backup(ctx, &backup)
			wantYielded(t, "a backup", err)
			wantYielded(t, "the restore of that backup, which is whole", m.Restore(ctx, &backup))
			wantYielded(t, "Sync", local.Sync(ctx))
			_, _, err = local.Get(ctx, "/lost")
			rig.Wants(t, err, zk.ErrNoNode)
			must(t, s.Close())
		}
		brief, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if _, err := client.Create(brief, "/lost", nil, zk.Persistent); err == nil {
			t.Error("a Go client's write is acknowledged")
		}
		must(t, leader.KillSession(ctx, client.ID()))
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/kept", zk.Persistent)
		must(t, leader.Shutdown(ctx))
		must(t, follower.Shutdown(ctx))
	})
}

func TestEmptiedFounderGrantsNoHeldLock(t *testing.T) {
	for _, test := range []struct {
		generatedIDs bool
		leader       int
		down         time.Duration
	}{
		{generatedIDs: true}, // its ensemble has no leader when it returns
		{generatedIDs: true, leader: 2, down: 4 * time.Second},
		{},
	} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				founderAndJoiners(t, ctx, c, test.generatedIDs)
				must(t, c.Member(0).TransferLeadership(ctx, c.Member(test.leader).ID()))
				held, err := recipes.NewLock(c.Member(1), "/lock").Acquire(ctx)
				must(t, err)
				must(t, c.Crash(0))
				time.Sleep(test.down)
				must(t, c.Restart(ctx, 0))

				brief, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				local, err := c.Member(0).LocalSession(zk.SessionConfig{})
				must(t, err)
				queued := local.Listener().Go(ctx, nil, rig.OpCreate("/queued"))
				written := make(chan error, 1)
				go func() {
					_, err := local.Set(brief, "/", nil, -1)
					written <- err
				}()
				_, err = recipes.NewLock(c.Member(0), "/lock").Acquire(brief)
				rig.Wants(t, err, zk.ErrClusterMismatch)
				wantYielded(t, "a write", <-written)
				rig.Wants(t, (<-queued.Done).Error, zk.ErrClusterMismatch)
				if !held.Valid() {
					t.Error("the old ensemble's holder has lost its lock")
				}
			})
		})
	}
}

func TestFounderKeepsYieldingWhileItsEnsembleElects(t *testing.T) {
	onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		founderAndJoiners(t, ctx, c, false)
		held, err := recipes.NewLock(c.Member(1), "/lock").Acquire(ctx)
		must(t, err)
		must(t, c.Member(0).TransferLeadership(ctx, c.Member(2).ID()))
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		time.Sleep(20 * time.Second)

		c.CutLink(1, 2) // the old ensemble has no leader for a while
		brief, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		_, err = recipes.NewLock(c.Member(0), "/lock").Acquire(brief)
		rig.Wants(t, err, zk.ErrClusterMismatch)
		c.Heal()
		held.Close()
	})
}

func TestWorkersResumeWhenTheSmallerEnsembleIsKept(t *testing.T) {
	onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var met atomic.Bool
		all := []string{"m0", "m1", "m2"}
		for _, group := range [][]string{all[:1], all[1:]} {
			for range group {
				startWith(t, ctx, c, func(cfg *zk.Config) {
					cfg.Voters = 1
					cfg.Discover = discover.Func(func(context.Context) ([]string, error) {
						if met.Load() {
							return all, nil
						}
						return group, nil
					})
				})
			}
		}
		m := c.Member(0)
		q := recipes.NewQueue[int](m, "/q")
		must(t, q.PutAll(ctx, make([]int, 200)...))
		var runs [4]atomic.Int64
		run := func(i int) error {
			time.Sleep(900 * time.Millisecond)
			runs[i].Add(1)
			return nil
		}
		work := func(ctx context.Context, i, prefetch int) error {
			return q.Work(ctx, 1, recipes.Retry[int]{Prefetch: prefetch},
				func(context.Context, *recipes.Message[int]) error { return run(i) })
		}
		running, stop := context.WithCancel(ctx)
		ended := make(chan error, len(runs))
		go func() { ended <- work(running, 0, 0) }()
		go func() { ended <- work(running, 1, 2) }()
		go func() {
			cron := recipes.NewCron(m, "/cron", recipes.Every(time.Second))
			ended <- cron.Run(running, func(context.Context, *recipes.Tick) error { return run(2) })
		}()
		go func() {
			shards := recipes.NewPartitioner(m, "/shards", "a", []string{"0"})
			ended <- shards.Run(running, func(ctx context.Context, _ string, _ *recipes.Held) error {
				runs[3].Add(1)
				<-ctx.Done()
				return nil
			})
		}()
		time.Sleep(5 * time.Second)
		met.Store(true)
		time.Sleep(30 * time.Second)
		rig.Wants(t, m.Health(ctx).Ready, zk.ErrClusterMismatch)

		for i := range runs {
			runs[i].Store(0)
		}
		must(t, c.Crash(1))
		must(t, c.Crash(2))
		time.Sleep(45 * time.Second)
		stop()
		for i := range runs {
			rig.Wants(t, <-ended, context.Canceled)
			if runs[i].Load() == 0 {
				t.Errorf("loop %d has not resumed", i)
			}
		}
	})
}

func TestFounderWaitsOnlyUntilItHasServed(t *testing.T) {
	onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		joiner := startWith(t, ctx, c, func(cfg *zk.Config) { cfg.Join = []string{"m1"} })
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		founder := startWith(t, brief, c, func(*zk.Config) {})
		must(t, brief.Err())
		if err := founder.Ready(brief); err == nil || !strings.Contains(err.Error(), "its old ensemble") {
			t.Errorf("Ready: got %v, want the reason for the wait", err)
		}
		began := time.Now()
		if err := founder.Shutdown(ctx); err != nil || time.Since(began) > time.Second {
			t.Errorf("Shutdown: got %v after %v, want it not to wait", err, time.Since(began))
		}
		must(t, c.Crash(1))
		must(t, c.Restart(ctx, 1))
		timeToReady(t, ctx, c.Member(1), 2*time.Second, 3*time.Second)
		timeToReady(t, ctx, joiner, 0, time.Second)

		must(t, c.Remove(ctx, 0))
		must(t, c.Crash(1))
		must(t, c.Restart(ctx, 1))
		timeToReady(t, ctx, c.Member(1), 0, time.Second)
	})
}

func TestLoneMemberStartsAtOnce(t *testing.T) {
	for name, begin := range map[string]func(*zk.Config){
		"loopback":   func(cfg *zk.Config) { cfg.Advertise = "127.0.0.1:7000" },
		"no network": func(cfg *zk.Config) { cfg.Transport, cfg.Advertise = nil, "" },
		"standalone": func(cfg *zk.Config) { cfg.Standalone = true },
		"only peer":  func(cfg *zk.Config) { cfg.Peers = []zk.Peer{{ID: "m0", Addr: "m0"}} },
	} {
		t.Run(name, func(t *testing.T) {
			onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				timeToReady(t, ctx, startWith(t, ctx, c, begin), 0, 100*time.Millisecond)
			})
		})
	}
}

func TestFounderThatListsItselfWaitsToo(t *testing.T) {
	onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		self := zk.Peer{ID: "a", Addr: "10.0.0.1:7000", Voter: true}
		m := rig.Open(t, zk.Config{ID: self.ID, Peers: []zk.Peer{self}, Transport: c.Network().Host(self.Addr)})
		timeToReady(t, ctx, m, 2*time.Second, 3*time.Second)
	})
}

func TestFounderAtAReusedAddressServes(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Crash(2))
		m := rig.Open(t, zk.Config{ID: "unrelated", Transport: c.Network().Host("m2")})
		timeToReady(t, ctx, m, 0, 13*time.Second)
		rig.Create(t, ctx, rig.Session(t, ctx, m), "/own", zk.Persistent)
		must(t, c.Member(0).Health(ctx).Ready)
	})
}

// firstThree is a Discovery that returns m0, m1 and m2, and counts its calls.
func firstThree(lookups *atomic.Int64) zk.Discovery {
	return discover.Func(func(context.Context) ([]string, error) {
		lookups.Add(1)
		return []string{"m0", "m1", "m2"}, nil
	})
}

// Five instances without disks discover the first three, which restart together.
func TestEmptiedSeedsServeNoEmptyTree(t *testing.T) {
	for _, test := range []struct {
		name string
		stop func(*zk.Member, context.Context) error
		down time.Duration
	}{
		{"the others have a leader", (*zk.Member).Shutdown, 2 * time.Second},
		{"the others have no quorum", func(m *zk.Member, _ context.Context) error { return m.Close() }, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				seeds := firstThree(new(atomic.Int64))
				for i := range 5 {
					m := startWith(t, ctx, c, func(cfg *zk.Config) { cfg.ID, cfg.Storage, cfg.Discover = "", zk.Storage{}, seeds })
					if i >= 2 {
						must(t, m.Ready(ctx))
					}
				}
				ensemble := c.Member(3).ClusterID()
				for i := range 3 {
					must(t, test.stop(c.Member(i), ctx))
					must(t, c.Crash(i))
				}
				time.Sleep(test.down)
				for i := range 3 {
					must(t, c.Restart(ctx, i))
				}
				time.Sleep(8 * time.Second)
				if got := c.Member(0).ClusterID(); got != "" && got != ensemble {
					t.Errorf("a seed is in the ensemble %s, want it to wait for %s", got, ensemble)
				}
			})
		})
	}
}

func TestFirstStartWaitsOnlyWithoutLastingDisks(t *testing.T) {
	for _, test := range []struct {
		name  string
		begin func(*zk.Config)
		wait  time.Duration
	}{
		{"disks", func(*zk.Config) {}, 0},
		{"memory", func(cfg *zk.Config) { cfg.Storage = zk.Storage{} }, 5 * time.Second},
		{"EphemeralDir", func(cfg *zk.Config) { cfg.EphemeralDir = true }, 5 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				var warnings lastLine
				seeds, log := firstThree(new(atomic.Int64)), slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn})
				for range 3 {
					startWith(t, ctx, c, func(cfg *zk.Config) {
						cfg.Discover, cfg.Logger = seeds, slog.New(log)
						test.begin(cfg)
					})
				}
				timeToReady(t, ctx, c.Member(0), test.wait, test.wait+time.Second)
				if text := warnings.last.Load(); text != nil {
					t.Errorf("the start logs %s, want no warning", *text)
				}
			})
		})
	}
}

// lastLine remembers the last line that was written to it.
type lastLine struct{ last atomic.Pointer[string] }

func (c *lastLine) Write(p []byte) (int, error) {
	c.last.Store(new(string(p)))
	return len(p), nil
}

// The leader is no seed, and one of the seeds is down.
func TestLeaderWithARunningSeedLooksUpRarely(t *testing.T) {
	onEmptyNetwork(t, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var lookups atomic.Int64
		for i := range 4 {
			m := startWith(t, ctx, c, func(cfg *zk.Config) { cfg.Voters, cfg.Discover = 3, firstThree(&lookups) })
			if i >= 2 {
				must(t, m.Ready(ctx))
			}
		}
		must(t, c.Member(0).Shutdown(ctx))
		must(t, c.Member(3).TransferLeadership(ctx, "m3"))
		time.Sleep(2 * time.Second)
		before := lookups.Load()
		time.Sleep(10 * time.Second)
		if got := lookups.Load() - before; got > 1 {
			t.Errorf("got %d lookups in 10 s, want one", got)
		}
	})
}
