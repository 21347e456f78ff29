// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
)

// replicated is a service whose new connections find the writable one of two servers.
type replicated struct {
	*service
	primary, standby *server
}

// withStandby runs fn with each driver, and with a synchronous standby.
func withStandby(t *testing.T, fn func(t *testing.T, s replicated)) {
	testsize.LongOnly(t, "starts two servers")
	eachDriver(t, func(t *testing.T, create func(*testing.T) database) {
		d := create(t)
		primary := newServer(t)
		must(t, primary.create())
		standby := primary.newStandby(t)
		primary.set(t, "synchronous_standby_names", "ANY 1 (*)")
		primary.await(t, "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum'")
		d = d.with("search_path=public target_session_attrs=read-write host=" + primary.dir + "," + standby.dir)
		fn(t, replicated{inRealTime(t, d), primary, standby})
	})
}

func TestStandbyIsPromotedUnderLoad(t *testing.T) {
	for name, retire := range map[string]func(t *testing.T, s replicated){
		"crash":    func(_ *testing.T, s replicated) { s.primary.stop(syscall.SIGQUIT) },
		"shutdown": func(_ *testing.T, s replicated) { s.primary.stop(syscall.SIGINT) },
		"read-only": func(t *testing.T, s replicated) { // The relays' connections stay open.
			s.db.SetMaxIdleConns(0)
			s.primary.set(t, "default_transaction_read_only", "on")
			s.primary.await(t, `SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_activity
				WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND (application_name <> 'relay' OR state <> 'idle'))`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStandby(t, func(t *testing.T, s replicated) {
				relays := s.with("application_name=relay user=" + s.newRole("SELECT, UPDATE, DELETE"))
				s.relayOn(relays.open(nil), s.Member(0))
				s.relayOn(relays.open(nil), s.client("client"))
				progress, check := s.produce()
				progress()
				retire(t, s)
				s.standby.ask(t, "SELECT pg_promote()")
				progress()
				check()
			})
		})
	}
}

// The standby has two batches, and gets no deletion. So the relay must not go on to
// the second, whatever becomes of its commits.
func TestBatchIsNotForgottenBeforeTheStandbyHasItsDeletion(t *testing.T) {
	for _, c := range []struct {
		name, interrupt        string
		connected, seesStandby bool
	}{
		{"standby is gone", "pg_cancel_backend", false, false},
		{"standby hangs", "pg_cancel_backend", true, true},
		{"connection is lost", "pg_terminate_backend", true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			withStandby(t, func(t *testing.T, s replicated) {
				role, jobs := s.newRole("SELECT, UPDATE, DELETE"), numbered("", 300)
				if c.seesStandby {
					s.exec("GRANT pg_read_all_stats TO " + role)
				}
				s.commit("/q", options{}, jobs...)
				sender := s.number("SELECT pid FROM pg_stat_replication")
				resume := func() {}
				if c.connected {
					must(t, syscall.Kill(sender, syscall.SIGSTOP))
					resume = sync.OnceFunc(func() { must(t, syscall.Kill(sender, syscall.SIGCONT)) })
					defer resume()
				}
				s.standby.set(t, "primary_conninfo", "")
				s.standby.await(t, "SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_wal_receiver)")
				if !c.connected {
					s.primary.await(t, "SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_replication)")
				}
				hasty, err := s.Member(0).NewSession(s.ctx, zk.SessionConfig{Timeout: 3 * time.Second})
				must(t, err)
				s.relayOn(s.with("synchronous_commit=remote_write user="+role).open(nil), hasty)
				for range 2 {
					eventually(t, "no commit waits for the standby", func() bool {
						return len(s.queued("/q")) > 256 || s.primary.ask(t, "SELECT "+c.interrupt+"(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
					})
				}
				s.wantQueued("/q", jobs[:256]...)
				resume()
				s.primary.stop(syscall.SIGQUIT)
				s.standby.ask(t, "SELECT pg_promote()")
				s.settle(0)
				s.wantQueued("/q", jobs...)
			})
		})
	}
}

