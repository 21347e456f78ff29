// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// restartAlone crashes all members, and restarts only the first. The others
// follow when the returned function is called.
func restartAlone(t *testing.T, ctx context.Context, c *zktest.Cluster) (_ *zk.Member, restartRest func()) {
	t.Helper()
	for i := range c.Len() {
		must(t, c.Crash(i))
	}
	must(t, c.Restart(ctx, 0))
	return c.Member(0), func() {
		for i := 1; i < c.Len(); i++ {
			if err := c.Restart(ctx, i); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestOwnClockStandsInUntilTheTimeIsKnown(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		t.Run(fmt.Sprint("snapshot=", snapshot), func(t *testing.T) {
			var wrong atomic.Int64
			cfg := zktest.Config{Configure: func(i int, cfg *zk.Config) {
				if i == 0 {
					cfg.Now = func() time.Time { return time.Now().Add(time.Duration(wrong.Load())) }
				}
			}}
			rig.Bubble(t, 3, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				if snapshot {
					must(t, c.Member(0).Compact(ctx))
				}
				wrong.Store(int64(time.Hour))
				m, restartRest := restartAlone(t, ctx, c)
				s, err := m.LocalSession(zk.SessionConfig{})
				must(t, err)
				if ahead := time.Until(s.Now()).Round(time.Second); ahead != time.Hour {
					t.Errorf("the time is ahead by %v at first, want the hour of the member's clock", ahead)
				}
				wrong.Store(0)
				restartRest()
				if off := time.Until(rig.Session(t, ctx, m).Now()); off.Abs() > time.Second {
					t.Errorf("the time is off by %v once there is a leader, want 0", off)
				}
			})
		})
	}
}

func TestEarlyRestoreKeepsQuotas(t *testing.T) {
	const fromZkctl = `{"backup":1,"root":"/","zxid":"0x6649120320f00","time":"2027-01-08T16:05:37Z"}
{"path":"/","data":"","acl":["world:anyone:cdrwa"],"creates":1}
{"path":"/app","data":"x","acl":["world:anyone:cdrwa"],"creates":1}
{"path":"/app/ttl","data":"y","acl":["world:anyone:cdrwa"],"ttl":"1h0m0s"}
{"znodes":3,"sha256":"eab4239097987de1190cd8e16c2a7ab505d9de7bf9fd6597294f29a270d4b122"}
`
	const limits = "/zookeeper/quota/app/zookeeper_limits"
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.DoAll(t, ctx, rig.Session(t, ctx, c.Member(0)), rig.OpCreate("/app"), rig.OpCreate("/zookeeper/quota/app"),
			zk.OpCreate(limits, []byte("count=100,bytes=-1"), zk.Persistent))
		m, restartRest := restartAlone(t, ctx, c)
		time.AfterFunc(15*time.Second, restartRest)
		must(t, m.Restore(ctx, strings.NewReader(fromZkctl)))
		s := rig.Session(t, ctx, m)
		_, _, err := s.Get(ctx, limits)
		must(t, err)
		if _, st, err := s.Get(ctx, "/app"); err != nil || time.Since(st.Ctime) > time.Minute {
			t.Errorf("/app was created at %v, %v; want about %v", st.Ctime, err, time.Now())
		}
	})
}

// backupHas fails unless a backup on m contains text.
func backupHas(t *testing.T, ctx context.Context, m *zk.Member, text string) {
	t.Helper()
	var b strings.Builder
	if _, err := m.Backup(ctx, &b); err != nil || !strings.Contains(b.String(), text) {
		t.Errorf("the backup on %s lacks %q: %v", m.ID(), text, err)
	}
}

