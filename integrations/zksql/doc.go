// SPDX-License-Identifier: Apache-2.0

// Package zksql lets transactions in PostgreSQL and SQLite work together with
// zk's queues and locks. It uses database/sql, and imports no driver.
//
// An [Outbox] adds a job to a [recipes.Queue] if, and only if, your SQL
// transaction commits. [Enqueue] inserts the job into a table as part of the
// transaction, and [Outbox.Relay] moves committed jobs from that table to their
// queues:
//
//	go outbox.Relay(ctx, db, m, "/app/outbox") // on every instance
//	err := zksql.Enqueue(ctx, tx, outbox, jobs, "order 17", recipes.EnqueueOptions{})
//
// A [Fence] checks a lock's fencing token inside your transaction, to keep a
// former holder of the lock from writing to the database:
//
//	err := fence.Check(ctx, tx, "billing", h.Token())
//
// An Outbox and a Fence each need a table. Call their EnsureSchema methods to
// create the tables.
package zksql
