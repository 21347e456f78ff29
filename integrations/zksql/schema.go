// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk/recipes"
)

// schema defines a table by its CREATE TABLE statement and its indexes.
type schema struct {
	create  string
	indexes []index
}

// index defines a partial index. An existing index is recognized by its columns
// and not by its name, because a renamed table keeps its indexes' names, so the
// expected name may belong to another table's index.
type index struct{ suffix, columns, where string }

func (i index) statement() string {
	return fmt.Sprintf(`CREATE INDEX IF NOT EXISTS "{name}_%s" ON {table} (%s) WHERE %s`, i.suffix, i.columns, i.where)
}

// unlessNameIsTaken returns a PostgreSQL statement that creates the index
// unless its name is taken. It checks the name in a DO block, because CREATE
// INDEX IF NOT EXISTS locks the table even if the index exists. Semicolons
// inside the block are escaped as \073, because migration tools split scripts
// at semicolons.
func (i index) unlessNameIsTaken() string {
	taken := strings.Replace(catalogs[PostgreSQL].hasName, "$1", "'{name}_"+i.suffix+"'", 1)
	block := fmt.Sprintf("BEGIN IF NOT (%s) THEN\n  %s;\nEND IF; END", taken, i.statement())
	return "DO E'" + strings.NewReplacer("'", "''", ";", `\073`).Replace(block) + "'"
}

func (i index) String() string { return "(" + i.columns + ") WHERE " + i.where }

func (s schema) script(t table) string {
	script := s.create + ";\n"
	for _, i := range s.indexes {
		statement := i.statement()
		if t.dialect == PostgreSQL {
			statement = i.unlessNameIsTaken()
		}
		script += statement + ";\n"
	}
	return t.sql(script)
}

// catalogs holds the queries that inspect the database's catalog, for each
// dialect. None of the queries locks the table.
var catalogs = map[Dialect]struct{ indexColumns, takesIndexes, hasName string }{
	PostgreSQL: {
		indexColumns: `SELECT string_agg(coalesce(attname, ''), ', ' ORDER BY n)
FROM pg_index CROSS JOIN unnest(indkey) WITH ORDINALITY AS k (num, n)
LEFT JOIN pg_attribute ON attrelid = indrelid AND attnum = num
WHERE indrelid = to_regclass('{table}') AND indisvalid AND indpred IS NOT NULL GROUP BY indexrelid`,
		takesIndexes: `SELECT relkind NOT IN ('v', 'f') FROM pg_class WHERE oid = to_regclass('{table}')`,
		hasName: `SELECT count(*) > 0 FROM pg_class
WHERE relname = $1 AND relnamespace = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('{table}'))`,
	},
	SQLite: {
		indexColumns: `SELECT (SELECT group_concat(coalesce(name, ''), ', ') FROM pragma_index_info(i.name))
FROM sqlite_master t, pragma_index_list(t.name) i WHERE lower(t.name) = '{name}' AND i.partial`,
		takesIndexes: `SELECT type = 'table' FROM sqlite_master
WHERE type IN ('table', 'view') AND lower(name) = '{name}'`,
		hasName: `SELECT count(*) > 0 FROM sqlite_master WHERE lower(name) = $1`,
	},
}

// missing lists the parts of a schema that do not exist in the database.
type missing struct {
	table   bool
	indexes []index
}

func (s schema) findMissing(tx txn) (missing, error) {
	var takesIndexes bool
	err := tx.row(catalogs[tx.dialect].takesIndexes).Scan(&takesIndexes)
	if errors.Is(err, sql.ErrNoRows) {
		return missing{table: true, indexes: s.indexes}, nil
	}
	if err != nil || !takesIndexes {
		return missing{}, err
	}
	present, err := column[string](tx, catalogs[tx.dialect].indexColumns)
	isPresent := func(i index) bool { return slices.Contains(present, i.columns) }
	return missing{indexes: slices.DeleteFunc(slices.Clone(s.indexes), isPresent)}, err
}

func (s schema) ensure(ctx context.Context, pool *sql.DB, t table) error {
	if err := t.checkCall(ctx, "ensure schema", pool); err != nil {
		return err
	}
	d := newDatabase(t, pool)
	for attempt := 0; ; attempt++ {
		lacks, err := transact(ctx, d, inspect, s.findMissing)
		if err == nil && (lacks.table || len(lacks.indexes) > 0) {
			_, err = transact(ctx, d, changeSchema, s.createMissing)
		}
		if !isBusy(err) { // also ends the loop once ctx is done, because transact then returns ctx's error
			return t.failed("setting up", err)
		}
		recipes.Backoff{Base: 100 * time.Millisecond, Max: 5 * time.Second}.Wait(ctx, attempt)
	}
}

// isBusy reports whether err means that another connection holds a conflicting
// lock. For SQLite it matches the error's text, because the drivers have no
// error type in common.
func isBusy(err error) bool {
	return hasState(err, lockNotAvailable) || err != nil && strings.Contains(err.Error(), "database is locked")
}

// createMissing creates the table and the indexes that do not exist. It runs
// under a lock and inspects the catalog again, because another instance may
// have created them since the caller checked.
func (s schema) createMissing(tx txn) (missing, error) {
	lacks, err := s.findMissing(tx)
	switch {
	case err != nil:
	case lacks.table:
		err = tx.exec(s.create)
	case len(lacks.indexes) > 0 && tx.dialect == PostgreSQL:
		err = lockOutWriters(tx)
	}
	for _, i := range lacks.indexes {
		if err == nil {
			err = i.create(tx)
		}
	}
	return lacks, err
}

// lockOutWriters takes the table lock that CREATE INDEX needs. All producers
// block while this lock request is waiting, so if the request times out,
// lockOutWriters pauses for a second to let them run.
//
// After a timeout, the other instances must not request the table lock during
// that pause either. lockOutWriters keeps them out by holding on to the
// advisory lock that lockName took. A failed LOCK TABLE would normally abort
// the whole transaction and release the advisory lock, so lockOutWriters sets a
// savepoint first.
func lockOutWriters(tx txn) error {
	if err := tx.exec(`SAVEPOINT named`); err != nil {
		return err
	}
	err := tx.exec(`LOCK TABLE {table} IN SHARE MODE`)
	if isBusy(err) {
		select {
		case <-time.After(time.Second):
		case <-tx.ctx.Done():
		}
	}
	return err
}

// create creates the index. If the usual name is taken, it appends the first
// number that makes the name unique.
func (i index) create(tx txn) error {
	for n, plain := 2, i.suffix; ; n++ {
		var taken bool
		if err := tx.row(catalogs[tx.dialect].hasName, tx.name+"_"+i.suffix).Scan(&taken); err != nil {
			return err
		}
		if !taken {
			return tx.exec(i.statement())
		}
		i.suffix = fmt.Sprint(plain, n)
	}
}
