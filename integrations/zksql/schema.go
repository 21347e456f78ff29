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

// schema defines a table.
type schema struct {
	create  string
	indexes []index
}

// index is a partial index. We know it by its columns, because a table that is
// renamed takes the names of its indexes along.
type index struct{ suffix, columns, where string }

func (i index) statement() string {
	return fmt.Sprintf(`CREATE INDEX IF NOT EXISTS "{name}_%s" ON {table} (%s) WHERE %s`, i.suffix, i.columns, i.where)
}

// unlessNameIsTaken is statement for PostgreSQL, where IF NOT EXISTS locks the table
// before it looks. The block spells its semicolons \073, because tools split at those.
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

// catalogs has the queries for each dialect's catalog. None locks the table.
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

// missing is what a database lacks of a schema.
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
		if !isBusy(err) { // After the end of ctx, transact returns its error.
			return t.failed("setting up", err)
		}
		recipes.Backoff{Base: 100 * time.Millisecond, Max: 5 * time.Second}.Wait(ctx, attempt)
	}
}

// isBusy reports whether err says that someone else has a lock. The drivers of SQLite
// have only its text in common.
func isBusy(err error) bool {
	return hasState(err, lockNotAvailable) || err != nil && strings.Contains(err.Error(), "database is locked")
}

// createMissing reads the catalog again, because another instance may have been first.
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

// lockOutWriters takes the lock that CREATE INDEX needs. All producers wait behind a
// request for it, so a pause follows one that fails. The savepoint keeps the lock on
// the name until then, so that the other instances pause too.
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

// create gives the index the first name that is free.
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
