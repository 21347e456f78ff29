// SPDX-License-Identifier: Apache-2.0

package zksql_test

import (
	"fmt"
	"log"

	"github.com/zk/zk/integrations/zksql"
)

// Put the SQL of Schema into a migration, or call EnsureSchema at startup.
func ExampleFence_Schema() {
	fence, err := zksql.NewFence(zksql.PostgreSQL, "app.fences")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(fence.Schema())
	// Output:
	// CREATE TABLE IF NOT EXISTS "app"."fences" (
	//   name  bytea PRIMARY KEY,
	//   token bigint NOT NULL
	// );
}
