// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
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
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

func takeLock(t *testing.T, ctx context.Context, src zk.SessionSource) *recipes.Held {
	t.Helper()
	held, err := recipes.NewLock(src, "/lock").Acquire(ctx)
	must(t, err)
	return held
}

// awaitHandover takes the lock as soon as m can, on whichever session, and
// fails the test if first is still valid then. wait returns once it has.
func awaitHandover(t *testing.T, ctx context.Context, m *zk.Member, first *recipes.Held) (wait func()) {
	var successor sync.WaitGroup
	successor.Go(func() {
		for ctx.Err() == nil {
			if held, err := recipes.NewLock(m, "/lock").Acquire(ctx); err == nil && held.Valid() {
				if first.Valid() {
					t.Errorf("two holders, for %v", time.Until(first.Session().Deadline()))
				}
				return
			}
		}
		t.Error("the lock is never free")
	})
	return successor.Wait
}

// endingScenario is an ensemble of five in which a session on host holds the
// lock.
type endingScenario struct {
	*zktest.Cluster
	t                   *testing.T
	ctx                 context.Context
	leader, host, other int
	s                   *zk.Session
}

func (e *endingScenario) attach(i int, cfg zk.SessionConfig) *zk.Session {
	s, err := e.Member(i).Attach(e.ctx, e.s.ID(), e.s.Listener().Password(), cfg)
	must(e.t, err)
	return s
}

func (e *endingScenario) restore() error {
	m := e.Member(e.other)
	return m.Restore(e.ctx, bytes.NewReader(backup(e.t, e.ctx, m)))
}

// However a session ends, its lock passes on only when its lease has (P11,
// SS-39). The holder is a program whose member is partitioned, or a client that
// is.
func TestEverySessionEndWaitsOutTheLease(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	const ofMember, ofClient = 1, 2
	for _, tc := range []struct {
		name    string
		holders int
		end     func(e *endingScenario)
	}{
		{"expiry", ofMember | ofClient, func(*endingScenario) {}},
		{"kill", ofMember | ofClient, func(e *endingScenario) { must(e.t, e.Member(e.other).KillSession(e.ctx, e.s.ID())) }},
		{"restore", ofMember | ofClient, func(e *endingScenario) { must(e.t, e.restore()) }},
		{"removal", ofMember | ofClient, func(e *endingScenario) {
			must(e.t, e.Member(e.other).RemoveMember(e.ctx, zktest.Name(e.host)))
		}},
		{"shutdown", ofClient, func(e *endingScenario) { must(e.t, e.Member(e.host).Shutdown(e.ctx)) }},
		{"leave", ofClient, func(e *endingScenario) { must(e.t, e.Member(e.host).Leave(e.ctx)) }},
		{"restart", ofClient, func(e *endingScenario) {
			must(e.t, e.Crash(e.host))
			must(e.t, e.Restart(e.ctx, e.host))
			_, err := e.Member(e.host).Session(e.ctx) // which closes those of its last run
			must(e.t, err)
		}},
		{"replaced storage", ofMember, func(e *endingScenario) {
			m, err := zk.Open(e.ctx, zk.Config{
				ID: zktest.Name(e.host), Transport: e.Network().Host("new"), Join: []string{zktest.Name(e.leader)},
				Logger: slog.New(slog.DiscardHandler),
			})
			must(e.t, err)
			defer m.Close()
			_, err = m.Session(e.ctx)
			must(e.t, err)
		}},
		{"attach and close", ofMember, func(e *endingScenario) { e.attach(e.other, zk.SessionConfig{}).Close() }},
		{"attach and close by a listener", ofMember, func(e *endingScenario) {
			e.attach(e.other, zk.SessionConfig{External: true}).Close()
		}},
		{"two attaches and a close", ofMember, func(e *endingScenario) {
			e.attach(e.other, zk.SessionConfig{})
			e.attach(e.leader, zk.SessionConfig{}).Close()
		}},
		{"attach and restore", ofMember, func(e *endingScenario) {
			e.attach(e.other, zk.SessionConfig{})
			must(e.t, e.restore())
		}},
		{"shorter attach and a new leader", ofMember, func(e *endingScenario) {
			e.attach(e.other, zk.SessionConfig{Timeout: time.Second, External: true})
			must(e.t, e.Crash(e.leader))
		}},
	} {
		for holder, name := range map[int]string{ofMember: "member", ofClient: "client"} {
			if tc.holders&holder == 0 {
				continue
			}
			t.Run(tc.name+"/"+name, func(t *testing.T) {
				testsize.LongUnless(t, tc.name == "expiry" || tc.name == "kill")
				cfg := zktest.Config{Base: zk.Config{SessionTimeout: 30 * time.Second}}
				rig.Bubble(t, 5, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
					l := rig.Leader(t, ctx, c)
					e := &endingScenario{Cluster: c, t: t, ctx: ctx, leader: l, host: (l + 1) % 5, other: (l + 2) % 5}
					var src zk.SessionSource = c.Member(e.host)
					if holder == ofClient {
						src = rig.RemoteSession(t, ctx, c, "r", e.host)
					}
					first := takeLock(t, ctx, src)
					e.s = first.Session()
					if holder == ofClient {
						c.ClientNetwork().Isolate("r")
					} else {
						c.Isolate(e.host)
					}
					defer awaitHandover(t, ctx, c.Member((l+3)%5), first)()
					tc.end(e)
				})
			})
		}
	}
}

