// SPDX-License-Identifier: Apache-2.0

package jobs

import (
	"context"
	"errors"
	"flag"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

var postgres = flag.String("postgres", "", "the connection string of a PostgreSQL database for River")

const riverSchema = "zk_bench"

func startRiver(tb testing.TB) []system {
	tb.Helper()
	if *postgres == "" {
		tb.Log("SKIPPED: River needs -postgres")
		return nil
	}
	cfg, err := pgxpool.ParseConfig(*postgres)
	check(tb, err)
	cfg.MaxConns = 80
	pool, err := pgxpool.NewWithConfig(context.Background(), cfg)
	check(tb, err)
	tb.Cleanup(pool.Close)
	exec := func(sql string) {
		_, err := pool.Exec(context.Background(), sql)
		check(tb, err)
	}
	exec("create schema " + riverSchema)
	tb.Cleanup(func() { exec("drop schema " + riverSchema + " cascade") })
	driver := riverpgxv5.New(pool)
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: quiet, Schema: riverSchema})
	check(tb, err)
	_, err = migrator.Migrate(tb.Context(), rivermigrate.DirectionUp, nil)
	check(tb, err)
	producer, err := river.NewClient(driver, &river.Config{Logger: quiet, Schema: riverSchema})
	check(tb, err)
	return []system{{"River", func(_ testing.TB, name string) queue {
		exec("truncate " + riverSchema + ".river_job")
		return riverQueue{name, driver, func(ctx context.Context, job riverJob) error {
			_, err := producer.Insert(ctx, job, &river.InsertOpts{Queue: name})
			return err
		}}
	}}}
}

type riverJob struct{ Text string }

func (riverJob) Kind() string { return "job" }

type riverQueue struct {
	name   string
	driver *riverpgxv5.Driver
	insert func(context.Context, riverJob) error
}

func (q riverQueue) put(ctx context.Context, _ int, job string) error {
	return q.insert(ctx, riverJob{job})
}

func (q riverQueue) work(ctx context.Context, _, n int, do func(string)) error {
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(_ context.Context, job *river.Job[riverJob]) error {
		do(job.Args.Text)
		return nil
	}))
	client, err := river.NewClient(q.driver, &river.Config{
		Logger: quiet, Schema: riverSchema, Workers: workers, Queues: map[string]river.QueueConfig{q.name: {MaxWorkers: n}},
		FetchCooldown: time.Millisecond, // the default allows ten fetches a second
	})
	if err == nil {
		err = client.Start(context.Background())
	}
	if err != nil {
		return err
	}
	<-ctx.Done()
	return errors.Join(ctx.Err(), client.Stop(context.Background()))
}
