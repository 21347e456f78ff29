// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// row is a job in the outbox.
type row struct {
	seq, nonce int64
	lane       sql.NullInt64
	queueID    int64
	queue      string
	layout     recipes.Layout
	maxItems   int // of the newest row of its queue: in its read, or if it is held, among those
	payload    []byte
	opt        recipes.EnqueueOptions // with the rest of the delay
	stored     sql.NullString         // the column error
	blocked    bool                   // by a held row that is not part of this read
	linesUp    bool                   // behind the held rows of its queue, which get its room first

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

var errKept = errors.New("a trigger, a rule or a policy keeps the rows as they are")

// store has the relay's statements.
type store struct{ database }

// delete returns nil only if the rows are gone for good. Otherwise they would be
// enqueued again.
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
			err = writeSomething(tx) // An earlier deletion can be visible before a standby has it.
		}
		return left, err
	})
	if left > 0 {
		err = errKept
	}
	return s.failed("deleting from", err)
}

// deleteRest follows a DELETE that has missed rows, and returns how many stay. They may be
// gone, or row security may have hidden them for a moment, since roles change without a lock.
func deleteRest(tx txn, where string, args []any) (left int, err error) {
	if tx.dialect == PostgreSQL {
		err = recheckPolicies(tx)
		if err == nil {
			err = tx.exec(`DISCARD PLANS`) // A plan from that moment would go on hiding them.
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

// hold stores why each of the rows stays, which takes it out of readNew for good.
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

// reason is the value of the column error for a row that stays. It is ASCII, so
// that a database of any encoding takes it.
func (r *row) reason() string {
	if r.refusal == nil {
		return ""
	}
	quoted := fmt.Sprintf("%+q", r.refusal.Error())
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}
