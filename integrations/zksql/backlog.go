// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"time"
)

// Backlog describes the committed jobs that are still in an outbox.
type Backlog struct {
	Jobs int           // all of them
	Age  time.Duration // since the oldest one's Enqueue, by the database's clock; 0 if there is none
	// Held counts the jobs that the ensemble has refused, and those that wait behind
	// one of them, for their order key or for their queue's MaxItems.
	Held    int
	Refused []RefusedJob // the oldest 100
}

// RefusedJob is a job that could not be enqueued. The relay keeps trying it.
//
// If you delete its row, it may still run, because the relay can read it before the
// DELETE commits. A locked row can stop the relay, for all queues, until its
// transaction ends. Above READ COMMITTED, the DELETE fails if the relay changes that
// row at the same time.
type RefusedJob struct {
	Seq                 int64 // the row's primary key; delete the row to give the job up
	Queue, ID, OrderKey string
	Error               string // of the last attempt
}

// Backlog reads the state of the outbox. It needs neither a relay nor a quorum.
// Its cost grows with the number of jobs. On a replica it reports what that has.
// Errors: zk.ErrBadArguments, ctx's, and the driver's, also if row security could
// hide a job.
func (o *Outbox) Backlog(ctx context.Context, db *sql.DB) (Backlog, error) {
	if o == nil {
		return Backlog{}, badArgument("backlog", "nil outbox")
	}
	if err := o.table.checkCall(ctx, "backlog", db); err != nil {
		return Backlog{}, err
	}
	b, err := transact(ctx, newDatabase(o.table, db), countJobs, readBacklog)
	if err != nil {
		return Backlog{}, o.table.failed("reading the backlog of", err)
	}
	return b, nil
}

func readBacklog(tx txn) (b Backlog, err error) {
	var age int64
	err = tx.row(`SELECT count(*), count(error), coalesce({now} - min(added_ms), 0) FROM {table}`).
		Scan(&b.Jobs, &b.Held, &age)
	b.Age = time.Duration(max(age, 0)) * time.Millisecond
	if err != nil || b.Held == 0 {
		return b, err
	}
	err = tx.each(`SELECT seq, queue, job_id, order_key, error FROM {table}
WHERE error IS NOT NULL AND error <> '' ORDER BY seq LIMIT 100`, nil, func(rows *sql.Rows) error {
		var j RefusedJob
		err := rows.Scan(&j.Seq, &j.Queue, &j.ID, &j.OrderKey, &j.Error)
		b.Refused = append(b.Refused, j)
		return err
	})
	return b, err
}
