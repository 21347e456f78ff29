// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/zk/zk"
)

// Dialect selects the database system for which SQL is generated.
type Dialect int

// The databases that this package supports.
const (
	PostgreSQL Dialect = iota + 1
	SQLite
)

// table identifies a database table by its validated name and its SQL dialect.
// The zero value is not a valid table.
type table struct {
	dialect      Dialect
	schema, name string
}

// tableName matches a valid table name, with an optional schema. The length
// limit leaves space for the suffixes of index names within PostgreSQL's limit
// of 63 bytes. Uppercase letters are not allowed, so that a name means the same
// whether or not it is quoted.
var tableName = regexp.MustCompile(`^(?:([a-z_][a-z0-9_]{0,62})\.)?([a-z_][a-z0-9_]{0,49})$`)

func newTable(op string, d Dialect, name string) (table, error) {
	parts := tableName.FindStringSubmatch(name)
	switch {
	case d != PostgreSQL && d != SQLite:
		return table{}, badArgument(op, "the dialect must be PostgreSQL or SQLite")
	case parts == nil:
		return table{}, badArgument(op, "table %q: a name has 1 to 50 of a-z, 0-9 and _, and no digit first", name)
	case parts[1] != "" && d == SQLite:
		return table{}, badArgument(op, "table %q: only PostgreSQL has schemas", name)
	}
	return table{d, parts[1], parts[2]}, nil
}

// sql expands the placeholders in statement, such as {table} and {now}, for
// this table and its dialect.
func (t table) sql(statement string) string {
	quoted := `"` + t.name + `"`
	if t.schema != "" {
		quoted = `"` + t.schema + `".` + quoted
	}
	words := []string{"{table}", quoted, "{name}", t.name, "{lease}", quoted[:len(quoted)-1] + leaseSuffix + `"`}
	if t.dialect == PostgreSQL {
		words = append(words, "{bytes}", "bytea", "{serial}", "bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY",
			"{now}", "CAST(extract(epoch FROM clock_timestamp()) * 1000 AS bigint)",
			"{each}", "json_array_elements_text")
		// SQLite treats $2 as a named parameter and not as a position, so $ is
		// replaced with ?.
	} else {
		words = append(words, "{bytes}", "blob", "{serial}", "integer PRIMARY KEY AUTOINCREMENT", "$", "?",
			"{now}", "CAST(round((julianday('now') - 2440587.5) * 86400000) AS bigint)", "{each}", "json_each")
	}
	return strings.NewReplacer(words...).Replace(statement)
}

// checkCall returns zk.ErrBadArguments for arguments that would make a call
// panic, such as a nil context. handle is a Tx or a *sql.DB.
func (t table) checkCall(ctx context.Context, op string, handle any) error {
	switch {
	case t.name == "":
		return badArgument(op, "no table: use NewOutbox or NewFence")
	case ctx == nil:
		return badArgument(op, "nil context")
	case handle == nil || handle == (*sql.Tx)(nil) || handle == (*sql.DB)(nil):
		return badArgument(op, "nil transaction or database")
	}
	return nil
}

// failed wraps a database error with the table's name and a description of what
// was being done. It returns nil if err is nil.
func (t table) failed(doing string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("zksql: %s table %s: %w", doing, t.name, err)
}

func badArgument(op, format string, args ...any) error {
	return &zk.Error{Op: op, Code: zk.ErrBadArguments, Err: fmt.Errorf(format, args...)}
}

// These are SQLSTATE error codes that PostgreSQL returns.
const noTransaction, readOnlyTransaction, lockNotAvailable = "25P01", "25006", "55P03"

// hasState reports whether err has the given SQLSTATE code. It falls back on
// searching the error's text, because some drivers expose the code only there.
func hasState(err error, code string) bool {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState() == code
	}
	return err != nil && strings.Contains(err.Error(), code)
}
