// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// access describes the requirements of one of this package's own database
// transactions. In addition, all of these transactions run at an isolation
// level that cannot cause a user's transaction to abort.
type access struct {
	primary bool // must run on a primary that accepts writes
	writes  bool
	allRows bool // fails if row-level security could hide a row
	relay   bool // forces index scans, has a timeout, and waits only briefly for row locks
	durable bool // succeeds only if the commit will survive a crash and a failover
	lazy    bool // commits without waiting for the disk or for standbys
	alone   bool // excludes other such transactions, and may fail with a busy error (see isBusy)
	single  bool // is one statement that checks its own connection (see shortcut)
}

var (
	inspect      = access{}
	countJobs    = access{allRows: true}
	changeSchema = access{primary: true, writes: true, alone: true}
	readJobs     = access{primary: true, allRows: true, relay: true}
	holdJobs     = access{primary: true, allRows: true, relay: true, writes: true}
	deleteJobs   = access{primary: true, allRows: true, relay: true, writes: true, durable: true}
	readLease    = access{primary: true, relay: true}
	writeLease   = access{primary: true, relay: true, writes: true, lazy: true}
)

const (
	// driverPatience is how long transact waits for the driver to return after
	// the context is done, before it abandons the call.
	driverPatience = 250 * time.Millisecond

	// maxCalls limits how many transactions may be unfinished at once, and so
	// how many goroutines and connections can be stuck in a driver that does
	// not return.
	maxCalls = 16
)

// database combines a table with the connection pool through which it is
// reached. The code makes no assumptions about the pool's connections: they may
// have any settings, and may lead to different servers.
type database struct {
	table
	pool    *sql.DB
	timeout time.Duration           // the time limit for each of the relay's transactions
	calls   chan struct{}           // a semaphore with one element for each unfinished transaction
	last    *atomic.Pointer[server] // the server last seen, from which shortcut decides whether to try
}

func newDatabase(t table, pool *sql.DB) database {
	return database{table: t, pool: pool, calls: make(chan struct{}, maxCalls), last: new(atomic.Pointer[server])}
}

// transact runs fn in a transaction that meets need. All use of the connection
// pool goes through transact.
//
// transact returns soon after ctx is done, even if the driver ignores ctx. In
// that case fn keeps running in the background, so fn must not share variables
// with the caller of transact.
func transact[T any](ctx context.Context, d database, need access, fn func(txn) (T, error)) (none T, _ error) {
	if need.relay {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.timeout)
		defer cancel()
	}
	select {
	case d.calls <- struct{}{}:
	default:
		return none, fmt.Errorf("%d earlier calls still hang in the driver", maxCalls)
	}
	run := d.onPostgres
	if d.dialect == SQLite || need.single {
		run = d.autocommit
	}
	var result T
	done := make(chan error, 1)
	go func() {
		err := run(ctx, need, func(tx txn) (err error) {
			result, err = fn(tx)
			return err
		})
		<-d.calls
		done <- err
	}()
	select {
	case err := <-done:
		if ctx.Err() == nil { // if ctx is done, the driver may have interrupted the commit
			return result, err
		}
	case <-ctx.Done():
		select {
		case <-done:
		case <-time.After(driverPatience):
		}
	}
	return none, fmt.Errorf("waiting for the database: %w", ctx.Err())
}

// autocommit normally runs fn without an enclosing transaction, so that each
// statement commits by itself. This is the usual mode for SQLite, where an open
// transaction would keep the database's only write lock if this process were
// paused. There is one exception: if need.alone asks for exclusive access,
// autocommit wraps fn in a transaction.
func (d database) autocommit(ctx context.Context, need access, fn func(txn) error) error {
	conn, err := d.pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	tx := txn{table: d.table, ctx: ctx, conn: conn}
	if !need.alone {
		return fn(tx)
	}
	err = tx.exec(`BEGIN IMMEDIATE`)
	if err == nil {
		err = fn(tx)
	}
	if err == nil {
		err = tx.exec(`COMMIT`)
	}
	if err != nil {
		conn.ExecContext(context.WithoutCancel(ctx), `ROLLBACK`)
	}
	return err
}

// txn runs the statements of one call to transact. Its methods expand
// placeholders such as {table} in each statement (see table.sql).
type txn struct {
	table
	on   server // set only in a full PostgreSQL transaction
	ctx  context.Context
	conn interface {
		Tx
		QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
		QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	}
}

func (tx txn) exec(statement string) error {
	_, err := tx.conn.ExecContext(tx.ctx, tx.sql(statement))
	return err
}

// change runs a statement, and returns the number of rows that it affected.
func (tx txn) change(statement string, args ...any) (int64, error) {
	result, err := tx.conn.ExecContext(tx.ctx, tx.sql(statement), args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (tx txn) row(statement string, args ...any) *sql.Row {
	return tx.conn.QueryRowContext(tx.ctx, tx.sql(statement), args...)
}

var errEnough = errors.New("no more rows are needed")

// each runs a query, and calls scan for each row of the result. scan can return
// errEnough to stop early without an error.
func (tx txn) each(statement string, args []any, scan func(*sql.Rows) error) error {
	rows, err := tx.conn.QueryContext(tx.ctx, tx.sql(statement), args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		err := scan(rows)
		if errors.Is(err, errEnough) {
			return rows.Close()
		}
		if err != nil {
			return err
		}
	}
	return rows.Err()
}

// column runs a query that selects a single column, and returns the column's
// values.
func column[T any](tx txn, statement string) (values []T, err error) {
	err = tx.each(statement, nil, func(rows *sql.Rows) error {
		values = append(values, *new(T))
		return rows.Scan(&values[len(values)-1])
	})
	return values, err
}
