// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// leaseSuffix is appended to the name of an outbox table to form the name of
// the table that holds the relay's lease.
const leaseSuffix = "_zk_relay"

const createLease = `CREATE TABLE IF NOT EXISTS {lease} (
  id       integer PRIMARY KEY, -- always 1
  ensemble text NOT NULL, -- whose relay takes the jobs
  relay    bigint NOT NULL, -- random, and 0 once it has stopped
  renewals bigint NOT NULL,
  asked    integer NOT NULL -- 1 while another ensemble waits for a renewal
)`

const (
	checkEvery = time.Second

	// leaseTerm is how long a new relay waits for another ensemble to renew the
	// lease before the new relay takes the lease over.
	leaseTerm = 3 * checkEvery

	// maxRetakes is how many times, during one leadership, a relay may have to
	// take the lease back from another relay of its own ensemble before it logs
	// an error. A single time is normal, because a former leader that was
	// paused may write to the lease late.
	maxRetakes = 2
)

var (
	errLeaseLost = errors.New("a relay of another ensemble has taken it")

	// errLeaseLater means that the relay may carry on although it could not
	// write the lease. It is returned if SQLite is locked and no other ensemble
	// has the lease. The relay tries the write again later. Waiting for the
	// lock instead would make committed jobs wait for a user's open
	// transaction.
	errLeaseLater = errors.New("no other ensemble has the lease, but the database is locked")
)

// lease keeps the relays of two different ensembles from taking jobs from the
// same outbox table (D65). A row in a second table names the ensemble and the
// relay that hold the lease. Each call to Relay has its own lease value.
//
// Relays of the same ensemble take the lease from each other without waiting,
// because their election already decides which of them runs. A relay of another
// ensemble must first ask the holder for a renewal, and takes over only if none
// comes. The holder renews only when asked, so an idle relay writes nothing.
//
// The relay does not use the database's advisory locks to keep other ensembles
// out. An advisory lock would tie up a connection, which a pool with a single
// connection cannot spare, and SQLite has no advisory locks.
type lease struct {
	relay int64 // a random, nonzero ID for this call to Relay

	usable  bool      // the lease table exists, and this database role may write it
	warned  bool      // the warning that the table is unusable has been logged
	written bool      // the stored lease may name this relay
	rival   bool      // another ensemble has renewed the lease since this relay last did
	checked time.Time // when the lease was last verified; zero until this leadership has it

	retakes  int       // how often this leadership took the lease back from its own ensemble
	reported time.Time // when the error about a second relay was last logged
}

// leaseRow is the lease as it is stored in the database. It contains a count of
// renewals instead of a timestamp, so the relays' clocks do not need to agree.
type leaseRow struct {
	ensemble        string
	relay, renewals int64
	asked           bool
}

// keep blocks until the lease allows this relay to take jobs. It queries the
// database only if checkEvery has passed since the last successful check.
func (l *lease) keep(ctx context.Context, db store, s *zk.Session) error {
	if !l.usable || time.Since(l.checked) < checkEvery || s.ClusterID() == "" {
		return nil
	}
	n, err := db.shortcut(ctx, readLease,
		`SELECT 1 FROM {lease} WHERE ensemble = $1 AND relay = $2 AND asked = 0 AND {fit}`, s.ClusterID(), l.relay)
	if n == 0 && err == nil {
		err = l.acquire(ctx, db, s)
	}
	if errors.Is(err, errLeaseLater) {
		return nil
	}
	l.checked = time.Now()
	return db.failed("leasing", err)
}

