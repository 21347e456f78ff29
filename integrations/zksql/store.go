// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// The limits of one read. A read of new rows passes the index entries of deleted
// ones until they are vacuumed, so it takes many rows at a time. A read of held
// rows is small, because new jobs wait while those are tried.
const (
	newRows   = 4096
	heldRows  = 256
	readBytes = 4 << 20
)

// row is a job in the outbox.
type row struct {
	seq, nonce int64
	lane       sql.NullInt64
	queueID    int64
	queue      string
	layout     recipes.Layout
	maxItems   int
	payload    []byte
	opt        recipes.EnqueueOptions // with the rest of the delay
	stored     sql.NullString         // the column error
	blocked    bool                   // by a held row that is not part of this read

	ops     []zk.Op // that enqueue it; none for a duplicate
	refusal error
	moved   bool
}

// rowSet names some rows. The nonces decide, and the range lets an index find them.
type rowSet struct {
	First  int64   `json:"first"`
	Last   int64   `json:"last"`
	Nonces []int64 `json:"nonces"`
}

func setOf(rows []*row) rowSet {
	set := rowSet{First: rows[0].seq, Last: rows[len(rows)-1].seq}
	for _, r := range rows {
		set.Nonces = append(set.Nonces, r.nonce)
	}
	return set
}

// where returns a condition for the set, with the parameters from $1. It repeats
// nonces to reach one of a few lengths, because drivers cache each statement.
func (s rowSet) where() (condition string, args []any) {
	padded := 1
	for padded < len(s.Nonces) {
		padded *= 16
	}
	args = []any{s.First, s.Last}
	var marks []string
	for i := range padded {
		args = append(args, s.Nonces[i%len(s.Nonces)])
		marks = append(marks, fmt.Sprint("$", len(args)))
	}
	return " WHERE seq BETWEEN $1 AND $2 AND nonce IN (" + strings.Join(marks, ", ") + ")", args
}

// store has the relay's statements. Each write is a transaction by itself, so a
// relay that is paused holds no row lock.
type store struct {
	table
	db      *sql.DB
	timeout time.Duration // of each call
}

// hasNew is the one query of an idle relay's poll.
func (s store) hasNew(ctx context.Context) (found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	err = s.db.QueryRowContext(ctx, s.sql(`SELECT EXISTS (SELECT 1 FROM {table} WHERE error IS NULL)`)).Scan(&found)
	return found, s.failed("polling", err)
}

// readNew returns the oldest rows that are not held. It has no cursor, because a
// transaction can commit at any time after later ones.
func (s store) readNew(ctx context.Context) ([]*row, error) {
	return s.read(ctx, `error IS NULL ORDER BY seq`, math.MaxInt64, newRows)
}

// readHeld returns the held rows of a queue that follow the one at after, and
// whether there may be more.
func (s store) readHeld(ctx context.Context, queueID, after int64) (rows []*row, more bool, err error) {
	next := `queue_id = $4 AND seq > $1`
	if s.dialect == PostgreSQL { // with =, its planner could walk along the primary key
		next = `(queue_id, seq) > ($4, $1) AND queue_id <= $4`
	}
	rows, err = s.read(ctx, `error IS NOT NULL AND `+next+` ORDER BY queue_id, seq`, after, heldRows, queueID)
	bytes := 0
	for _, r := range rows {
		bytes += len(r.payload)
	}
	return rows, len(rows) == heldRows || bytes >= readBytes, err
}

// heldQueues returns the ids of the queues that have held rows. It reads one row of each.
func (s store) heldQueues(ctx context.Context) (ids []int64, err error) {
	err = s.query(ctx, `WITH RECURSIVE held (id) AS (
  SELECT (SELECT queue_id FROM {table} WHERE error IS NOT NULL ORDER BY queue_id LIMIT 1)
  UNION ALL
  SELECT (SELECT queue_id FROM {table} WHERE error IS NOT NULL AND queue_id > id ORDER BY queue_id LIMIT 1)
  FROM held WHERE id IS NOT NULL
) SELECT id FROM held WHERE id IS NOT NULL`, nil, func(result *sql.Rows) error {
		ids = append(ids, 0)
		return result.Scan(&ids[len(ids)-1])
	})
	return ids, err
}

// indexScansOnly overrules PostgreSQL's planner for one transaction. Its statistics
// and cached plans are usually of an empty outbox, and with those every read would
// sort a whole backlog.
const indexScansOnly = `SELECT set_config('enable_seqscan', 'off', true), set_config('enable_sort', 'off', true),
set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true)`