// A member that restarts closes its shared sessions, but not a listener's that
// has the same name.
func TestRestartKeepsSessionsOfClients(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).NewSession(ctx, zk.SessionConfig{Name: "shared", External: true})
		must(t, err)
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		_, err = c.Member(0).Session(ctx)
		must(t, err)
		_, err = c.Member(1).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{})
		must(t, err)
	})
}

// A session that was taken over closes at once if its former owner knows of
// that.
func TestCloseAfterConfirmedAttachIsPrompt(t *testing.T) {
	for _, detach := range []bool{false, true} {
		rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			s := rig.Session(t, ctx, c.Member(0))
			c.Network().Slow("m0", "m1", 50*time.Millisecond)
			c.Network().Slow("m0", "m2", 50*time.Millisecond)
			if detach {
				s.Listener().Detach()
			}
			began := time.Now()
			moved, err := c.Member(1).Attach(ctx, s.ID(), s.Listener().Password(), zk.SessionConfig{})
			must(t, err)
			must(t, moved.Close())
			if list, _ := c.Member(1).Sessions(ctx); len(list) > 0 || time.Since(began) > time.Second {
				t.Errorf("after %v the sessions are %v, want none within 1s", time.Since(began), list)
			}
		})
	}
}

// A local session owns nothing until it is upgraded. It is not upgraded while a
// restore waits, and its lease is waited out once it is.
func TestRestoreWaitsOnlyForUpgradedLocalSessions(t *testing.T) {
	rig.Bubble(t, 5, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		m, host := c.Member(l), (l+1)%5
		s, err := c.Member(host).LocalSession(zk.SessionConfig{})
		must(t, err)
		must(t, s.Listener().Upgrade(ctx))
		first := takeLock(t, ctx, s)
		c.Isolate(host)
		defer awaitHandover(t, ctx, m, first)()
		late, err := m.LocalSession(zk.SessionConfig{})
		must(t, err)
		saved, done := backup(t, ctx, m), make(chan error, 1)
		go func() { done <- m.Restore(ctx, bytes.NewReader(saved)) }()
		synctest.Wait()
		rig.Wants(t, late.Listener().Upgrade(ctx), zk.ErrUnavailable)
		must(t, <-done)
	})
}

// The wait of a restore does not depend on the leader or on the member that
// restores, and it may be longer than staged parts are kept. No session opens
// meanwhile, so none can take a lock and be partitioned (SS-38).
func TestRestoreWaitsThroughFaults(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	for _, fault := range []string{"none", "leader crashes", "restorer crashes", "others restart"} {
		t.Run(fault, func(t *testing.T) {
			testsize.LongUnless(t, fault == "leader crashes")
			rig.Bubble(t, 5, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				l := rig.Leader(t, ctx, c)
				host, restorer, other := (l+1)%5, (l+2)%5, (l+3)%5
				s, err := c.Member(host).NewSession(ctx, zk.SessionConfig{Timeout: 90 * time.Second})
				must(t, err)
				first, m := takeLock(t, ctx, s), c.Member(restorer)
				saved, done := backup(t, ctx, m), make(chan error, 1)
				c.Isolate(host)
				go func() { done <- m.Restore(ctx, bytes.NewReader(saved)) }()
				synctest.Wait()

				brief, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				_, err = c.Member(other).NewSession(brief, zk.SessionConfig{})
				if !errors.Is(err, zk.ErrTimeout) || zk.MaybeApplied(err) || !strings.Contains(err.Error(), "a restore waits") {
					t.Errorf("a new session: %v; want ErrTimeout with \"a restore waits\", certainly not applied", err)
				}
				switch fault {
				case "leader crashes":
					must(t, c.Crash(l))
				case "restorer crashes":
					must(t, c.Crash(restorer))
				case "others restart": // from snapshots, where a restore allows one
					for _, i := range []int{other, (l + 4) % 5, l} {
						brief, cancel := context.WithTimeout(ctx, time.Second)
						c.Member(i).Compact(brief)
						cancel()
						must(t, c.Crash(i))
						must(t, c.Restart(ctx, i))
					}
				}
				defer awaitHandover(t, ctx, c.Member(other), first)()
				if err := <-done; fault != "restorer crashes" && (err != nil || s.State() == zk.StateActive) {
					t.Errorf("the restore returns %v, and the session is %v; want success, and a session that is not active", err, s.State())
				}
			})
		})
	}
}

