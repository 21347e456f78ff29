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
	"time"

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
	return &Outbox{table: t, insert: t.sql(`INSERT INTO {table} (added_ms, ` + jobColumns + `)
VALUES ({now}, $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)`)}, nil
}

// jobColumns are those that Enqueue writes and the relay reads.
const jobColumns = `nonce, lane, queue_id, queue, layout, max_items, payload,
dedup_key, job_id, order_key, window_ns, keep_ns, delay_ns, priority`

// Schema returns the SQL statements that create the table and its indexes, unless
// they exist.
func (o *Outbox) Schema() string {
	return o.table.sql(`CREATE TABLE IF NOT EXISTS {table} (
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
  error     text -- why the job is held; empty if it waits behind another of its lane
);
CREATE INDEX IF NOT EXISTS "{name}_new" ON {table} (seq) WHERE error IS NULL;
CREATE INDEX IF NOT EXISTS "{name}_held" ON {table} (queue_id, seq) WHERE error IS NOT NULL;
CREATE INDEX IF NOT EXISTS "{name}_lanes" ON {table} (lane, seq) WHERE error IS NOT NULL;
`)
}

// curatorFrame is how many bytes Curator's layouts add to a job.
const curatorFrame = 10

// Enqueue adds a job for q to the outbox, with one INSERT in tx. Once tx has
// committed, a relay enqueues it as recipes.Queue.Enqueue would. Enqueue does not
// talk to the ensemble, so it works without a quorum.
//
// It uses q's Path, Codec, Layout and MaxItems, but not its Session. The relay's
// session writes the job, with its own prefix and ACL. Delay counts from this call,
// by the database's clock. A duplicate by Key or ID is dropped when it is relayed,
// and Window begins then.
//
// Errors: zk.ErrBadArguments, zk.ErrTooLarge and the codec's, which all leave tx
// untouched; and the driver's.
func Enqueue[T any](
	ctx context.Context, tx Tx, o *Outbox, q *recipes.Queue[T], item T, opt recipes.EnqueueOptions,
) error {
	if o == nil || q == nil {
		return badArgument("enqueue", "nil outbox or queue")
	}
	if err := o.table.checkTx(ctx, "enqueue", tx); err != nil {
		return err
	}
	if err := zk.ValidPath(q.Path); err != nil {
		return err
	}
	if why := whyInvalid(q.Layout, q.MaxItems, opt); why != "" {
		return badArgument("enqueue", "queue %s: %s", q.Path, why)
	}
	codec := q.Codec
	if codec == nil {
		codec = recipes.JSON[T]{}
	}
	payload, err := codec.Encode(item)
	if err != nil {
		return fmt.Errorf("zksql: encoding a job for %s: %w", q.Path, err)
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
	_, err = tx.ExecContext(ctx, o.insert,
		rand.Int64(), laneOf(q.Path, opt.OrderKey), hash(q.Path), q.Path, int64(q.Layout), q.MaxItems, payload,
		[]byte(opt.Key), []byte(opt.ID), []byte(opt.OrderKey),
		int64(opt.Window), int64(opt.Keep), int64(opt.Delay), opt.Priority)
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

// whyInvalid says why a queue would refuse these options, or returns "". It repeats
// the queue's rules, because the queue checks them only once it has a session.
func whyInvalid(layout recipes.Layout, maxItems int, opt recipes.EnqueueOptions) string {
	const maxName, year = 512, 366 * 24 * time.Hour
	badSpan := func(d time.Duration, name string) bool {
		return d != 0 && (name == "" || d < time.Millisecond || d > year)
	}
	curator := layout == recipes.Curator || layout == recipes.CuratorDelay
	switch {
	case !curator && layout != 0 && layout != recipes.Kazoo:
		return fmt.Sprintf("a queue has no layout %v", layout)
	case maxItems < 0 || opt.Delay < 0:
		return "MaxItems and Delay cannot be negative"
	case max(len(opt.Key), len(opt.ID), len(opt.OrderKey)) > maxName:
		return fmt.Sprintf("Key, ID and OrderKey have at most %d bytes", maxName)
	case badSpan(opt.Window, opt.Key):
		return "Window needs a Key, and is between a millisecond and a year"
	case badSpan(opt.Keep, opt.ID):
		return "Keep needs an ID, and is between a millisecond and a year"
	case opt.Priority < -100 || opt.Priority > 899:
		return "Priority is from -100 to 899"
	case curator && (opt.ID != "" || opt.OrderKey != "" || opt.Priority != 0):
		return "only layout Kazoo has ID, OrderKey and Priority"
	case layout == recipes.Curator && opt.Delay != 0:
		return "layout Curator has no delays"
	}
	return ""
}
