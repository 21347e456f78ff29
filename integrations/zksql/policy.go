// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"errors"
	"fmt"
)

// showsAllRows returns a condition that holds if the policies show this role every
// row. A policy that looks at a column, which is a VAR in its tree, counts as false.
const showsAllRows = `SELECT
  '(' || coalesce(string_agg(test, ' OR ') FILTER (WHERE polpermissive), 'false') || ') AND ' ||
  coalesce(string_agg(test, ' AND ') FILTER (WHERE NOT polpermissive), 'true')
FROM pg_policy, concat('(',
  CASE WHEN CAST(polqual AS text) LIKE '%{VAR %' THEN 'false' ELSE pg_get_expr(polqual, polrelid) END, ')') test
WHERE polrelid = to_regclass('{table}') AND polcmd IN ('*', 'r') AND polqual IS NOT NULL AND EXISTS (
  SELECT FROM unnest(polroles) id WHERE CASE id WHEN 0 THEN true ELSE pg_has_role(id, 'USAGE') END)`

// acceptPolicies lets a transaction work under row security, unless that could hide a row.
func acceptPolicies(tx txn) error {
	var condition string
	var all bool
	err := tx.row(`SELECT (`+showsAllRows+`), set_config('row_security', 'on', true)`).Scan(&condition, new(string))
	if err == nil { // The server has written this SQL, and would run it for each of our reads.
		err = tx.conn.QueryRowContext(tx.ctx, `SELECT (`+condition+`) IS TRUE`).Scan(&all)
	}
	if err != nil {
		return fmt.Errorf("checking its row-level security: %w", err)
	}
	if !all {
		return errors.New("row-level security could hide jobs: give this role a policy with USING (true), or BYPASSRLS")
	}
	return nil
}
