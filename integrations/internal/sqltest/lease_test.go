// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/zktest"
)

// checkEvery is how often a relay looks at its lease.
const checkEvery = time.Second

// withSecondEnsemble is onBoth with another ensemble on the same table.
func withSecondEnsemble(t *testing.T, fn func(s, other *service)) {
	cfg := zk.Config{SessionTimeout: 2 * time.Second}
	onBoth(t, setup{config: cfg}, func(s *service) {
		logs := &logCount{Handler: slog.DiscardHandler}
		cfg.Logger = slog.New(logs)
		c, err := zktest.Open(s.ctx, 1, zktest.Config{Base: cfg})
		must(s.t, err)
		defer c.Close()
		other := newService(s.t, s.ctx, c, s.database)
		other.logs = logs
		defer other.close()
		fn(s, other)
	})
}

// relayOne commits a job, and returns how long it has stayed in the table.
func (s *service) relayOne(job string) time.Duration {
	began := time.Now()
	s.commit("/q", options{}, job)
	s.settle(0)
	return time.Since(began)
}

func TestSecondEnsembleTakesNoJobs(t *testing.T) {
	withSecondEnsemble(t, func(s, other *service) {
		stop := s.relay(s.Member(0), nil)
		s.relayOne("a")
		other.relay(other.client("stray"), nil)
		time.Sleep(2 * time.Second)
		s.relayOne("b")

		stop() // A restart does not pass the table on.
		s.commit("/q", options{}, "c")
		time.Sleep(4 * time.Second)
		stop = s.relay(s.client("next"), nil)
		if took := s.relayOne("d"); took > time.Second {
			s.t.Errorf("the next relay of the ensemble began after %v, want at once", took)
		}
		s.wantQueued("/q", "a", "b", "c", "d")
		if own, others := s.logs.rival.Load(), other.logs.rival.Load(); own != 0 || others != 1 {
			s.t.Errorf("the ensembles have logged %d and %d errors, want 0 and 1", own, others)
		}

		stop()
		s.relayOne("e")
		other.wantQueued("/q", "e")
	})
}

func TestCopyOfAnEnsembleIsReported(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		open := func(dir string) (*zk.Member, *logCount) {
			logs := &logCount{Handler: slog.DiscardHandler}
			m, err := zk.Open(s.ctx, zk.Config{Dir: dir, Logger: slog.New(logs)})
			must(s.t, err)
			must(s.t, m.Ready(s.ctx))
			return m, logs
		}
		dirs := []string{s.t.TempDir(), s.t.TempDir()}
		first, _ := open(dirs[0])
		must(s.t, first.Shutdown(s.ctx))
		must(s.t, os.CopyFS(dirs[1], os.DirFS(dirs[0])))
		var all []*logCount
		for _, dir := range dirs {
			m, logs := open(dir)
			defer m.Close()
			defer s.relay(m, nil)()
			all = append(all, logs)
			time.Sleep(checkEvery / 2)
		}
		time.Sleep(10 * checkEvery)
		if a, b := all[0].twin.Load(), all[1].twin.Load(); a != 1 || b != 1 {
			s.t.Errorf("the ensemble and its copy have logged %d and %d errors, want one each", a, b)
		}
	})
}

func TestLateWriteOfAFormerRelayIsNotReported(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.relay(s.Member(0), nil)
		s.relayOne("a")
		s.exec("UPDATE outbox_zk_relay SET relay = 2")
		for range 4 { // nor are the renewals that another ensemble asks for
			time.Sleep(2 * checkEvery)
			s.exec("UPDATE outbox_zk_relay SET asked = 1")
		}
		time.Sleep(2 * checkEvery)
		if n := s.logs.twin.Load(); n != 0 {
			s.t.Errorf("%d errors in the log, want none", n)
		}
	})
}

func TestEnsembleFollowsAnother(t *testing.T) {
	withSecondEnsemble(t, func(s, other *service) {
		stop := s.relay(s.Member(0), nil)
		s.relayOne("a")
		stop()
		db := other.open(nil)
		stop = other.relayOn(db, other.Member(0))
		if took := s.relayOne("b"); took > time.Second {
			s.t.Errorf("after a stop it began after %v, want at once", took)
		}
		db.Close() // As in a crash, the lease is not released.
		stop()
		s.relay(s.Member(0), nil)
		if took := s.relayOne("c"); took > 4*time.Second {
			s.t.Errorf("after a crash it began after %v, want about 3 s", took)
		}
		s.wantQueued("/q", "a", "c")
		if n := s.logs.rival.Load() + other.logs.rival.Load(); n != 0 {
			s.t.Errorf("%d errors in the logs, want none", n)
		}
	})
}

func TestRelayThatHasLostTheLeaseTakesNoMore(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.relay(s.Member(0), nil)
		s.relayOne("a")
		s.exec("UPDATE outbox_zk_relay SET ensemble = 'other'")
		eventually(s.t, "the relay does not notice", func() bool { return s.logs.rival.Load() > 0 })
		s.commit("/q", options{}, "b")
		time.Sleep(time.Second)
		s.wantQueued("/q", "a")
	})
}

func TestRelayWorksWithoutALease(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		start := func(d database, warnings int64) {
			s.t.Helper()
			defer s.relayOn(d.open(nil), s.Member(0))()
			s.relayOne("job")
			if n, failed := s.logs.noLease.Swap(0), s.logs.failed.Load(); n != warnings || failed != 0 {
				s.t.Errorf("%d warnings and %d failures, want %d and none", n, failed, warnings)
			}
		}
		s.exec("DROP TABLE outbox_zk_relay")
		start(s.database, 1)
		must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
		start(s.database, 0)
		if s.Dialect == zksql.SQLite {
			return
		}
		role := s.newRole("SELECT, UPDATE, DELETE")
		start(s.with("user="+role), 1)
		s.exec("GRANT SELECT, INSERT, UPDATE ON outbox_zk_relay TO " + role)
		start(s.with("user="+role), 0)
		s.exec("DROP TABLE outbox_zk_relay")
		db := s.with("user=" + role).open(nil)
		defer db.Close()
		must(s.t, s.outbox.EnsureSchema(s.ctx, db))
	})
}

func TestLeaseIsWrittenOnceAndLeavesNoSetting(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.db.SetMaxOpenConns(1)
		s.relayOn(s.db, s.Member(0))
		time.Sleep(3 * time.Second)
		if n := s.number("SELECT renewals FROM outbox_zk_relay"); n != 1 {
			s.t.Errorf("an idle relay has written %d times, want once", n)
		}
		if s.Dialect == zksql.SQLite && s.number("PRAGMA busy_timeout") != 30000 {
			s.t.Error("the connection has lost its busy timeout")
		}
	})
}
