// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"time"

	"github.com/zk/zk/recipes"
)

// The tenant column is optional, because a table from an earlier release lacks
// it until someone with the right privileges adds it. Statements therefore name
// the column only if they write or read a job that has a tenant.

// withTenant is the value of the layout column for a job that has a tenant.
// Such a job's queue always has the Kazoo layout. A relay that doesn't know the
// tenant column doesn't know this value either, so it rejects the job and keeps
// it in the table, instead of enqueuing it without its tenant.
const withTenant recipes.Layout = 128

// tenantColumn returns the SQL expression that selects a row's tenant, or NULL
// if the tenant is not needed.
func tenantColumn(needed bool) string {
	if needed {
		return "tenant"
	}
	return "NULL"
}

// columnPatience is how long addTenantColumn keeps trying while other
// transactions use the table. In PostgreSQL even a reader blocks ALTER TABLE,
// so without a time limit a program's start could be delayed for as long as a
// database backup runs.
const columnPatience = 2 * time.Second

// addTenantColumn adds the tenant column if it is missing and can be added. It
// ignores errors, because only jobs with a tenant need the column, and Enqueue
// reports the missing column for such jobs.
func addTenantColumn(ctx context.Context, d database) {
	for attempt, began := 0, time.Now(); ; attempt++ {
		should, err := transact(ctx, d, inspect, shouldAddTenantColumn)
		if should {
			_, err = transact(ctx, d, changeSchema, func(tx txn) (any, error) {
				// Another instance may have added the column in the meantime.
				if should, err := shouldAddTenantColumn(tx); !should {
					return nil, err
				}
				return nil, tx.exec(`ALTER TABLE {table} ADD COLUMN tenant {bytes}`)
			})
		}
		if !isBusy(err) || time.Since(began) >= columnPatience {
			return
		}
		recipes.Backoff{Base: 100 * time.Millisecond, Max: 500 * time.Millisecond}.Wait(ctx, attempt)
	}
}

// shouldAddTenantColumn reports whether the outbox is a real table that lacks
// the tenant column. In PostgreSQL, the current role must also own the table,
// and neither the table nor any of its partitions may be published.
func shouldAddTenantColumn(tx txn) (should bool, err error) {
	query := `SELECT count(*) > 0 FROM sqlite_master t WHERE type = 'table' AND lower(name) = '{name}'
AND NOT EXISTS (SELECT 1 FROM pragma_table_info(t.name) c WHERE lower(c.name) = 'tenant')`
	if tx.dialect == PostgreSQL {
		query = `SELECT count(*) > 0 FROM pg_class c
WHERE oid = to_regclass('{table}') AND relkind NOT IN ('v', 'f') AND pg_has_role(relowner, 'USAGE')
AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'tenant')
AND NOT EXISTS (
  WITH RECURSIVE altered (id) AS (SELECT c.oid UNION SELECT inhrelid FROM pg_inherits, altered WHERE inhparent = id)
  SELECT FROM altered JOIN pg_class a ON a.oid = id JOIN pg_namespace n ON n.oid = a.relnamespace
  JOIN pg_publication_tables p ON p.schemaname = n.nspname AND p.tablename = a.relname)`
	}
	err = tx.row(query).Scan(&should)
	return should && !tx.on.readOnly, err
}
