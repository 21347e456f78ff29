// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"log"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/recipes"
)

// These functions are the code of docs/sql.md.

func createOutbox(ctx context.Context, db *sql.DB) error {
	outbox, err := zksql.NewOutbox(zksql.PostgreSQL, "outbox")
	if err != nil {
		return err
	}
	err = outbox.EnsureSchema(ctx, db) // at every start
	return err
}

func runRelay(ctx context.Context, db *sql.DB, m zk.SessionSource, outbox *zksql.Outbox) error {
	return outbox.Relay(ctx, db, m, "/app/outbox") // until ctx is done
}

func placeOrder(ctx context.Context, db *sql.DB, m zk.SessionSource, outbox *zksql.Outbox, id int, customer string) error {
	receipts := recipes.NewQueue[int](m, "/app/receipts")
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders (id) VALUES ($1)", id); err != nil {
		return err
	}
	if err := zksql.Enqueue(ctx, tx, outbox, receipts, id, recipes.EnqueueOptions{OrderKey: customer}); err != nil {
		return err
	}
	return tx.Commit()
}

func monitor(ctx context.Context, db *sql.DB, outbox *zksql.Outbox, alert func(...any)) error {
	backlog, err := outbox.Backlog(ctx, db)
	if err != nil {
		return err
	}
	if backlog.Age > time.Minute {
		alert(backlog.Jobs, backlog.Held)
	}
	for _, job := range backlog.Refused { // the oldest 100
		log.Println(job.Seq, job.Queue, job.OrderKey, job.Error)
	}
	return nil
}

func discard(ctx context.Context, db *sql.DB, job zksql.RefusedJob) error {
	_, err := db.ExecContext(ctx, "DELETE FROM outbox WHERE seq = $1 AND error <> ''", job.Seq)
	return err
}

func createFence(ctx context.Context, db *sql.DB) error {
	fence, err := zksql.NewFence(zksql.PostgreSQL, "fences")
	if err != nil {
		return err
	}
	err = fence.EnsureSchema(ctx, db)
	return err
}

func bill(ctx context.Context, db *sql.DB, m zk.SessionSource, fence *zksql.Fence) error {
	return recipes.NewLock(m, "/app/billing").Do(ctx, func(ctx context.Context, h *recipes.Held) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := fence.Check(ctx, tx, "/app/billing", h.Token()); err != nil {
			return err // zksql.ErrStaleToken: a later holder has committed
		}
		if _, err := tx.ExecContext(ctx, "UPDATE orders SET billed = true"); err != nil {
			return err
		}
		return tx.Commit()
	})
}

type pgxTx struct{ pgx.Tx }

func (tx pgxTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	tag, err := tx.Exec(ctx, query, args...)
	return driver.RowsAffected(tag.RowsAffected()), err
}

func TestPageRuns(t *testing.T) {
	onPostgres(t, func(s *service) {
		m := s.Member(0)
		s.exec("DROP TABLE outbox, fences; CREATE TABLE orders (id bigint, billed boolean)")
		must(s.t, createOutbox(s.ctx, s.db))
		must(s.t, createFence(s.ctx, s.db))
		must(s.t, placeOrder(s.ctx, s.db, m, s.outbox, 17, "ada"))
		s.exec("UPDATE outbox SET added_ms = 0")
		alerted := false
		must(s.t, monitor(s.ctx, s.db, s.outbox, func(...any) { alerted = true }))
		if !alerted {
			s.t.Error("no alert, want one for the old job")
		}
		ctx, cancel := context.WithTimeout(s.ctx, time.Second)
		defer cancel()
		wantErr(s.t, "the relay", runRelay(ctx, s.db, m, s.outbox), context.DeadlineExceeded)
		s.wantQueued("/app/receipts", "17")
		must(s.t, bill(s.ctx, s.db, m, s.fence))
		wantErr(s.t, "an older token", s.fenced("/app/billing", 1), zksql.ErrStaleToken)
	})
}

// The simple protocol and the mode exec are for poolers such as PgBouncer.
func TestPgxUsersPassTheirTransaction(t *testing.T) {
	for _, mode := range []string{"cache_statement", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			s := inRealTime(t, newPostgres(t))
			pool, err := pgxpool.New(s.ctx, s.Address+" default_query_exec_mode="+mode)
			must(t, err)
			defer pool.Close()
			db := stdlib.OpenDBFromPool(pool)
			defer db.Close()
			ctx, cancel := context.WithCancel(s.ctx)
			relayed := make(chan error)
			go func() { relayed <- s.outbox.Relay(ctx, db, s.Member(0), "/outbox") }()
			defer func() {
				cancel()
				wantErr(t, "the relay", <-relayed, context.Canceled)
			}()
			allow := s.forbid("/q")
			const job = "\x00'\\\xff"
			for token, want := range []error{nil, zksql.ErrStaleToken} {
				wantErr(t, "the transaction", pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
					s.add(pgxTx{tx}, s.queue("/q"), options{OrderKey: job}, job, "")
					return s.fence.Check(ctx, pgxTx{tx}, job, zk.Token(2-token))
				}), want)
			}
			s.settle(2)
			allow()
			s.settle(0)
			s.wantQueued("/q", job, "")
		})
	}
}
