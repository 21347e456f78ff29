// SPDX-License-Identifier: Apache-2.0

// Package zksql connects zk with the transactions of PostgreSQL and SQLite. It
// imports no driver.
//
// An [Outbox] adds a job to a [recipes.Queue] if, and only if, your transaction
// commits:
//
//	go outbox.Relay(ctx, db, m, "/app/outbox") // on every instance
//	err := zksql.Enqueue(ctx, tx, outbox, jobs, "order 17", recipes.EnqueueOptions{})
//
// A [Fence] keeps a former holder of a lock from writing to the database:
//
//	err := fence.Check(ctx, tx, "billing", h.Token())
//
// Each has a table, which its EnsureSchema creates.
package zksql
