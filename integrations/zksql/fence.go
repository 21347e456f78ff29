// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/zk/zk"
)

// ErrStaleToken is returned by [Fence.Check] if the database has already seen a
// newer fencing token. It means that the caller has lost its lock, leadership
// or job, and must roll back the transaction.
var ErrStaleToken = errors.New("zksql: stale fencing token")

// maxFenceName is the maximum length of a name in bytes. It is small enough for
// the name to fit into an entry of a PostgreSQL index.
const maxFenceName = 2048

// Fence keeps a former holder of a lock from writing to a SQL database. It uses
// a table that stores the highest fencing token seen for each name, such as a
// lock's path. Create a Fence with [NewFence], and call [Fence.Check] at the
// start of each transaction that the lock protects:
//
//	if err := fence.Check(ctx, tx, "/app/billing", h.Token()); err != nil {
//		return err // and roll back tx
//	}
//
// A Fence is safe for concurrent use.
//
// Rows are never deleted from the table automatically. Delete a name's row only
// when no former holder can still be running.
//
// # After a restore
//
// A database that is restored from a backup has lost the tokens that were
// stored since the backup. Until the current holders have called Check again,
// it can therefore accept the token of a former holder.
//
// An ensemble that is new, or restored from a backup, derives its fencing
// tokens from the current time. If the machines' clocks had been set back, its
// tokens are lower than the tokens in the Fence's table, and all calls to Check
// fail. In that case, stop the old lock holders and then delete the table's
// rows.
type Fence struct {
	table  table
	upsert string
}

// NewFence returns a Fence that keeps its tokens in the named table. It does no
// I/O. The rules for the table's name and the possible error are the same as
// for [NewOutbox].
func NewFence(d Dialect, table string) (*Fence, error) {
	t, err := newTable("new fence", d, table)
	if err != nil {
		return nil, err
	}
	upsert := t.sql(`INSERT INTO {table} AS seen (name, token)
VALUES ($1, $2)
ON CONFLICT (name) DO UPDATE SET token = excluded.token WHERE seen.token <= excluded.token`)
	return &Fence{t, upsert}, nil
}

// Schema returns the SQL that creates the fence's table if it does not exist,
// for use with a migration tool.
func (f *Fence) Schema() string { return fenceSchema.script(f.table) }

// EnsureSchema creates the fence's table if it does not exist, in the same way
// as [Outbox.EnsureSchema].
func (f *Fence) EnsureSchema(ctx context.Context, db *sql.DB) error {
	if f == nil {
		return badArgument("ensure schema", "nil fence")
	}
	return fenceSchema.ensure(ctx, db, f.table)
}

var fenceSchema = schema{create: `CREATE TABLE IF NOT EXISTS {table} (
  name  {bytes} PRIMARY KEY,
  token bigint NOT NULL
)`}

// Check verifies that token is not older than any token that was committed for
// name. Call it before tx reads or writes the data that the token protects.
//
// If another transaction has committed with a higher token, Check returns
// [ErrStaleToken]. Otherwise it stores token, and locks the name's row until tx
// ends. The transactions that use one name therefore commit in the order of
// their tokens.
//
// Use a separate name for each exclusive lock, each election, and each order
// key of each queue. A name may contain any bytes, and must be 1 to 2,048 bytes
// long.
//
// At the isolation levels REPEATABLE READ and SERIALIZABLE, a check that
// overlaps with another check of the same name fails with PostgreSQL's
// serialization failure. Retry the transaction in that case. The retry gets
// ErrStaleToken if its token is outdated.
//
// Check can also return the driver's errors, and [zk.ErrBadArguments] for an
// invalid argument, such as a token below 1.
func (f *Fence) Check(ctx context.Context, tx Tx, name string, token zk.Token) error {
	if f == nil {
		return badArgument("fence", "nil fence")
	}
	if err := f.table.checkCall(ctx, "fence", tx); err != nil {
		return err
	}
	if name == "" || len(name) > maxFenceName {
		return badArgument("fence", "a name has 1 to %d bytes", maxFenceName)
	}
	if token <= 0 {
		return badArgument("fence", "%d is not a fencing token", token)
	}
	if err := f.table.checkTx(ctx, "fence", tx); err != nil {
		return err
	}
	const doing = "checking a token in"
	result, err := tx.ExecContext(ctx, f.upsert, []byte(name), int64(token))
	if err != nil {
		return f.table.failed(doing, err)
	}
	stored, err := result.RowsAffected()
	if err == nil && stored == 0 {
		return fmt.Errorf("%w: %d for %q", ErrStaleToken, token, name)
	}
	return f.table.failed(doing, err)
}
