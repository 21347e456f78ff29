// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"
)

// The limits of one read. A read of new rows passes the index entries of deleted
// ones until they are vacuumed, so it takes many rows at a time. A read of held
// rows is small, because new jobs wait while those are tried.
const (
	newRows   = 4096
	heldRows  = 256
	readBytes = 4 << 20
)

// page is the result of one read. Its rows are in order, and from one snapshot.
type page struct {
	rows []*row
	more bool // The read has reached a limit.
}

// selection says which rows to read.
type selection struct {
	where  string // It includes the order.
	args   []any
	limit  int
	passed int64 // The held rows up to this seq block their lanes.
}

// isIdle reports whether readNew can be skipped. If row security hides the rows,
// heldQueues fails within a second.
func (s store) isIdle(ctx context.Context) (bool, error) {
	n, err := s.shortcut(ctx, readJobs,
		`SELECT 1 WHERE CASE WHEN {fit} THEN NOT EXISTS (SELECT 1 FROM {table} WHERE error IS NULL) END`)
	return n > 0, s.failed("polling", err)
}

// readNew returns the oldest rows that are not held. It has no cursor, because a
// transaction can commit at any time after later ones.
func (s store) readNew(ctx context.Context) (page, error) {
	which := selection{where: `error IS NULL ORDER BY seq`, limit: newRows, passed: math.MaxInt64}
	p, err := transact(ctx, s.database, readJobs, which.read)
	return p, s.failed("reading", err)
}

// readHeld returns the held rows of a queue that follow the one at after.
func (s store) readHeld(ctx context.Context, queueID, after int64) (page, error) {
	next := `queue_id = $1 AND seq > $2`
	if s.dialect == PostgreSQL { // with =, its planner could walk along the primary key
		next = `(queue_id, seq) > ($1, $2) AND queue_id <= $1`
	}
	where := `error IS NOT NULL AND ` + next + ` ORDER BY queue_id, seq`
	p, err := transact(ctx, s.database, readJobs, selection{where, []any{queueID, after}, heldRows, after}.read)
	return p, s.failed("reading", err)
}

// heldQueues returns the ids of the queues that have held rows. It reads one row of each.
func (s store) heldQueues(ctx context.Context) ([]int64, error) {
	ids, err := transact(ctx, s.database, readJobs, func(tx txn) ([]int64, error) {
		return column[int64](tx, `WITH RECURSIVE held (id) AS (
  SELECT (`+firstHeldQueue+`)
  UNION ALL
  SELECT (SELECT queue_id FROM {table} WHERE error IS NOT NULL AND queue_id > id ORDER BY queue_id LIMIT 1)
  FROM held WHERE id IS NOT NULL
) SELECT id FROM held WHERE id IS NOT NULL`)
	})
	return ids, s.failed("reading", err)
}

const firstHeldQueue = `SELECT queue_id FROM {table} WHERE error IS NOT NULL ORDER BY queue_id LIMIT 1`

// read first counts the rows that fit, so that it touches no other payload.
func (s selection) read(tx txn) (p page, err error) {
	n, more, err := s.count(tx)
	if err != nil || n == 0 {
		return p, err
	}
	p.more = more
	anyHeld, bytes := false, 0
	limits := map[int64]int{}
	statement := fmt.Sprintf(`SELECT seq, {now} - added_ms, error, (%s) IS NOT NULL, %s
FROM {table} WHERE %s LIMIT $%d`, firstHeldQueue, jobColumns, s.where, len(s.args)+1)
	err = tx.each(statement, append(s.args, n), func(result *sql.Rows) error {
		if bytes >= readBytes { // Larger rows have been committed since the count.
			p.more = true
			return errEnough
		}
		var r row
		var age int64
		err := result.Scan(&r.seq, &age, &r.stored, &anyHeld,
			&r.nonce, &r.lane, &r.queueID, &r.queue, &r.layout, &r.maxItems, &r.payload,
			&r.opt.Key, &r.opt.ID, &r.opt.OrderKey, &r.opt.Window, &r.opt.Keep, &r.opt.Delay, &r.opt.Priority)
		// Both times are rounded, so age can be a millisecond too high.
		r.opt.Delay = max(r.opt.Delay-time.Duration(max(age-1, 0))*time.Millisecond, 0)
		bytes += len(r.payload)
		limits[r.queueID] = r.maxItems
		p.rows = append(p.rows, &r)
		return err
	})
	for _, r := range p.rows {
		r.maxItems = limits[r.queueID]
	}
	if err == nil && anyHeld {
		err = s.compareWithHeld(tx, p.rows)
	}
	return p, err
}

// count returns how many rows fit into a read. Both databases know the length of a
// payload without loading it.
func (s selection) count(tx txn) (n int, more bool, err error) {
	var size, bytes int
	statement := fmt.Sprintf(`SELECT length(payload) FROM {table} WHERE %s LIMIT %d`, s.where, s.limit)
	err = tx.each(statement, s.args, func(result *sql.Rows) error {
		if err := result.Scan(&size); err != nil {
			return err
		}
		n++
		bytes += size
		if bytes >= readBytes {
			return errEnough
		}
		return nil
	})
	return n, n == s.limit || bytes >= readBytes, err
}

// compareWithHeld notes in the rows what the held rows of their lanes and queues
// mean for them. With = for BETWEEN, the planner could look among all rows, whose
// index has the order of seq too.
func (s selection) compareWithHeld(tx txn, rows []*row) error {
	lanes, queues := map[int64]bool{}, map[int64]bool{}
	for _, r := range rows {
		queues[r.queueID] = true
		if r.lane.Valid {
			lanes[r.lane.Int64] = true
		}
	}
	oldest, err := lookUp(tx, lanes, `SELECT seq FROM {table}
WHERE lane BETWEEN k.id AND k.id AND error IS NOT NULL ORDER BY lane, seq LIMIT 1`)
	if err != nil {
		return err
	}
	limits, err := lookUp(tx, queues, `SELECT max_items FROM {table}
WHERE queue_id BETWEEN k.id AND k.id AND error IS NOT NULL ORDER BY queue_id DESC, seq DESC LIMIT 1`)
	for _, r := range rows {
		first, held := oldest[r.lane.Int64]
		r.blocked = r.lane.Valid && held && first <= s.passed
		limit, held := limits[r.queueID]
		if held && r.stored.Valid {
			r.maxItems = int(limit)
		} else if held {
			r.linesUp = limit > 0 || r.maxItems > 0
		}
	}
	return err
}

// lookUp runs a subquery with each of the ids as k.id, and returns what it finds.
func lookUp(tx txn, ids map[int64]bool, subquery string) (map[int64]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	found := map[int64]int64{}
	list, _ := json.Marshal(slices.Collect(maps.Keys(ids))) // numbers cannot fail
	statement := `SELECT k.id, (` + subquery + `) FROM (SELECT CAST(value AS bigint) AS id FROM {each}($1)) k`
	err := tx.each(statement, []any{string(list)}, func(result *sql.Rows) error {
		var id int64
		var value sql.NullInt64
		err := result.Scan(&id, &value)
		if value.Valid {
			found[id] = value.Int64
		}
		return err
	})
	return found, err
}
