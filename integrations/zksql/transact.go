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

// access says what a transaction of this package needs. Each one also runs at an
// isolation that cannot abort a user's transaction.
type access struct {
	primary bool // It runs on a primary that accepts writes.
	writes  bool
	allRows bool // It fails if row security could hide a row.
	relay   bool // It reads by indexes, and gives way to whoever has locked a row.
	durable bool // It succeeds only if its commit survives a crash and a failover.
	lazy    bool // Its commit waits for no disk and no standby.
	alone   bool // It excludes the others of its kind, and may fail as isBusy says.
	single  bool // It is one statement that checks its own connection. See shortcut.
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
	// driverPatience is how long a driver may take to notice the end of a context.
	driverPatience = 250 * time.Millisecond

	// maxCalls bounds the goroutines and connections that hang in a driver.
	maxCalls = 16
)

// database is the outbox's table, and the pool that reaches it. The pool's connections
// may have any settings, and may lead to different servers.
type database struct {
	table
	pool    *sql.DB
	timeout time.Duration           // the limit on each transaction of a relay
	calls   chan struct{}           // an element for each transaction that has not ended
	last    *atomic.Pointer[server] // the server seen last, which tells whether a shortcut is worth a try
}

func newDatabase(t table, pool *sql.DB) database {
	return database{table: t, pool: pool, calls: make(chan struct{}, maxCalls), last: new(atomic.Pointer[server])}
}

// transact runs fn in a transaction, and is the only way to the pool. It returns in
// time even if the driver does not. fn then runs on, so it must share no variable
// with its caller.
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
		if ctx.Err() == nil { // Otherwise the driver may have cut the commit short.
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

// autocommit lets each statement commit by itself, unless it must be alone. In SQLite
// a transaction would keep the only write lock while this process is paused.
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

// txn runs the statements of one call of transact, with the words of its table.
type txn struct {
	table
	on   server // It is known only in a full transaction of PostgreSQL.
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

// change returns how many rows a statement has changed.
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

// each calls scan for each row of a statement, until that returns errEnough.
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

// column returns the values of a statement that has one column.
func column[T any](tx txn, statement string) (values []T, err error) {
	err = tx.each(statement, nil, func(rows *sql.Rows) error {
		values = append(values, *new(T))
		return rows.Scan(&values[len(values)-1])
	})
	return values, err
}
