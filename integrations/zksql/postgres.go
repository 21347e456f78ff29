// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk/recipes"
)

// maxConnections is how many connections a transaction tries. After a failover a
// pool has broken ones, and ones to the former primary.
const maxConnections = 8

var errNotPrimary = errors.New("the server is a standby or read-only: connect to the primary")

// onPostgres runs fn on the first connection that has what it needs.
func (d database) onPostgres(ctx context.Context, need access, fn func(txn) error) error {
	for tried := 1; ; tried++ {
		conn, err := d.pool.Conn(ctx)
		if err != nil {
			return err
		}
		fit, err := d.onConnection(ctx, conn, need, fn)
		if fit || ctx.Err() != nil {
			conn.Close()
			return err
		}
		conn.Raw(func(any) error { return driver.ErrBadConn }) // This closes it for good.
		if tried == maxConnections {
			return err
		}
	}
}

// onConnection runs fn, unless it reports that the connection is not fit for that.
func (d database) onConnection(
	ctx context.Context, conn *sql.Conn, need access, fn func(txn) error,
) (fit bool, err error) {
	begun, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted, ReadOnly: !need.writes})
	if err != nil {
		return false, err
	}
	defer begun.Rollback()
	tx := txn{table: d.table, ctx: ctx, conn: begun}
	var on server
	err = tx.row(describeServer+", "+d.settings(need)).Scan(&on.readOnly, &on.readCommitted, &on.policies,
		&on.standbys, &on.showsStandbys, &on.started, new(string))
	if err != nil {
		return false, err
	}
	if need.primary && on.readOnly {
		// A pool behind database/sql, such as pgx's, keeps a connection that we only close.
		tx.exec(`SELECT pg_terminate_backend(pg_backend_pid())`)
		return false, errNotPrimary
	}
	tx.on = on
	d.last.Store(&on)
	if need.allRows && on.policies {
		err = acceptPolicies(tx)
	}
	if err == nil && need.alone {
		err = lockName(tx)
	}
	if err == nil {
		err = fn(tx)
	}
	if err == nil && need.allRows && on.policies {
		err = recheckPolicies(tx)
	}
	if err == nil {
		err = begun.Commit()
	}
	if err == nil && need.durable && on.standbys != "" && on.showsStandbys {
		err = on.awaitStandbys(txn{table: d.table, ctx: ctx, conn: conn})
	}
	return !errors.Is(err, errStalePlans), err
}

// lockName locks the name of a table, which need not exist, in the schema that it is or
// will be in. The shared lock excludes earlier releases, whose key has no schema.
func lockName(tx txn) error {
	err := tx.exec(fmt.Sprintf(`SELECT pg_advisory_xact_lock_shared(key), pg_advisory_xact_lock(key # CAST(coalesce(
  (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('{table}')),
  (SELECT oid FROM pg_namespace WHERE nspname = coalesce(nullif('%s', ''), current_schema()))
) AS bigint)) FROM CAST('%d' AS bigint) key`, tx.schema, hash("zksql "+tx.name)))
	if err != nil {
		return err
	}
	// to_regclass sees the last holder's table only after a lock on a further relation.
	return tx.exec(`SELECT FROM pg_index LIMIT 0`)
}

// shortcut tries a statement of the relay in one round trip, where a transaction takes
// four. The condition {fit} must keep it off the table if the connection does not have
// what it needs. shortcut returns the number of its rows, or 0 if that takes a transaction.
func (d database) shortcut(ctx context.Context, need access, statement string, args ...any) (int64, error) {
	if on := d.last.Load(); on == nil || !on.readCommitted || need.durable && on.standbys != "" {
		return 0, nil
	}
	fit := isReadCommitted + ` AND NOT ` + isReadOnly
	if need.durable {
		fit += ` AND ` + awaitedStandbys + ` = '' AND concat(` + giveWay + `, ` + flushCommit + `) <> ''`
	}
	if need.lazy {
		fit += ` AND concat(` + giveWay + `, ` + lazyCommit + `) <> ''`
	}
	need.single = true
	n, err := transact(ctx, d, need, func(tx txn) (int64, error) {
		return tx.change(strings.Replace(statement, "{fit}", `(SELECT `+fit+`)`, 1), args...)
	})
	if hasState(err, readOnlyTransaction) {
		return 0, nil
	}
	return n, err
}

const (
	// giveWay ends a deadlock before PostgreSQL does, which could abort the user's side.
	giveWay = `set_config('lock_timeout', '500ms', true)`

	// flushCommit makes a commit wait for the disks of all servers that it waits for at all.
	flushCommit = `set_config('synchronous_commit', CASE WHEN ` + commitsLocally + ` THEN 'local' ELSE 'on' END, true)`

	lazyCommit = `set_config('synchronous_commit', 'off', true)`
)