func TestBackupHasEveryAcknowledgedWrite(t *testing.T) {
	for name, disturb := range map[string]func(c *zktest.Cluster, leader, follower int) (after func() error){
		"a follower": func(*zktest.Cluster, int, int) func() error { return func() error { return nil } },
		"a follower that needs seconds to catch up": func(c *zktest.Cluster, _, follower int) func() error {
			c.SlowDisk(follower, 4*time.Second)
			return func() error { return nil }
		},
		"during an election": func(c *zktest.Cluster, leader, follower int) func() error {
			c.CutLink(leader, follower)
			return func() error { return c.Crash(leader) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				c.Network().Latency(time.Millisecond, time.Millisecond)
				leader := rig.Leader(t, ctx, c)
				s, follower := rig.Session(t, ctx, c.Member(leader)), (leader+1)%3
				must(t, c.Member(follower).Ready(ctx))
				after := disturb(c, leader, follower)
				rig.Create(t, ctx, s, "/paid", zk.Persistent)
				must(t, after())
				backupHas(t, ctx, c.Member(follower), "paid")
				c.SlowDisk(follower, 0)
			})
		})
	}
}

func TestSurvivorStillGivesABackup(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/last", zk.Persistent)
		must(t, errors.Join(c.Crash(1), c.Crash(2)))
		for _, limit := range []time.Duration{100 * time.Millisecond, time.Minute} {
			ctx, cancel := context.WithTimeout(ctx, limit)
			began := time.Now()
			backupHas(t, ctx, c.Member(0), "last")
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("the backup took %v, want at most 3 s", took)
			}
			cancel()
		}
	})
}

func TestEarlySetMemberDemotes(t *testing.T) {
	rig.Bubble(t, 4, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		leader := rig.Leader(t, ctx, c)
		through, voter := (leader+1)%4, zktest.Name((leader+2)%4)
		c.Network().Latency(time.Millisecond, time.Millisecond)
		must(t, errors.Join(c.Crash(through), c.Restart(ctx, through)))
		must(t, c.Member(through).SetMember(ctx, zk.Peer{ID: voter, Addr: voter}, ""))
		list, err := c.Member(leader).Members(ctx)
		must(t, err)
		for _, m := range list {
			if m.Voter != (m.ID != voter) {
				t.Errorf("%s is a voter: %v; want only %s to be an observer", m.ID, m.Voter, voter)
			}
		}
	})
}

func TestEarlyOfferKeepsTheAnnouncedAddress(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		const public = "zk.example.com:2181"
		must(t, c.Member(0).SetClientAddr(ctx, public))
		m, restartRest := restartAlone(t, ctx, c)
		time.AfterFunc(15*time.Second, restartRest)
		must(t, m.OfferClientAddr(ctx, "10.0.0.1:2181"))
		list, err := m.Members(ctx)
		must(t, err)
		if list[0].ID != m.ID() || list[0].ClientAddr != public {
			t.Errorf("got %+v, want the address %s", list[0], public)
		}
	})
}

// A protocol server may use a member that has not replayed its log yet.
func TestEarlyListenerReportsNothingFromAnEmptyTree(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(0))
		rig.CreateWithACL(t, ctx, s, "/hidden", rig.World(zk.PermCreate))
		since := rig.Create(t, ctx, s, "/config", zk.Persistent).Stat.Czxid
		upgraded, err := c.Member(0).LocalSession(zk.SessionConfig{})
		must(t, err)
		must(t, upgraded.Listener().Upgrade(ctx))
		must(t, upgraded.Listener().Renew(ctx))

		m, restartRest := restartAlone(t, ctx, c)
		if m.Listed("/hidden/name") {
			t.Error("a path below a closed znode is listed")
		}
		_, err = m.AttachLocal(upgraded.ID(), upgraded.Listener().Password(), zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrUnavailable)
		early, err := m.ReadOnlySession(zk.SessionConfig{Events: func(ev zk.Event) {
			if ev.Path != "" {
				t.Errorf("got %s, want no event", rig.Printed(ev))
			}
		}})
		must(t, err)
		l, watches := early.Listener(), zk.WatchSet{Data: []string{"/config"}}
		rig.Wants(t, l.SetWatches(since, watches), zk.ErrUnavailable)
		rig.Wants(t, l.AddWatch("/", true), zk.ErrUnavailable)
		restartRest()
		must(t, m.Ready(ctx))
		must(t, l.SetWatches(since, watches))
		rig.Quiesce(t, ctx, c)
	})
}
