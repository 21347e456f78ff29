// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"strings"
)

// Tx is your transaction. A *sql.Tx is one. For a pgx.Tx, embed it in a type whose
// ExecContext calls Exec, and returns a driver.RowsAffected.
//
// A pool, or a connection outside a transaction, is refused with
// zk.ErrBadArguments. A value with the method Commit counts as a transaction. For
// any other, each call first asks the database, which costs a statement.
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// checkTx refuses a Tx on which each statement would commit by itself.
func (t table) checkTx(ctx context.Context, op string, tx Tx) error {
	open, err := t.inTransaction(ctx, tx)
	if err == nil && !open {
		return badArgument(op, "this %T is not a transaction: begin one, and pass that", tx)
	}
	return t.failed("checking the transaction for", err)
}

func (t table) inTransaction(ctx context.Context, tx Tx) (bool, error) {
	switch tx.(type) {
	case *sql.DB:
		return false, nil
	case interface{ Stats() sql.DBStats }: // It embeds a pool, so a Commit proves nothing.
	case interface{ Commit() error }, interface{ Commit(context.Context) error }:
		return true, nil
	}
	if t.dialect == SQLite {
		// SQLite refuses this inside a transaction, and ignores it outside.
		_, err := tx.ExecContext(ctx, `PRAGMA temp.synchronous = OFF`)
		if err != nil && strings.Contains(err.Error(), "inside a transaction") {
			return true, nil
		}
		return false, err
	}
	// The INSERT takes this lock anyway.
	_, err := tx.ExecContext(ctx, t.sql(`LOCK TABLE {table} IN ROW EXCLUSIVE MODE`))
	if hasState(err, noTransaction) {
		return false, nil
	}
	return err == nil, err
}
