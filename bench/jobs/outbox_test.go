// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
)

const (
	outboxSchema    = "zk_bench_outbox"
	outboxProducers = 16
)

// BenchmarkOutbox prints how many jobs a second are committed with River's InsertTx
// and with zksql.Enqueue, and how fast a relay then moves that backlog to an
// ensemble on disk. Each job has 100 bytes, and a transaction of its own. A first
// round only warms up.
func BenchmarkOutbox(b *testing.B) {
	if *postgres == "" {
		b.Skip("SKIPPED: needs -postgres")
	}
	o := startOutbox(b)
	fmt.Print("\n| backlog | River's InsertTx | zksql.Enqueue | relayed |\n|--:|--:|--:|--:|\n")
	for round, backlog := range []int{10_000, 10_000, 100_000} {
		o.exec("truncate " + outboxSchema + ".river_job, " + outboxSchema + ".outbox")
		q := recipes.NewQueue[riverJob](o.member, fmt.Sprint("/q", round))
		inserted := o.commit(backlog, func(tx pgx.Tx, job riverJob) error {
			_, err := o.river.InsertTx(b.Context(), tx, job, nil)
			return err
		})
		enqueued := o.commit(backlog, func(tx pgx.Tx, job riverJob) error {
			return zksql.Enqueue(b.Context(), pgxTx{tx}, o.outbox, q, job, recipes.EnqueueOptions{})
		})
		relayed := o.relay(backlog, q)
		if round > 0 {
			fmt.Printf("| %d | %.0f | %.0f | %.0f |\n", backlog, inserted, enqueued, relayed)
		}
	}
}

type pgxTx struct{ pgx.Tx }

func (tx pgxTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	tag, err := tx.Exec(ctx, query, args...)
	return driver.RowsAffected(tag.RowsAffected()), err
}

// outboxBench has River and an outbox in one database.
type outboxBench struct {
	*testing.B
	pool   *pgxpool.Pool
	river  *river.Client[pgx.Tx]
	outbox *zksql.Outbox
	member *zk.Member
}

func startOutbox(b *testing.B) *outboxBench {
	o := &outboxBench{B: b}
	cfg, err := pgxpool.ParseConfig(*postgres)
	check(b, err)
	cfg.MaxConns = outboxProducers
	o.pool, err = pgxpool.NewWithConfig(context.Background(), cfg)
	check(b, err)
	b.Cleanup(o.pool.Close)
	o.exec("create schema " + outboxSchema)
	b.Cleanup(func() { o.exec("drop schema " + outboxSchema + " cascade") })

	migrator, err := rivermigrate.New(riverpgxv5.New(o.pool), &rivermigrate.Config{Logger: quiet, Schema: outboxSchema})
	check(b, err)
	_, err = migrator.Migrate(b.Context(), rivermigrate.DirectionUp, nil)
	check(b, err)
	o.river, err = river.NewClient(riverpgxv5.New(o.pool), &river.Config{Logger: quiet, Schema: outboxSchema})
	check(b, err)
	o.outbox, err = zksql.NewOutbox(zksql.PostgreSQL, outboxSchema+".outbox")
	check(b, err)
	o.exec(o.outbox.Schema())

	var peers []zk.Peer
	for i := range servers {
		peers = append(peers, zk.Peer{ID: fmt.Sprint("m", i), Addr: testproc.FreeAddr(b)})
	}
	for _, p := range peers {
		m, err := zk.Open(b.Context(), zk.Config{ID: p.ID, Peers: peers, Dir: b.TempDir(), Logger: quiet})
		check(b, err)
		b.Cleanup(func() { m.Close() })
		o.member = m
	}
	check(b, o.member.Ready(b.Context()))
	return o
}

func (o *outboxBench) exec(statement string) {
	_, err := o.pool.Exec(context.Background(), statement)
	check(o, err)
}

// commit returns how many transactions with one insert commit in a second.
func (o *outboxBench) commit(jobs int, insert func(pgx.Tx, riverJob) error) (rate float64) {
	var next atomic.Int64
	began := time.Now()
	together(o, outboxProducers, func(int) error {
		for n := next.Add(1); n <= int64(jobs); n = next.Add(1) {
			job := riverJob{fmt.Sprintf("%-100d", n)}
			if err := pgx.BeginFunc(o.Context(), o.pool, func(tx pgx.Tx) error { return insert(tx, job) }); err != nil {
				return err
			}
		}
		return nil
	})
	return float64(jobs) / time.Since(began).Seconds()
}

// relay returns how many jobs a second reach q, from the relay's election on.
func (o *outboxBench) relay(jobs int, q *recipes.Queue[riverJob]) (rate float64) {
	db := stdlib.OpenDBFromPool(o.pool)
	defer db.Close()
	ctx, stop := context.WithCancel(o.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		if err := o.outbox.Relay(ctx, db, o.member, "/outbox"); !errors.Is(err, context.Canceled) {
			o.Error(err)
		}
	})
	eventually := testkit.Poll(time.Millisecond, 5*time.Minute)
	eventually(o, "no relay is elected", func() bool {
		_, err := recipes.NewElection(o.member, "/outbox/relays").Leader(ctx)
		return err == nil
	})
	began := time.Now()
	eventually(o, "the queue does not have each job once", func() bool {
		n, _ := q.Len(ctx)
		return n == jobs
	})
	return float64(jobs) / time.Since(began).Seconds()
}
