// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/internal/test/testsize"
)

func (s *service) wantIndexes() {
	s.t.Helper()
	query := "SELECT count(*) FROM pg_index WHERE indrelid = 'outbox'::regclass AND NOT indisprimary"
	if s.Dialect == zksql.SQLite {
		query = "SELECT count(*) FROM sqlite_master WHERE type = 'index' AND tbl_name = 'outbox'"
	}
	if n := s.number(query); n != 3 {
		s.t.Errorf("the outbox has %d indexes, want 3", n)
	}
}

func TestSchemaCanBeSplitAtItsSemicolons(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.exec("DROP TABLE outbox; DROP TABLE fences")
		for statement := range strings.SplitSeq(s.outbox.Schema()+s.fence.Schema(), ";") {
			s.exec(statement)
		}
		s.wantIndexes()
	})
}

func TestSchemaDoesNotWaitForProducersIfAllIsThere(t *testing.T) {
	onPostgres(t, func(s *service) {
		long := s.begin()
		defer long.Rollback()
		s.add(long, s.queue("/q"), options{}, "a")
		must(s.t, s.fence.Check(s.ctx, long, "a", 1))
		s.exec("SET lock_timeout = 1000; " + s.outbox.Schema() + s.fence.Schema())
	})
}

func TestInstancesEnsureTheSchemaTogether(t *testing.T) {
	eachDatabase(t, func(t *testing.T, create func(*testing.T) database) {
		s := inRealTime(t, create(t))
		s.db.SetMaxIdleConns(50)
		for _, damage := range []string{"DROP TABLE outbox; DROP TABLE fences", "DROP INDEX outbox_held", "ALTER TABLE outbox RENAME TO old", "DROP TABLE old"} {
			s.exec(damage)
			var instances sync.WaitGroup
			for range testsize.Pick(6, 50) {
				instances.Go(func() {
					wantErr(t, damage, errors.Join(s.outbox.EnsureSchema(s.ctx, s.db), s.fence.EnsureSchema(s.ctx, s.db)), nil)
				})
			}
			instances.Wait()
			s.wantIndexes()
			must(t, s.fenced("a", 1))
		}
	})
}

func TestCompleteSchemaNeedsNoLockAndNoOwner(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		db, lock := s.db, "DELETE FROM outbox"
		if s.Dialect == zksql.PostgreSQL {
			db, lock = s.with("lock_timeout=1000 user="+s.newRole("INSERT")).open(nil), "LOCK TABLE outbox, fences"
			defer db.Close()
		}
		tx := s.begin()
		defer tx.Rollback()
		must(s.t, second(tx.Exec(lock)))
		must(s.t, s.outbox.EnsureSchema(s.ctx, db))
		must(s.t, s.fence.EnsureSchema(s.ctx, db))
	})
}

func TestProducersPassAnIndexThatWaitsForALongTransaction(t *testing.T) {
	onPostgres(t, func(s *service) {
		s.exec("DROP INDEX outbox_lanes")
		long := s.begin()
		s.add(long, s.queue("/q"), options{}, "a")
		ensured := make(chan error)
		go func() { ensured <- s.outbox.EnsureSchema(s.ctx, s.db) }()
		time.Sleep(1500 * time.Millisecond)
		s.commit("/q", options{}, "b")
		must(s.t, long.Commit())
		must(s.t, <-ensured)
		s.wantIndexes()
	})
}

// ensureBesideAProducer drops an index, and returns while instances wait to add it.
func (s *service) ensureBesideAProducer(d database, instances int) (finish func()) {
	s.exec("DROP INDEX outbox_lanes")
	long := s.begin()
	s.add(long, s.queue("/q"), options{}, "a")
	db := d.open(nil)
	var running sync.WaitGroup
	for range instances {
		running.Go(func() { wantErr(s.t, "EnsureSchema", s.outbox.EnsureSchema(s.ctx, db), nil) })
	}
	synctest.Wait()
	return func() {
		must(s.t, long.Commit())
		running.Wait()
		db.Close()
		s.wantIndexes()
	}
}

func TestEnsureSchemaOutlastsTheTimeoutsOfItsConnections(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		d := s.with("lock_timeout=20 statement_timeout=60000")
		if s.Dialect == zksql.SQLite {
			d.Address = strings.Replace(s.Address, "_busy_timeout=30000", "_busy_timeout=1", 1)
		} else { // This stands for an index that takes longer than any timeout.
			s.exec(`CREATE FUNCTION slow() RETURNS event_trigger LANGUAGE plpgsql
				AS $$BEGIN ASSERT current_setting('statement_timeout') = '0', 'timed out'; END$$;
				CREATE EVENT TRIGGER slow ON ddl_command_start WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION slow()`)
			defer s.exec("DROP EVENT TRIGGER slow")
		}
		defer s.ensureBesideAProducer(d, 2)()
		db := d.open(nil)
		defer db.Close()
		ctx, cancel := context.WithTimeout(s.ctx, time.Millisecond)
		defer cancel()
		wantErr(s.t, "EnsureSchema with a deadline", s.outbox.EnsureSchema(ctx, db), context.DeadlineExceeded)
	})
}

func TestEnsureSchemaDoesNotWaitForAnotherSchema(t *testing.T) {
	other := newPostgres(t).with("lock_timeout=1000")
	simulate(t, newPostgres(t), setup{}, func(s *service) {
		defer s.ensureBesideAProducer(s.database, 1)()
		db := other.open(nil)
		defer db.Close()
		ctx, cancel := context.WithTimeout(s.ctx, 500*time.Millisecond)
		defer cancel()
		wantErr(s.t, "EnsureSchema", s.outbox.EnsureSchema(ctx, db), nil)
	})
}

func TestInstanceThatHasWaitedSeesWhatAnotherHasCreated(t *testing.T) {
	onPostgres(t, func(s *service) {
		s.exec("DROP TABLE outbox")
		other := s.begin()
		defer other.Rollback()
		must(s.t, second(other.Exec(s.outbox.Schema())))
		var commit sync.Once
		db := s.open(func(_ context.Context, query string, after bool) error {
			if after && strings.Contains(query, "pg_advisory") {
				commit.Do(func() { wantErr(s.t, "Commit", other.Commit(), nil) })
			}
			return nil
		})
		defer db.Close()
		must(s.t, s.outbox.EnsureSchema(s.ctx, db))
		s.wantIndexes()
	})
}

func TestRelayWarnsOfAMissingIndex(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.exec("ALTER TABLE outbox RENAME TO old; " + s.outbox.Schema())
		for _, job := range []string{"without indexes", "with them"} {
			s.commit("/q", options{}, job)
			stop := s.relay(s.Member(0), nil)
			s.settle(0)
			stop()
			if n := s.logs.noIndex.Load(); n != 1 {
				s.t.Errorf("%s: %d warnings in all, want 1", job, n)
			}
			must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
		}
	})
}

func TestViewCountsAsComplete(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.exec("ALTER TABLE outbox RENAME TO jobs; CREATE VIEW outbox AS SELECT * FROM jobs")
		must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
		if s.Dialect == zksql.SQLite { // Its views are read-only.
			return
		}
		s.wantRelayed(s.database, "/q")
		if n := s.logs.noIndex.Load(); n != 0 {
			s.t.Errorf("%d warnings of a missing index, want none", n)
		}
	})
}
