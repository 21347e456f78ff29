// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// row is a job that the relay has read from the outbox table, together with the
// state of the attempt to enqueue it.
type row struct {
	seq, nonce int64
	lane       sql.NullInt64
	queueID    int64
	queue      string
	layout     recipes.Layout

	// maxItems is the limit on the queue's length that applies to this job. It
	// is copied from a recent row of the same queue. A new row gets the limit
	// of the newest row that was read together with it. A held row gets the
	// limit of the newest held row.
	maxItems int

	payload []byte
	opt     recipes.EnqueueOptions // Delay is the part of the delay that remains
	age     time.Duration          // how long the job had been in the outbox when it was read
	added   time.Time              // when the job was inserted, in the ensemble's time
	stored  sql.NullString         // the error column; NULL unless the row is held
	blocked bool                   // must wait for a held row of its lane that is not in this read
	linesUp bool                   // must wait behind its queue's held rows, which get free space first

	ops     []zk.Op // the operations that enqueue the job; empty for a duplicate
	refusal error
	moved   bool
}

// rowSet identifies a set of rows in the outbox table. The rows' random nonces
// determine which rows belong to the set. First and Last give the range of
// their seq values, so that the database can find them through an index.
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

// where returns a WHERE clause that matches the set, and its arguments, which
// are numbered from $1. The list of nonces is padded with repeats to one of a
// few fixed lengths, because drivers cache a prepared statement for each
// distinct query text.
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

var errKept = errors.New("a trigger, a rule or a policy keeps the rows as they are")

// store provides the SQL operations that the relay performs on the outbox
// table.
type store struct{ database }

// delete deletes the given rows. It returns nil only if the rows are durably
// deleted, because a row that remained or came back would be enqueued a second
// time.
func (s store) delete(ctx context.Context, set rowSet) error {
	if len(set.Nonces) == 0 {
		return nil
	}
	where, args := set.where()
	gone, err := s.shortcut(ctx, deleteJobs, `DELETE FROM {table}`+where+` AND {fit}`, args...)
	if err != nil || gone == int64(len(set.Nonces)) {
		return s.failed("deleting from", err)
	}
	left, err := transact(ctx, s.database, deleteJobs, func(tx txn) (left int, _ error) {
		deleted, err := tx.change(`DELETE FROM {table}`+where, args...)
		if err == nil && deleted < int64(len(set.Nonces)) {
			left, err = deleteRest(tx, where, args)
		}
		if err == nil && deleted == 0 && tx.on.standbys != "" {
			// This DELETE found nothing, so an earlier transaction has already
			// deleted the rows. That deletion may not have reached the standbys
			// yet. A commit waits for the standbys only if its transaction has
			// written something, so make a dummy write.
			err = writeSomething(tx)
		}
		return left, err
	})
	if left > 0 {
		err = errKept
	}
	return s.failed("deleting from", err)
}

// deleteRest is called after a DELETE has affected fewer rows than expected,
// and returns how many of the rows still exist.
//
// There are two reasons why a DELETE can miss rows: they were deleted earlier,
// or PostgreSQL's row-level security hid them for a moment. The second can
// happen although the transaction has a lock on the table, because changing a
// role does not need that lock. In PostgreSQL, deleteRest therefore repeats the
// DELETE before it counts the rows.
func deleteRest(tx txn, where string, args []any) (left int, err error) {
	if tx.dialect == PostgreSQL {
		err = recheckPolicies(tx)
		if err == nil {
			err = tx.exec(`DISCARD PLANS`) // a plan made while the rows were hidden would keep hiding them
		}
		if err == nil {
			_, err = tx.change(`DELETE FROM {table}`+where, args...)
		}
	}
	if err == nil {
		err = tx.row(`SELECT count(*) FROM {table}`+where, args...).Scan(&left)
	}
	if err == nil {
		err = recheckPolicies(tx)
	}
	return left, err
}

// hold marks the rows as held, by storing in each row's error column why the
// row could not be enqueued. From then on, readNew never returns these rows,
// and only readHeld does.
func (s store) hold(ctx context.Context, rows []*row) error {
	where, args := setOf(rows).where()
	inSet := args
	var cases strings.Builder
	for i := range len(args) - 2 {
		args = append(args, rows[i%len(rows)].reason())
		fmt.Fprintf(&cases, " WHEN $%d THEN $%d", i+3, len(args))
	}
	left, err := transact(ctx, s.database, holdJobs, func(tx txn) (left int, _ error) {
		held, err := tx.change(`UPDATE {table} SET error = CASE nonce`+cases.String()+` END`+where, args...)
		if err == nil && held < int64(len(rows)) {
			err = tx.row(`SELECT count(*) - count(error) FROM {table}`+where, inSet...).Scan(&left)
		}
		return left, err
	})
	if left > 0 {
		err = errKept
	}
	return s.failed("updating", err)
}

// reason returns the value to store in the error column of a held row. It is
// empty if the row only waits behind another row. Non-ASCII characters are
// escaped, so that a database with any encoding accepts the text.
func (r *row) reason() string {
	if r.refusal == nil {
		return ""
	}
	quoted := fmt.Sprintf("%+q", r.refusal.Error())
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}
