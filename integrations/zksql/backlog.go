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
	// one of them with the same order key.
	Held    int
	Refused []RefusedJob // the oldest 100
}

// RefusedJob is a job that could not be enqueued. The relay keeps trying it.
type RefusedJob struct {
	Seq                 int64 // the row's primary key; delete the row to give the job up
	Queue, ID, OrderKey string
	Error               string // of the last attempt
}

// Backlog reads the state of the outbox. It needs neither a relay nor a quorum.
// Its cost grows with the number of jobs. Errors: zk.ErrBadArguments, and the
// driver's.
func (o *Outbox) Backlog(ctx context.Context, db *sql.DB) (Backlog, error) {
	if o == nil {
		return Backlog{}, badArgument("backlog", "nil outbox")
	}
	if err := o.table.checkCall(ctx, "backlog", db); err != nil {
		return Backlog{}, err
	}
	var b Backlog
	var age int64
	totals := o.table.sql(`SELECT count(*), count(error), coalesce({now} - min(added_ms), 0) FROM {table}`)
	err := db.QueryRowContext(ctx, totals).Scan(&b.Jobs, &b.Held, &age)
	if err == nil && b.Held > 0 {
		b.Refused, err = o.refused(ctx, db)
	}
	if err != nil {
		return Backlog{}, o.table.failed("reading the backlog of", err)
	}
	b.Age = time.Duration(max(age, 0)) * time.Millisecond
	return b, nil
}

func (o *Outbox) refused(ctx context.Context, db *sql.DB) (jobs []RefusedJob, err error) {
	rows, err := db.QueryContext(ctx, o.table.sql(`SELECT seq, queue, job_id, order_key, error FROM {table}
WHERE error IS NOT NULL AND error <> '' ORDER BY seq LIMIT 100`))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var j RefusedJob
		if err := rows.Scan(&j.Seq, &j.Queue, &j.ID, &j.OrderKey, &j.Error); err != nil {
			return nil, err
		}
		jobs = append(jobs, j)
	}
	return jobs, rows.Err()
}