// wantRelayed has two relays move a job each, so that the second finds a batch of the first.
func (s *service) wantRelayed(d database, path string) {
	s.t.Helper()
	for _, job := range []string{"a", "b"} {
		stop := s.relayOn(d.open(nil), s.Member(0))
		s.commit(path, options{}, job)
		s.settle(0)
		stop()
	}
	s.wantQueued(path, "a", "b")
}

func TestRelayNeedsNoMoreOfStandbysThanProducersDo(t *testing.T) {
	withStandby(t, func(_ *testing.T, s replicated) {
		s.exec(`ALTER VIEW pg_stat_replication RENAME TO unfiltered; SET allow_system_table_mods = on;
			CREATE VIEW pg_catalog.pg_stat_replication AS SELECT * FROM unfiltered WHERE false`)
		s.wantRelayed(s.database, "/filtered")
		s.exec("REVOKE ALL ON FUNCTION lo_create FROM PUBLIC")
		s.wantRelayed(s.with("user="+s.newRole("SELECT, UPDATE, DELETE")), "/closed")
		s.exec("REVOKE ALL ON FUNCTION pg_stat_get_wal_senders FROM PUBLIC")
		s.wantRelayed(s.with("user="+s.newRole("SELECT, UPDATE, DELETE")), "/hidden")
		s.standby.stop(syscall.SIGINT)
		for _, level := range []string{"local", "off"} {
			s.primary.set(s.t, "synchronous_commit", level)
			s.wantRelayed(s.database, "/"+level)
		}
	})
}

func TestRelayWarnsIfItCannotSeeWhatStandbysHave(t *testing.T) {
	withStandby(t, func(t *testing.T, s replicated) {
		role := s.newRole("SELECT, UPDATE, DELETE")
		for _, path := range []string{"/without", "/with"} {
			s.wantRelayed(s.with("user="+role), path)
			if n := s.logs.unconfirmed.Load(); n != 2 {
				t.Errorf("%s: %d warnings in all, want one from each of the first two relays", path, n)
			}
			s.exec("GRANT pg_read_all_stats TO " + role)
		}
		for _, function := range []string{"pg_stat_get_wal_senders", "pg_current_wal_flush_lsn"} {
			s.exec("REVOKE ALL ON FUNCTION " + function + " FROM PUBLIC")
			s.wantRelayed(s.with("user="+role), "/"+function)
			if n := s.logs.revoked.Swap(0); n != 2 {
				t.Fatalf("%d warnings name %s, want one from each of two relays", n, function)
			}
			s.exec("GRANT ALL ON FUNCTION " + function + " TO PUBLIC")
		}
	})
}

// balancer sends two of three new connections to the other.
type balancer struct {
	connector
	other  connector
	dialed atomic.Int64
}

func (b *balancer) Connect(ctx context.Context) (driver.Conn, error) {
	if b.dialed.Add(1)%3 != 0 {
		return b.other.Connect(ctx)
	}
	return b.connector.Connect(ctx)
}

func TestPoolThatMixesServersRepeatsNoJob(t *testing.T) {
	withStandby(t, func(t *testing.T, s replicated) {
		jobs := numbered("", 300)
		s.commit("/q", options{}, jobs...)
		s.primary.await(t, "SELECT FROM pg_stat_replication WHERE replay_lsn = pg_current_wal_flush_lsn()")
		s.standby.ask(t, "SELECT pg_wal_replay_pause()")
		mixed := sql.OpenDB(&balancer{
			connector: connector{database: s.database},
			other:     connector{database: s.with("target_session_attrs=any host=" + s.standby.dir)},
		})
		mixed.SetMaxIdleConns(0)
		s.relayOn(mixed, s.Member(0))
		s.settle(0)
		s.commit("/q", options{}, "last")
		s.settle(0)
		s.wantQueued("/q", append(jobs, "last")...)
	})
}
