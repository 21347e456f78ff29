// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"database/sql"
	"errors"
	"fmt"
)

// mayHavePolicies is a cheap SQL condition that is true if row-level security
// may apply to the outbox table. If it is false, acceptPolicies can be skipped.
const mayHavePolicies = `(SELECT relkind = 'v' OR row_security_active(oid) FROM pg_class
WHERE oid = to_regclass('{table}')) IS TRUE`

// securedTables is a query that lists the tables whose row-level security
// policies apply to a read of the outbox. With each table, it returns the role
// as which PostgreSQL reads that table. If the outbox is a view, the tables
// behind it are read as the view's owner, unless the view has the
// security_invoker option.
const securedTables = `WITH RECURSIVE reads (rel, reader) AS (
  SELECT CAST(to_regclass('{table}') AS oid), current_user
  UNION
  SELECT refobjid, CASE WHEN (
    SELECT CAST(option_value AS boolean) FROM pg_options_to_table(reloptions) WHERE option_name = 'security_invoker'
  ) THEN current_user ELSE pg_get_userbyid(relowner) END
  FROM reads JOIN pg_class c ON c.oid = rel AND relkind = 'v'
  JOIN pg_rewrite r ON ev_class = rel AND ev_type = '1'
  JOIN pg_depend ON classid = r.tableoid AND objid = r.oid AND refclassid = c.tableoid AND refobjid <> rel
)
SELECT rel, reader FROM reads JOIN pg_class c ON c.oid = rel JOIN pg_roles ON rolname = reader
WHERE relrowsecurity AND NOT rolsuper AND NOT rolbypassrls
AND (relforcerowsecurity OR NOT pg_has_role(reader, relowner, 'USAGE'))`

// showsAllRows is a query that helps to find out whether a table's row-level
// security policies let a role see every row. Its inputs are the table ("rel")
// and the role ("reader"). It returns the text of a SQL condition, which is
// true if the role sees every row.
//
// Two kinds of policy cannot be evaluated in advance, so the query assumes that
// they hide rows:
//
//   - A policy that refers to a column. The column appears as a VAR node in the
//     policy's expression tree.
//   - A policy with a subquery that would run with another role's privileges.
const showsAllRows = `SELECT
  '(' || coalesce(string_agg(test, ' OR ') FILTER (WHERE polpermissive), 'false') || ') AND ' ||
  coalesce(string_agg(test, ' AND ') FILTER (WHERE NOT polpermissive), 'true')
FROM pg_policy, concat('(',
  CASE WHEN CAST(polqual AS text) LIKE '%{VAR %' OR CAST(polqual AS text) LIKE '%{SUBLINK %' AND reader <> current_user
  THEN 'false' ELSE pg_get_expr(polqual, polrelid) END, ')') test
WHERE polrelid = rel AND polcmd IN ('*', 'r') AND polqual IS NOT NULL AND EXISTS (
  SELECT FROM unnest(polroles) id WHERE CASE id WHEN 0 THEN true ELSE pg_has_role(reader, id, 'USAGE') END)`

// acceptPolicies enables row-level security for the transaction, and returns an
// error if the policies could hide a row of the outbox from it.
func acceptPolicies(tx txn) error {
	var condition string
	var all bool
	err := tx.row(`SELECT string_agg((`+showsAllRows+`), ' AND '), set_config('row_security', 'on', true)
FROM (`+securedTables+`) secured HAVING count(*) > 0`).Scan(&condition, new(string))
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	// Discard cached plans, because a prepared statement keeps using the
	// policies of the groups that its role belonged to when it was planned.
	if err == nil {
		err = tx.exec(`DISCARD PLANS`)
	}
	// Running this text as SQL is safe. The server has generated it from its
	// own policies, and would evaluate it for each of our reads anyway.
	if err == nil {
		err = tx.conn.QueryRowContext(tx.ctx, `SELECT (`+condition+`) IS TRUE`).Scan(&all)
	}
	if err != nil {
		return fmt.Errorf("checking its row-level security: %w", err)
	}
	if !all {
		return errors.New("row-level security could hide jobs: give this role, or the owner of its view, " +
			"a policy with USING (true), or BYPASSRLS")
	}
	return nil
}

// errStalePlans makes onPostgres discard the connection, and with it the
// connection's prepared statements. If a statement was prepared while row-level
// security was hiding rows, its cached plan keeps hiding them. That remains so
// even after the role has gained access, through BYPASSRLS or by joining a
// group.
var errStalePlans = errors.New("row-level security has changed during the transaction")

// recheckPolicies returns an error if row-level security has started to hide
// rows since the transaction began. It cannot miss a policy that hid rows from
// the transaction's earlier statements. Those statements have locked the table,
// so nobody can change or drop the policy until the transaction ends.
func recheckPolicies(tx txn) error {
	if tx.dialect != PostgreSQL {
		return nil
	}
	var may bool
	if err := tx.row(`SELECT ` + mayHavePolicies).Scan(&may); err != nil || !may {
		return err
	}
	if err := acceptPolicies(tx); err != nil {
		return fmt.Errorf("%w: %w", errStalePlans, err)
	}
	return nil
}
