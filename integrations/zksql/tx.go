// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"reflect"
)

// Tx is your transaction. A *sql.Tx is one. For a pgx.Tx, embed it in a type whose
// ExecContext calls Exec, and returns a driver.RowsAffected.
//
// A pool, even a wrapped one, and a connection outside a transaction are refused
// with zk.ErrBadArguments. A value with the method Commit counts as a transaction.
// For any other, each call may first run a statement that changes nothing.
//
// In SQLite a wrapper is trusted unless it is seen to use a *sql.DB. So these pass
// even outside a transaction: a wrapped connection, an adapter without database/sql,
// and a wrapper that both prepares its statements and gives them its own deadline.
// If you run BEGIN on a *sql.DB with one connection, its wrapper sees harmless errors.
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
	if _, pool := tx.(*sql.DB); pool {
		return false, nil
	}
	if commits(reflect.TypeOf(tx)) {
		return true, nil
	}
	if t.dialect == SQLite {
		_, bare := tx.(*sql.Conn) // No wrapper would see its errors.
		trusted := !bare && (holdsTransaction(reflect.ValueOf(tx), maxWrapping) || bypassesPool(ctx, tx))
		return trusted || inSQLiteTransaction(ctx, tx), nil
	}
	// The INSERT takes this lock anyway.
	_, err := tx.ExecContext(ctx, t.sql(`LOCK TABLE {table} IN ROW EXCLUSIVE MODE`))
	if hasState(err, noTransaction) {
		return false, nil
	}
	return err == nil, err
}

// commits reports whether t has the Commit of a transaction. If t embeds a pool, a
// Commit proves nothing.
func commits(t reflect.Type) bool {
	if t.Implements(reflect.TypeFor[interface{ Stats() sql.DBStats }]()) {
		return false
	}
	return t.Implements(reflect.TypeFor[interface{ Commit() error }]()) ||
		t.Implements(reflect.TypeFor[interface{ Commit(context.Context) error }]())
}

// maxWrapping ends the search in wrappers that point to each other.
const maxWrapping = 4

// holdsTransaction reports whether v is a transaction, or has one in a field. It reads
// only the fields that are a Tx, because other goroutines may be changing the rest.
func holdsTransaction(v reflect.Value, depth int) bool {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	inner := reflect.Indirect(v)
	if !inner.IsValid() {
		return false
	}
	if commits(v.Type()) {
		return true
	}
	if inner.Kind() != reflect.Struct || depth == 0 {
		return false
	}
	for _, field := range inner.Fields() {
		if field.Type().Implements(reflect.TypeFor[Tx]()) && holdsTransaction(field, depth-1) {
			return true
		}
	}
	return false
}

// inSQLiteTransaction runs a statement that SQLite refuses only inside a transaction.
// Any error counts, because a wrapper may hide its text. One with another cause comes
// again at the write. The second run notices a wrapper that has rolled back because
// of the first.
func inSQLiteTransaction(ctx context.Context, tx Tx) bool {
	for range 2 {
		if _, err := tx.ExecContext(ctx, `PRAGMA temp.synchronous = OFF`); err == nil {
			return false
		}
	}
	return true
}
