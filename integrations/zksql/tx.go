// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"reflect"
	"slices"
)

// Tx is the SQL transaction that you pass to [Enqueue] and [Fence.Check].
// *sql.Tx implements it. To use a pgx.Tx, embed it in a type with an
// ExecContext method that calls Exec and returns the result as a
// driver.RowsAffected.
//
// A Tx must really be a transaction, although pools and connections also have
// an ExecContext method. Enqueue and Check fail with [zk.ErrBadArguments] if
// you pass a pool or a connection of database/sql, sqlx, bun or GORM. They do
// accept a connection on which you have run BEGIN. Each call then runs up to
// two extra statements to verify that a transaction is open.
//
// Enqueue and Check recognize only the pools and connections of database/sql,
// sqlx, bun and GORM. They assume that any other type is a transaction, and run
// exactly one statement on it per call. If you pass your own wrapper around a
// pool, that statement runs outside your transaction. A job is then enqueued
// even if you roll back, and a fence gives no protection.
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// poolsAndConnections lists the types that commit each statement separately
// unless BEGIN has been run on them. checkTx sends extra statements to these
// types to find out whether they are in a transaction.
//
// checkTx tests only the listed types, because its extra statements would break
// wrappers that count statements or react to errors. It recognizes the types by
// name. Their methods would not identify them, because a wrapper around a
// transaction might embed a listed type, and so have the same methods.
var poolsAndConnections = []string{
	"database/sql.Conn",
	"github.com/jmoiron/sqlx.DB", "github.com/jmoiron/sqlx.Conn",
	"github.com/uptrace/bun.DB", "github.com/uptrace/bun.Conn",
	"gorm.io/gorm.PreparedStmtDB",
}

// checkTx returns zk.ErrBadArguments if tx is known not to be a transaction,
// meaning that it would commit each statement separately.
func (t table) checkTx(ctx context.Context, op string, tx Tx) error {
	refused, err := t.autocommits(ctx, tx)
	if refused {
		return badArgument(op, "this %T is not a transaction: begin one, and pass that", tx)
	}
	return t.failed("checking the transaction for", err)
}

func (t table) autocommits(ctx context.Context, tx Tx) (bool, error) {
	if _, pool := tx.(*sql.DB); pool {
		return true, nil
	}
	named := reflect.TypeOf(tx)
	if named.Kind() == reflect.Pointer {
		named = named.Elem()
	}
	if !slices.Contains(poolsAndConnections, named.PkgPath()+"."+named.Name()) {
		return false, nil
	}
	if t.dialect == SQLite {
		// SQLite rejects this statement inside a transaction, and accepts it
		// outside one. If it fails for some other reason, the caller's write
		// will report the same error.
		_, err := tx.ExecContext(ctx, `PRAGMA temp.synchronous = OFF`)
		return err == nil, nil
	}
	// PostgreSQL rejects SAVEPOINT only outside a transaction, and the
	// statement needs no privilege.
	_, err := tx.ExecContext(ctx, `SAVEPOINT zksql`)
	if err == nil {
		_, err = tx.ExecContext(ctx, `RELEASE zksql`)
	}
	return hasState(err, noTransaction), err
}
