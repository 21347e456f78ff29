// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"database/sql"
	"errors"
	"fmt"
)

// mayHavePolicies is a cheap test for whether acceptPolicies has anything to do.
const mayHavePolicies = `(SELECT relkind = 'v' OR row_security_active(oid) FROM pg_class
WHERE oid = to_regclass('{table}')) IS TRUE`

// securedTables lists the tables whose policies apply to a read of ours, each with the
// role that reads it. Behind a view that is its owner, unless it has security_invoker.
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

// showsAllRows returns a condition that holds if the policies of rel show reader every
// row. A policy that looks at a column, which is a VAR in its tree, counts as false. So
// does a subquery that would run with the rights of another role.
const showsAllRows = `SELECT
  '(' || coalesce(string_agg(test, ' OR ') FILTER (WHERE polpermissive), 'false') || ') AND ' ||
  coalesce(string_agg(test, ' AND ') FILTER (WHERE NOT polpermissive), 'true')
FROM pg_policy, concat('(',
  CASE WHEN CAST(polqual AS text) LIKE '%{VAR %' OR CAST(polqual AS text) LIKE '%{SUBLINK %' AND reader <> current_user
  THEN 'false' ELSE pg_get_expr(polqual, polrelid) END, ')') test
WHERE polrelid = rel AND polcmd IN ('*', 'r') AND polqual IS NOT NULL AND EXISTS (
  SELECT FROM unnest(polroles) id WHERE CASE id WHEN 0 THEN true ELSE pg_has_role(reader, id, 'USAGE') END)`

// acceptPolicies lets a transaction work under row security, unless that could hide a row.
func acceptPolicies(tx txn) error {
	var condition string
	var all bool
	err := tx.row(`SELECT string_agg((`+showsAllRows+`), ' AND '), set_config('row_security', 'on', true)
FROM (`+securedTables+`) secured HAVING count(*) > 0`).Scan(&condition, new(string))
	if errors.Is(err, sql.ErrNoRows) {
		return nil
	}
	if err == nil { // A prepared statement keeps the policies of the groups that its role was in.
		err = tx.exec(`DISCARD PLANS`)
	}
	if err == nil { // The server has written this SQL, and would run it for each of our reads.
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

// errStalePlans closes a connection. A statement that was prepared while rows were hidden
// would go on hiding them after its role has got BYPASSRLS, or joined a group.
var errStalePlans = errors.New("row-level security has changed during the transaction")

// recheckPolicies fails if row security has begun to hide rows during the transaction. The
// statements before have locked the table, so no policy can have changed back.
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