// query calls scan for each row that a statement returns.
func (s store) query(ctx context.Context, statement string, args []any, scan func(*sql.Rows) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	query := s.db.QueryContext
	if s.dialect == PostgreSQL {
		tx, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted, ReadOnly: true})
		if err != nil {
			return s.failed("reading", err)
		}
		defer tx.Rollback()
		if _, err := tx.ExecContext(ctx, indexScansOnly); err != nil {
			return s.failed("reading", err)
		}
		query = tx.QueryContext
	}
	result, err := query(ctx, s.sql(statement), args...)
	if err != nil {
		return s.failed("reading", err)
	}
	defer result.Close()
	for result.Next() {
		if err := scan(result); err != nil {
			return s.failed("reading", err)
		}
	}
	return s.failed("reading", result.Err())
}

// read returns rows from one snapshot, in order. The parameters of which begin at $4.
//
// A row is blocked if its lane has a held row at or before passed. That is looked up
// once for each lane, because it passes the index entries of deleted rows. With = for
// BETWEEN, the planner could look among all rows, whose index has the order of seq too.
func (s store) read(ctx context.Context, which string, passed int64, limit int, args ...any) (rows []*row, err error) {
	blocked := map[sql.NullInt64]bool{}
	err = s.query(ctx, `SELECT seq, {now} - added_ms, error,
CASE WHEN lane IS NULL OR row_number() OVER (PARTITION BY lane ORDER BY seq) > 1 THEN false ELSE coalesce((
  SELECT h.seq FROM {table} h WHERE h.lane BETWEEN oldest.lane AND oldest.lane AND h.error IS NOT NULL
  ORDER BY h.lane, h.seq LIMIT 1
) <= $1, false) END, `+jobColumns+`
FROM (
  SELECT *, sum(length(payload)) OVER (ORDER BY seq ROWS UNBOUNDED PRECEDING) - length(payload) AS bytes_before
  FROM (SELECT * FROM {table} WHERE `+which+` LIMIT $2) limited
) oldest WHERE bytes_before < $3 ORDER BY seq`, append([]any{passed, limit, readBytes}, args...),
		func(result *sql.Rows) error {
			var r row
			var age int64
			err := result.Scan(&r.seq, &age, &r.stored, &r.blocked,
				&r.nonce, &r.lane, &r.queueID, &r.queue, &r.layout, &r.maxItems, &r.payload,
				&r.opt.Key, &r.opt.ID, &r.opt.OrderKey, &r.opt.Window, &r.opt.Keep, &r.opt.Delay, &r.opt.Priority)
			r.opt.Delay = max(r.opt.Delay-time.Duration(max(age, 0))*time.Millisecond, 0)
			r.blocked = r.blocked || blocked[r.lane]
			blocked[r.lane] = r.blocked
			rows = append(rows, &r)
			return err
		})
	return rows, err
}

// delete returns nil only if the rows are gone. Otherwise they would be enqueued
// again and again.
func (s store) delete(ctx context.Context, set rowSet) error {
	if len(set.Nonces) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	where, args := set.where()
	deleted, err := affected(s.db.ExecContext(ctx, s.sql(`DELETE FROM {table}`+where), args...))
	left := 0
	if err == nil && deleted < int64(len(set.Nonces)) {
		err = s.db.QueryRowContext(ctx, s.sql(`SELECT count(*) FROM {table}`+where), args...).Scan(&left)
	}
	if left > 0 {
		err = errors.New("a trigger or a policy keeps the rows")
	}
	return s.failed("deleting from", err)
}

// hold stores why each of the rows stays, which takes it out of readNew for good.
func (s store) hold(ctx context.Context, rows []*row) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	where, args := setOf(rows).where()
	var cases strings.Builder
	for i := range len(args) - 2 {
		args = append(args, rows[i%len(rows)].reason())
		fmt.Fprintf(&cases, " WHEN $%d THEN $%d", i+3, len(args))
	}
	_, err := s.db.ExecContext(ctx, s.sql(`UPDATE {table} SET error = CASE nonce`+cases.String()+` END`+where), args...)
	return s.failed("updating", err)
}

// reason is the value of the column error for a row that stays. It is ASCII, so
// that a database of any encoding takes it.
func (r *row) reason() string {
	if r.refusal == nil {
		return ""
	}
	quoted := fmt.Sprintf("%+q", r.refusal.Error())
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}