// A restore does not wait for owners that confirm the end of their sessions.
func TestRestoreOfConfirmedSessionsIsPrompt(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		c.Network().Latency(time.Millisecond, 5*time.Millisecond)
		var sessions []*zk.Session
		for i := range 3 {
			sessions = append(sessions, rig.Session(t, ctx, c.Member(i)), rig.RemoteSession(t, ctx, c, "r", i))
		}
		began := time.Now()
		must(t, c.Member(0).Restore(ctx, bytes.NewReader(backup(t, ctx, c.Member(0)))))
		for _, s := range sessions {
			rig.Wants(t, s.Err(), zk.ErrSessionExpired)
		}
		rig.Session(t, ctx, c.Member(1))
		if time.Since(began) > time.Second {
			t.Errorf("it took %v, want at most 1s", time.Since(began))
		}
	})
}

// A caller that stops waiting for the leases learns what has happened.
func TestRestoreCanceledWhileItWaits(t *testing.T) {
	rig.Bubble(t, 5, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		m, host := c.Member(l), (l+1)%5
		saved := backup(t, ctx, m)
		first := takeLock(t, ctx, c.Member(host))
		rig.Create(t, ctx, first.Session(), "/later", zk.Persistent)
		c.Isolate(host)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		err := m.Restore(brief, bytes.NewReader(saved))
		awaitHandover(t, ctx, m, first)()
		_, kept, _ := rig.Session(t, ctx, m).Exists(ctx, "/later")
		if err != nil || kept {
			t.Errorf("%v, and the backup is restored: %t; want it restored without an error", err, !kept)
		}
	})
}

// A holder may outlive the ensemble that Recover replaces (SS-40).
func TestRecoverWaitsOutLeases(t *testing.T) {
	dir := t.TempDir()
	rig.Bubble(t, 3, zktest.Config{OnDisk: dir}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		first := takeLock(t, ctx, rig.RemoteSession(t, ctx, c, "r"))
		must(t, c.Quiesce(ctx))
		for i := range 3 {
			must(t, c.Crash(i))
		}
		from, cfg := filepath.Join(dir, "m0"), zk.Config{Dir: filepath.Join(dir, "new")}
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := zk.Recover(brief, from, cfg)
		rig.Wants(t, err, zk.ErrTimeout)
		_, err = zk.Recover(ctx, from, cfg)
		must(t, err)
		m, err := zk.Open(ctx, cfg)
		must(t, err)
		defer m.Close()
		awaitHandover(t, ctx, m, first)()
	})
}

// Members that have met a larger ensemble end their leases, and grant no lock
// to old sessions, new ones or clients, until that ensemble is gone (SS-41).
func TestSmallerEnsembleGrantsNoLocks(t *testing.T) {
	base := zk.Config{SessionTimeout: time.Minute}
	rig.Bubble(t, 0, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var met atomic.Bool
		all := []string{"m0", "m1", "m2", "m3", "m4"}
		for _, group := range [][]string{all[:3], all[3:]} {
			for range group {
				_, err := c.Start(ctx, func(cfg *zk.Config) {
					cfg.Voters = 1
					cfg.Discover = discover.Func(func(context.Context) ([]string, error) {
						if met.Load() {
							return all, nil
						}
						return group, nil
					})
				})
				must(t, err)
			}
		}
		for i := range 3 { // the first ensemble is only larger once all have joined it
			must(t, c.Member(i).Ready(ctx))
		}
		larger := takeLock(t, ctx, c.Member(0))
		var sources []zk.SessionSource
		for _, i := range []int{3, 4} { // a leader and a follower
			must(t, c.Member(i).Ready(ctx))
			client, err := c.Client(ctx, "r", i)
			must(t, err)
			sources = append(sources, client, rig.Session(t, ctx, c.Member(i)), c.Member(i))
		}
		own, err := recipes.NewLock(sources[1], "/own").Acquire(ctx)
		must(t, err)
		ofClient := takeLock(t, ctx, sources[0])

		met.Store(true)
		rig.Eventually(t, "the smaller ensemble stays ready", func() bool {
			return c.Member(3).Health(ctx).Ready != nil && c.Member(4).Health(ctx).Ready != nil
		})
		synctest.Wait()
		if own.Valid() {
			t.Error("the member's lock is still valid, want it lost")
		}
		var tries sync.WaitGroup
		for i, src := range sources {
			tries.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				if _, err := recipes.NewLock(src, "/free/"+string(rune('a'+i))).Acquire(ctx); err == nil {
					t.Errorf("source %d gets a lock", i)
				}
			})
		}
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = c.Member(4).NewSession(brief, zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrClusterMismatch)
		tries.Wait()
		if ofClient.Valid() || !larger.Valid() {
			t.Errorf("a client's lock is valid: %t; that of the larger ensemble: %t, want false and true", ofClient.Valid(), larger.Valid())
		}

		met.Store(false)
		takeLock(t, ctx, rig.Session(t, ctx, c.Member(4)))
	})
}
