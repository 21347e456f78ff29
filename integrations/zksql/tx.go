// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"reflect"
	"strings"
)

// Tx is your transaction. A *sql.Tx is one. For a pgx.Tx, embed it in a type whose
// ExecContext calls Exec, and returns a driver.RowsAffected.
//
// A pool, even a wrapped one, and a connection outside a transaction are refused
// with zk.ErrBadArguments. A value counts as a transaction if it has the method Commit,
// or is a struct that has a field such as a *sql.Tx, and none for a pool or a connection.
// It gets one number as a driver.Valuer, and is refused if it passes that to the
// ExecContext of a *sql.DB. But a type that embeds a *sql.Tx is trusted without that check,
// even while the transaction is nil or has ended. So a unit of work must itself fail outside
// its transaction if it embeds that, or if it falls back to anything but a *sql.DB, such as
// a pool of pgx or bun, a connection, a prepared statement or a transaction of its own.
//
// For any other value, each call may first run a statement that changes no data. In
// PostgreSQL that sets zksql.mark until the transaction ends, and the write reads it
// with current_setting. So such a wrapper must not reset it.
//
// In SQLite a wrapper is trusted unless it is seen to run a statement on a *sql.DB. So
// these pass even outside your transaction: a wrapped connection, a wrapper that takes
// a connection or begins a transaction for each statement, one that both prepares its
// statements and gives them its own deadline, and an adapter without database/sql.
// If you run BEGIN on a *sql.DB with one connection, its wrapper sees harmless errors.
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// PostgreSQL forgets the mark when a transaction ends. So a write that finds it is in
// the same transaction as the statement before. Neither needs a privilege or a table.
const (
	setMark = `SET LOCAL zksql.mark = 0`

	// needMark adds 0 to a number, or fails with an error that quotes noMark. A count of
	// rows would not do, because triggers and adapters change that.
	needMark = ` + CAST(coalesce(nullif(current_setting('zksql.mark', true), ''), '` + noMark + `') AS bigint)`
	noMark   = "zksql needs a transaction"
)

// write is a statement for the user's transaction.
type write struct {
	table
	op, doing     string // for errors
	plain, marked string
}

// newWrite takes a statement that has {mark} after one of its numbers.
func (t table) newWrite(op, doing, statement string) write {
	with := func(mark string) string { return t.sql(strings.Replace(statement, "{mark}", mark, 1)) }
	return write{table: t, op: op, doing: doing, plain: with(""), marked: with(needMark)}
}

// run refuses a Tx on which each statement would commit by itself. The last of args is
// an int64.
func (w write) run(ctx context.Context, tx Tx, args ...any) (sql.Result, error) {
	if claimsTransaction(reflect.TypeOf(tx), maxWrapping) {
		guarded := args
		if _, plain := tx.(embedsTx); !plain {
			last := len(args) - 1
			guarded = append(args[:last:last], offPool(args[last].(int64)))
		}
		result, err := tx.ExecContext(ctx, w.plain, guarded...)
		if err == nil || !strings.Contains(err.Error(), noMark) { // A wrapper may keep only the text.
			return result, w.failed(w.doing, err)
		}
	}
	_, pool := tx.(*sql.DB)
	switch {
	case pool:
	case w.dialect == SQLite && passesInSQLite(ctx, tx):
		result, err := tx.ExecContext(ctx, w.plain, args...)
		return result, w.failed(w.doing, err)
	case w.dialect == PostgreSQL:
		if _, err := tx.ExecContext(ctx, setMark); err != nil {
			return nil, w.failed("checking the transaction for", err)
		}
		result, err := tx.ExecContext(ctx, w.marked, args...)
		if err == nil || !lacksMark(ctx, tx, err) {
			return result, w.failed(w.doing, err)
		}
	}
	return nil, badArgument(w.op, "this %T is not a transaction: begin one, and pass that", tx)
}

// embedsTx is a *sql.Tx, or a type that has its methods, as those of sqlx and GORM do.
type embedsTx interface {
	StmtContext(ctx context.Context, stmt *sql.Stmt) *sql.Stmt
}

// lacksMark reports whether that is why a marked write has failed.
func lacksMark(ctx context.Context, tx Tx, err error) bool {
	if embedsPool(reflect.TypeOf(tx)) { // That of bun refuses our placeholders first.
		_, err = tx.ExecContext(ctx, `SELECT 0`+needMark)
	}
	return hasState(err, invalidText) && strings.Contains(err.Error(), noMark)
}

// passesInSQLite reports whether a Tx that claims no transaction counts as one.
func passesInSQLite(ctx context.Context, tx Tx) bool {
	_, bare := tx.(*sql.Conn) // No wrapper would see its errors.
	return !bare && bypassesPool(ctx, tx) || inSQLiteTransaction(ctx, tx)
}

func embedsPool(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[interface{ Stats() sql.DBStats }]())
}

func commits(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[interface{ Commit() error }]()) ||
		t.Implements(reflect.TypeFor[interface{ Commit(context.Context) error }]())
}

// maxWrapping ends the search in types that point to each other.
const maxWrapping = 4

// claimsTransaction reports whether t has a Commit, or wraps only such types. It looks at
// no value, because other goroutines may be changing those.
func claimsTransaction(t reflect.Type, depth int) (claims bool) {
	if embedsPool(t) { // Then a Commit proves nothing.
		return false
	}
	if commits(t) {
		return true
	}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || depth == 0 {
		return false
	}
	for field := range t.Fields() {
		isTx := field.Type.Implements(reflect.TypeFor[Tx]())
		if isTx && claimsTransaction(field.Type, depth-1) {
			claims = true
		} else if isTx || begins(field.Type) {
			return false
		}
	}
	return claims
}

func begins(t reflect.Type) bool {
	_, plain := t.MethodByName("Begin")
	_, withOptions := t.MethodByName("BeginTx")
	return plain || withOptions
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