// acquire takes or renews the lease. If another ensemble holds the lease,
// acquire tests whether that ensemble is still active, by setting a flag in the
// lease row that asks the holder to renew. acquire blocks for as long as the
// holder keeps renewing. It returns errLeaseLost if another ensemble has taken
// the lease since this relay became the leader.
func (l *lease) acquire(ctx context.Context, db store, s *zk.Session) error {
	var renewals int64
	var changed, logged time.Time
	for attempt, unlocked := 0, time.Now(); ; attempt++ {
		row, err := transact(ctx, db.database, readLease, selectLease)
		if err != nil {
			return err
		}
		ours := row.ensemble == s.ClusterID()
		if row.renewals != renewals {
			l.rival = !ours && (l.rival || !changed.IsZero())
			renewals, changed = row.renewals, time.Now()
		}
		over := row.relay == 0 || row.asked && time.Since(changed) >= leaseTerm
		// If the ensemble that holds the lease is known to be active, wait
		// longer for its renewal before taking the lease over. Its relay may
		// have stopped, and a replacement may be able to renew only after a
		// restart, or after a session has expired.
		if l.rival {
			over = time.Since(changed) >= leaseTerm+2*s.Timeout()
		}
		switch {
		case ours && row.relay == l.relay && !row.asked:
			return nil
		// Another ensemble has taken the lease from us, and may already have
		// relayed the rows that we have read.
		case !ours && row.ensemble != "" && !l.checked.IsZero():
			l.rival = true
			return errLeaseLost
		case ours || over:
			var n int64
			l.written = true
			if n, err = db.changeLease(ctx, renewLease, s.ClusterID(), l.relay, row.renewals); n > 0 {
				l.rival = false
				l.countRetake(row, db, s)
				return err
			}
			if db.dialect == SQLite && isBusy(err) && (ours || row.relay == 0) {
				return errLeaseLater
			}
		case !row.asked:
			_, err = db.changeLease(ctx, `UPDATE {lease} SET asked = 1 WHERE {fit}`)
			changed = time.Now()
		case l.rival && time.Since(logged) >= time.Minute:
			logged = time.Now()
			s.Logger().Error("outbox is relayed by another ensemble; taking no jobs",
				"table", db.name, "ensemble", s.ClusterID(), "other", row.ensemble)
		}
		if err == nil {
			unlocked = time.Now()
		} else if !isBusy(err) || time.Since(unlocked) > db.timeout {
			return err
		}
		recipes.Backoff{Max: checkEvery / 4}.Wait(ctx, attempt) // if ctx is done, the next read reports it
	}
}

// countRetake detects a second relay that has the same ensemble ID as this one,
// but does not take part in the same election. It is called after this relay
// has written the lease, and is given the lease row from before that write. It
// logs an error if this relay has to take the lease back repeatedly.
//
// For example, a copy of an ensemble has the same ID as the original, so their
// relays keep taking the lease from each other. Nothing shows which ensemble is
// the real one, so both relays keep running.
func (l *lease) countRetake(was leaseRow, db store, s *zk.Session) {
	if l.checked.IsZero() {
		l.retakes = 0
		return
	}
	if was.relay == l.relay {
		return
	}
	l.retakes++
	if l.retakes > maxRetakes && time.Since(l.reported) >= time.Minute {
		l.reported = time.Now()
		s.Logger().Error("outbox has a second relay; stop the copy of this ensemble, or give all relays one path",
			"table", db.name, "ensemble", s.ClusterID())
	}
}

// renewLease takes or renews the lease. It overwrites another ensemble's lease
// only if that lease has not been renewed since we read it.
const renewLease = `INSERT INTO {lease} AS l (id, ensemble, relay, renewals, asked)
SELECT 1, CAST($1 AS text), CAST($2 AS bigint), 1, 0 WHERE {fit} ON CONFLICT (id) DO UPDATE
SET ensemble = excluded.ensemble, relay = excluded.relay, renewals = l.renewals + 1, asked = 0
WHERE l.ensemble = excluded.ensemble OR l.renewals = $3`

func selectLease(tx txn) (r leaseRow, err error) {
	err = tx.row(`SELECT ensemble, relay, renewals, asked FROM {lease}`).
		Scan(&r.ensemble, &r.relay, &r.renewals, &r.asked)
	if errors.Is(err, sql.ErrNoRows) {
		return r, nil
	}
	return r, err
}

