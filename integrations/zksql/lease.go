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

// leaseSuffix follows the name of an outbox, to make that of its lease's table.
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

	// leaseTerm is how long a new relay waits for a renewal by another ensemble.
	leaseTerm = 3 * checkEvery

	// maxRetakes is how often a leader takes the lease back before it reports a second relay.
	// Once is normal: a former leader that was paused may write late.
	maxRetakes = 2
)

var (
	errLeaseLost = errors.New("a relay of another ensemble has taken it")

	// errLeaseLater lets the relay go on, because committed jobs do not wait for a user's transaction.
	errLeaseLater = errors.New("no other ensemble has the lease, but the database is locked")
)

// lease keeps the relays of two ensembles from sharing a table (D65). Those of one
// ensemble take it from each other at once, because their election decides. A relay
// renews it only when asked, so an idle one writes nothing. Each call of Relay has one.
type lease struct {
	relay int64 // names that call, and is not 0

	usable  bool      // The table is there, and this role may write it.
	warned  bool      // The log says that it is not.
	written bool      // The row may name this relay.
	rival   bool      // Another ensemble has renewed it since this relay last did.
	checked time.Time // It is zero until this leadership has the lease.

	retakes  int       // how often this leadership has taken it back from its own ensemble
	reported time.Time // when the log last said so
}

// leaseRow is the stored lease. It has no time, so no clocks need to agree.
type leaseRow struct {
	ensemble        string
	relay, renewals int64
	asked           bool
}

// keep returns once this relay may take jobs. It looks again after checkEvery.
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

// acquire renews the lease, or waits until no relay of another ensemble does.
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
		if l.rival { // Its next relay may have to wait for a restart, or for a session to expire.
			over = time.Since(changed) >= leaseTerm+2*s.Timeout()
		}
		switch {
		case ours && row.relay == l.relay && !row.asked:
			return nil
		case !ours && row.ensemble != "" && !l.checked.IsZero(): // The rows that we have read may be gone.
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
		recipes.Backoff{Max: checkEvery / 4}.Wait(ctx, attempt) // The next read reports ctx's end.
	}
}

// countRetake reports a relay that has this ensemble's id, but is not in its election. A copy
// of an ensemble has the same id, and nothing tells which is the real one. So both go on.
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

// renewLease replaces another ensemble's lease only if that is as we have read it.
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

// release lets an ensemble that follows begin at once. If it fails, that waits for leaseTerm.
func (l *lease) release(ctx context.Context, db store) {
	if l.written {
		db.timeout = time.Second
		db.changeLease(context.WithoutCancel(ctx), `UPDATE {lease} SET relay = 0 WHERE relay = $1 AND {fit}`, l.relay)
	}
}

// changeLease runs a statement for shortcut, if need be in a transaction. It may fail as
// isBusy says. SQLite's own wait for a user's transaction would ignore ctx, and stop the
// time of a synctest bubble.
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

// lacksLease reports whether the relay cannot use the lease's table. One in another schema
// of the search path belongs to another outbox.
func lacksLease(tx txn) (bool, error) {
	var can bool
	err := tx.row(catalogs[tx.dialect].hasName, tx.name+leaseSuffix).Scan(&can)
	if can && tx.dialect == PostgreSQL {
		err = tx.row(`SELECT has_table_privilege(t, 'SELECT') AND has_table_privilege(t, 'INSERT')
AND has_table_privilege(t, 'UPDATE') AND NOT row_security_active(t) FROM to_regclass('{lease}') t`).Scan(&can)
	}
	return !can, err
}

// addLeaseTable creates the lease's table if it can. An outbox works without one, and
// its relay then warns.
func addLeaseTable(ctx context.Context, d database) {
	if should, _ := transact(ctx, d, inspect, shouldAddLeaseTable); should {
		transact(ctx, d, changeSchema, func(tx txn) (any, error) { return nil, tx.exec(createLease) })
	}
}

// shouldAddLeaseTable reports whether the table is missing, and the outbox's owner would
// create it beside the outbox.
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
