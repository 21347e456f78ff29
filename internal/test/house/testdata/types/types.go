// SPDX-License-Identifier: Apache-2.0

// Package types uses each generic type of zk with a type of its own. The
// compiler puts the names of a type's fields into the name of each function that
// it compiles for that type.
package types

import (
	"github.com/zk/zk/integrations/zkhttp"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
)

var (
	Queue    recipes.Queue[struct{ ForQueue int }]
	Sharded  recipes.ShardedQueue[struct{ ForShardedQueue int }]
	Kind     jobs.Kind[struct{ ForKind int }]
	Outbox   = zksql.Enqueue[struct{ ForOutbox int }]
	Value    recipes.Value[struct{ ForValue int }]
	Model    recipes.Model[struct{ ForModel int }]
	Registry recipes.Registry[struct{ ForRegistry int }]
	HTTP     zkhttp.Transport[struct{ ForTransport int }]
)

// Use makes the compiler generate the methods of the variables' types.
func Use() []any {
	return []any{&Queue, &Sharded, &Kind, Outbox, &Value, &Model, &Registry, &HTTP}
}
