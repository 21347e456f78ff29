// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"fmt"
	"math/rand/v2"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// Outbox is a table of jobs on their way to their queues. Enqueue adds them, and
// Relay moves them. One outbox serves any number of queues. Make one with
// NewOutbox. It is safe for concurrent use.
type Outbox struct {
	// MaxValueSize is the size of the largest encoded job that Enqueue accepts; 0
	// means 1 MiB. If you change zk.Config.MaxValueSize, set this to the same before
	// the first call.
	MaxValueSize int

	table  table
	insert string
}

// NewOutbox returns the outbox in a table. It does no I/O. The name has 1 to 50
// of a-z, 0-9 and _, and does not begin with a digit. In PostgreSQL it may have a
// schema, as in "app.outbox". Error: zk.ErrBadArguments.
func NewOutbox(d Dialect, table string) (*Outbox, error) {
	t, err := newTable("new outbox", d, table)
	if err != nil {
		return nil, err
	}
	insert := t.sql(`INSERT INTO {table} (added_ms, ` + jobColumns + `)
VALUES ({now}, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)`)
	return &Outbox{table: t, insert: insert}, nil
}

// jobColumns are those that Enqueue writes and the relay reads.
const jobColumns = `nonce, lane, queue_id, queue, layout, max_items, payload,
dedup_key, job_id, order_key, window_ns, keep_ns, delay_ns, priority`

// Schema returns the SQL that creates the table, its indexes, and the table
// NAME_zk_relay for the lease of [Outbox.Relay], for a migration tool.
// Its only semicolons end its statements. It skips what has a name that is
// taken, and two first runs can collide, so at a start call EnsureSchema instead.
func (o *Outbox) Schema() string {
	return outboxSchema.script(o.table) + o.table.sql(createLease+";\n")
}

// EnsureSchema creates the table and those of its indexes that are missing. Any
// number of instances can call it at every start. If all is there, it only reads
// the catalog, and needs no privilege and no lock on the table. A view or a
// foreign table counts as complete: the indexes behind it are up to you.
//
// It also adds the table of the relay's lease, if it can and its role owns the outbox.
//
// Indexes are missing if Schema ran while a renamed table still had their names.
// To add an index to a table that is in use, it waits until ctx is done for a
// moment without a long transaction, whatever lock_timeout, statement_timeout or
// SQLite's busy timeout say. Producers then wait while the index is built.
// Errors: zk.ErrBadArguments, ctx's and the driver's.
func (o *Outbox) EnsureSchema(ctx context.Context, db *sql.DB) error {
	if o == nil {
		return badArgument("ensure schema", "nil outbox")
	}
	if err := outboxSchema.ensure(ctx, db, o.table); err != nil {
		return err
	}
	addLeaseTable(ctx, newDatabase(o.table, db))
	return nil
}

var outboxSchema = schema{create: `CREATE TABLE IF NOT EXISTS {table} (
  seq       {serial},
  nonce     bigint NOT NULL, -- random, because seq repeats in a new or restored table
  added_ms  bigint NOT NULL,
  lane      bigint, -- a hash of queue and order_key, if there is one
  queue_id  bigint NOT NULL, -- a hash of queue
  queue     text NOT NULL,
  layout    integer NOT NULL,
  max_items bigint NOT NULL,
  payload   {bytes} NOT NULL,
  dedup_key {bytes} NOT NULL,
  job_id    {bytes} NOT NULL,
  order_key {bytes} NOT NULL,
  window_ns bigint NOT NULL,
  keep_ns   bigint NOT NULL,
  delay_ns  bigint NOT NULL,
  priority  integer NOT NULL,
  error     text -- why the job is held, or empty if it waits behind another
)`, indexes: []index{
	{"new", "seq", "error IS NULL"},
	{"held", "queue_id, seq", "error IS NOT NULL"},
	{"lanes", "lane, seq", "error IS NOT NULL"},
}}

// curatorFrame is how many bytes Curator's layouts add to a job.
const curatorFrame = 10

// Enqueue adds a job for q to the outbox, with one INSERT in tx. Once tx has
// committed, a relay enqueues it as recipes.Queue.Enqueue would. Enqueue does not
// talk to the ensemble, so it works without a quorum.
//
// It uses q's Path, Codec, Layout and MaxItems, but needs no Session. The relay's
// session writes the job, with its own prefix and ACL. Delay counts from this call,
// by the database's clock. A duplicate by Key or ID is dropped when it is relayed,
// and Window begins then. So after an outage, jobs with one Key are duplicates even
// if they were committed more than Window apart. Keys and ids may have any bytes.
//
// If the jobs of a queue differ in MaxItems, the newest held job gives the limit for all
// that are held. A new job joins them if either has a limit, so it can raise or remove
// theirs. A duplicate cannot, because it is dropped at once. Jobs that are not held get
// the limit of the newest that the relay reads with them, among at most 4,096 jobs or
// 4 MiB. So a lower limit may not stop the older jobs of a large backlog.
//
// MaxItems is exact, but a batch can exceed a hard quota, as every transaction can.
//
// Errors: zk.ErrBadArguments, zk.ErrTooLarge and the codec's, which all leave tx
// untouched; and the driver's.
func Enqueue[T any](
	ctx context.Context, tx Tx, o *Outbox, q *recipes.Queue[T], item T, opt recipes.EnqueueOptions,
) error {
	if o == nil || q == nil {
		return badArgument("enqueue", "nil outbox or queue")
	}
	if err := cmp.Or(o.table.checkCall(ctx, "enqueue", tx), q.CheckEnqueue(opt)); err != nil {
		return err
	}
	payload, err := q.Encode(item)
	if err != nil {
		return err
	}
	size := len(payload)
	if q.Layout == recipes.Curator || q.Layout == recipes.CuratorDelay {
		size += curatorFrame
	}
	if limit := cmp.Or(o.MaxValueSize, 1<<20); size > limit {
		why := fmt.Errorf("the job has %d bytes, and Outbox.MaxValueSize is %d", size, limit)
		return &zk.Error{Op: "enqueue", Path: q.Path, Code: zk.ErrTooLarge, Err: why}
	}
	if payload == nil { // would be NULL
		payload = []byte{}
	}
	if err := o.table.checkTx(ctx, "enqueue", tx); err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, o.insert,
		rand.Int64(), laneOf(q.Path, opt.OrderKey), hash(q.Path), q.Path, int64(q.Layout), q.MaxItems, payload,
		[]byte(opt.Key), []byte(opt.ID), []byte(opt.OrderKey),
		int64(opt.Window), int64(opt.Keep), int64(max(opt.Delay, 0)), int64(opt.Priority))
	return o.table.failed("adding a job to", err)
}

// laneOf names the jobs that must keep their order.
func laneOf(queue, orderKey string) sql.NullInt64 {
	if orderKey == "" {
		return sql.NullInt64{}
	}
	return sql.NullInt64{Int64: hash(queue + "\x00" + orderKey), Valid: true}
}

// hash stands for a name that can be too long for an index. A collision would only
// make jobs wait.
func hash(name string) int64 {
	sum := sha256.Sum256([]byte(name))
	return int64(binary.BigEndian.Uint64(sum[:]))
}