// settings returns an expression that configures one transaction. Nothing stays on
// the connection, which the user's transactions share.
func (d database) settings(need access) string {
	var calls []string
	set := func(name string, value any) {
		calls = append(calls, fmt.Sprintf("set_config('%s', '%v', true)", name, value))
	}
	// Without it a policy causes an error, and hides no row. A write needs it, because
	// its triggers may use other tables.
	set("row_security", need.writes)
	if need.relay {
		// The statistics and cached plans are usually of an empty outbox, and with
		// those every read would sort a whole backlog.
		for _, name := range [...]string{"enable_seqscan", "enable_sort", "enable_bitmapscan", "jit"} {
			set(name, "off")
		}
		// The server takes its locks from a relay that is paused or cut off.
		set("statement_timeout", d.timeout.Milliseconds())
		set("idle_in_transaction_session_timeout", d.timeout.Milliseconds())
		calls = append(calls, giveWay)
	}
	if need.alone {
		// Producers wait behind a request for a lock, so it is brief. ctx limits the rest.
		set("lock_timeout", "100ms")
		set("statement_timeout", 0)
		set("idle_in_transaction_session_timeout", "10s")
	}
	if need.durable {
		calls = append(calls, flushCommit)
	}
	if need.lazy {
		calls = append(calls, lazyCommit)
	}
	return "concat(" + strings.Join(calls, ", ") + ")"
}

// server is the other end of a transaction.
type server struct {
	readOnly      bool
	readCommitted bool   // That is the default isolation.
	policies      bool   // Row security may apply to this role and table.
	standbys      string // This is synchronous_standby_names, if that has an effect.
	showsStandbys bool   // This role may call the functions of awaitStandbys.
	started       int64  // It tells the servers behind a proxy apart.
}

const (
	serverStart = `CAST(extract(epoch FROM pg_postmaster_start_time()) * 1000000 AS bigint)`

	// isReadOnly asks for the default, because lib/pq overrules that in its BEGIN.
	isReadOnly      = `(pg_is_in_recovery() OR current_setting('default_transaction_read_only') = 'on')`
	isReadCommitted = `current_setting('default_transaction_isolation') = 'read committed'`

	// commitsLocally holds if the user has chosen to go on without the standbys.
	commitsLocally  = `current_setting('synchronous_commit') IN ('off', 'local')`
	awaitedStandbys = `CASE WHEN current_setting('max_wal_senders') = '0' OR ` + commitsLocally + `
THEN '' ELSE current_setting('synchronous_standby_names') END`

	describeServer = `SELECT ` + isReadOnly + `, ` + isReadCommitted + `,
` + mayHavePolicies + `, ` + awaitedStandbys + `,
has_function_privilege('pg_stat_get_wal_senders()', 'EXECUTE')
AND has_function_privilege('pg_current_wal_flush_lsn()', 'EXECUTE'),
` + serverStart
)

// writeSomething makes a commit wait for the standbys, which an empty one does not. If
// the role has lost this default privilege, only awaitStandbys is left.
func writeSomething(tx txn) error {
	var may bool
	err := tx.row(`SELECT has_function_privilege('lo_create(oid)', 'EXECUTE')
AND has_function_privilege('lo_unlink(oid)', 'EXECUTE')`).Scan(&may)
	if err != nil || !may {
		return err
	}
	return tx.exec(`SELECT lo_unlink(lo_create(0))`)
}

// missingGrant returns what awaitStandbys lacks to see what the standbys have, if anything.
func missingGrant(tx txn) (grant string, err error) {
	if tx.on.standbys == "" {
		return "", nil
	}
	if !tx.on.showsStandbys {
		return "EXECUTE on pg_stat_get_wal_senders and pg_current_wal_flush_lsn", nil
	}
	err = tx.row(`SELECT CASE WHEN pg_has_role('pg_read_all_stats', 'USAGE') THEN '' ELSE 'pg_read_all_stats' END`).
		Scan(&grant)
	return grant, err
}

// standbyCount finds the number in "2 (a, b)", "FIRST 2 (a, b)" and "ANY 2 (a, b)".
var standbyCount = regexp.MustCompile(`^[^\d"]*(\d+)\s*\(`)

// awaitStandbys waits until the synchronous standbys have all that is committed. A
// COMMIT whose own wait is canceled succeeds, with a warning that database/sql
// drops. A role without pg_read_all_stats sees only that a standby is connected,
// and has to trust it. We ask the function behind pg_stat_replication, because a
// host may filter or close that view.
func (s server) awaitStandbys(tx txn) error {
	needed := 1
	if count := standbyCount.FindStringSubmatch(s.standbys); count != nil {
		needed, _ = strconv.Atoi(count[1]) // PostgreSQL has checked it.
	}
	var goal sql.NullString
	for attempt := 0; ; attempt++ {
		var started int64
		var confirmed int
		err := tx.row(`SELECT CAST(goal AS text), `+serverStart+`, (
  SELECT count(*) FROM pg_stat_get_wal_senders()
  WHERE state IS NULL OR sync_state IN ('sync', 'quorum') AND flush_lsn >= goal
) FROM coalesce(CAST(CAST($1 AS text) AS pg_lsn), pg_current_wal_flush_lsn()) goal`, goal).
			Scan(&goal, &started, &confirmed)
		if err == nil && started != s.started {
			err = errors.New("the server has changed before its standbys have confirmed the commit")
		}
		if err != nil || confirmed >= needed {
			return err
		}
		recipes.Backoff{Base: time.Millisecond, Max: 100 * time.Millisecond}.Wait(tx.ctx, attempt)
	}
}