// release gives up the lease, so that a relay of another ensemble can start
// immediately. If the write fails, such a relay has to wait for leaseTerm.
func (l *lease) release(ctx context.Context, db store) {
	if l.written {
		db.timeout = time.Second
		db.changeLease(context.WithoutCancel(ctx), `UPDATE {lease} SET relay = 0 WHERE relay = $1 AND {fit}`, l.relay)
	}
}

// changeLease runs a statement that changes the lease, and returns the number
// of affected rows. It first tries the shortcut method, which needs only one
// round trip, and falls back on a full transaction. The statement must
// therefore contain the placeholder {fit}, where shortcut inserts its check of
// the connection.
//
// If the database is locked, changeLease may fail with an error that isBusy
// recognizes. It turns off SQLite's busy timeout for the statement, because
// SQLite's wait for a user's transaction would ignore ctx, and would keep the
// fake clock of a synctest bubble from advancing.
func (s store) changeLease(ctx context.Context, statement string, args ...any) (int64, error) {
	if n, err := s.shortcut(ctx, writeLease, statement, args...); n > 0 || err != nil {
		return n, err
	}
	return transact(ctx, s.database, writeLease, func(tx txn) (int64, error) {
		if tx.dialect == SQLite {
			var timeout int
			if err := tx.row(`PRAGMA busy_timeout`).Scan(&timeout); err != nil {
				return 0, err
			}
			defer tx.conn.ExecContext(context.WithoutCancel(tx.ctx), fmt.Sprint(`PRAGMA busy_timeout = `, timeout))
			if err := tx.exec(`PRAGMA busy_timeout = 0`); err != nil {
				return 0, err
			}
		}
		return tx.change(strings.Replace(statement, "{fit}", "true", 1), args...)
	})
}

// lacksLease reports whether the lease table is missing, or cannot be used by
// the relay's database role. Only the outbox's own schema is searched, because
// a table with that name in another schema of the search path belongs to
// another outbox.
func lacksLease(tx txn) (bool, error) {
	var can bool
	err := tx.row(catalogs[tx.dialect].hasName, tx.name+leaseSuffix).Scan(&can)
	if can && tx.dialect == PostgreSQL {
		err = tx.row(`SELECT has_table_privilege(t, 'SELECT') AND has_table_privilege(t, 'INSERT')
AND has_table_privilege(t, 'UPDATE') AND NOT row_security_active(t) FROM to_regclass('{lease}') t`).Scan(&can)
	}
	return !can, err
}

// addLeaseTable creates the lease table if possible. It ignores errors, because
// an outbox also works without that table. The relay then logs a warning.
func addLeaseTable(ctx context.Context, d database) {
	if should, _ := transact(ctx, d, inspect, shouldAddLeaseTable); should {
		transact(ctx, d, changeSchema, func(tx txn) (any, error) { return nil, tx.exec(createLease) })
	}
}

// shouldAddLeaseTable reports whether the lease table is missing and this
// connection should create it. In PostgreSQL, that requires that the current
// role owns the outbox table, and can create the lease table in the same
// schema.
func shouldAddLeaseTable(tx txn) (should bool, err error) {
	var present bool
	err = tx.row(catalogs[tx.dialect].hasName, tx.name+leaseSuffix).Scan(&present)
	if err != nil || present || tx.on.readOnly {
		return false, err
	}
	if tx.dialect == SQLite {
		return true, nil
	}
	err = tx.row(`SELECT pg_has_role(relowner, 'USAGE') AND has_schema_privilege(n.oid, 'CREATE')
AND nspname = coalesce(nullif(CAST($1 AS text), ''), current_schema())
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass('{table}')`, tx.schema).
		Scan(&should)
	return should, err
}
