// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin/zkotel"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

// One trace leads from a scheduled run to a job, through an older worker's dead
// letter and a redrive, to the lock that the job takes.
func TestTraceSpansCronQueueAndLock(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	type oldEmail struct{ To string }
	type Email struct {
		To    string
		Trace zkotel.Carrier `json:"trace,omitzero"`
	}
	quiet := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
	zktest.Run(t, 1, quiet, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		briefly := func(run func(context.Context) error) {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			if err := run(ctx); !recipes.Ended(ctx, err) {
				t.Fatal(err)
			}
		}
		jobs, lock := recipes.NewQueue[Email](m, "/mail"), recipes.NewLock(m, "/smtp")
		report := recipes.NewCron(m, "/report", recipes.Every(7*time.Second))
		once, stop := context.WithCancel(ctx)
		report.Run(once, zkotel.Cron(report.Path, func(ctx context.Context, _ *recipes.Tick) error {
			defer stop()
			return zkotel.Enqueue(ctx, jobs.Path, func(ctx context.Context, c zkotel.Carrier) error {
				return jobs.Put(ctx, Email{To: "ada", Trace: c})
			})
		}))
		dead := recipes.NewQueue[oldEmail](m, "/dead")
		briefly(func(ctx context.Context) error {
			return recipes.NewQueue[oldEmail](m, jobs.Path).Work(ctx, 1, recipes.Retry[oldEmail]{Times: 1, Failed: dead},
				func(context.Context, *recipes.Message[oldEmail]) error { return errors.New("smtp is down") })
		})
		if n, err := dead.Redrive(ctx, nil); n != 1 || err != nil {
			t.Fatalf("%d redriven, %v; want 1", n, err)
		}
		briefly(func(ctx context.Context) error {
			return jobs.Work(ctx, 1, recipes.Retry[Email]{}, func(ctx context.Context, m *recipes.Message[Email]) error {
				return zkotel.Process(ctx, jobs.Path, m.Value.Trace, func(ctx context.Context) error {
					held, err := zkotel.Acquire(ctx, lock.Path, lock.Acquire)
					if err != nil {
						return err
					}
					return held.Close()
				})
			})
		})
	})
	wantChain(t, spans, "cron /report", "send /mail", "process /mail", "acquire")
}

// wantChain fails unless those spans have started, each as a child of the one before.
func wantChain(t *testing.T, spans *tracetest.SpanRecorder, want ...string) {
	t.Helper()
	var names []string
	for i, s := range spans.Started() {
		names = append(names, s.Name())
		if i > 0 && s.Parent().SpanID() != spans.Started()[i-1].SpanContext().SpanID() {
			t.Errorf("%s is not a child of %s", s.Name(), names[i-1])
		}
	}
	if !slices.Equal(names, want) {
		t.Errorf("spans %q, want %q", names, want)
	}
}

type tracedMail struct{ Traced }

// One function traces the handlers of all kinds of job.
func TestTraceReachesAKindsHandler(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	quiet := zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}}
	zktest.Run(t, 1, quiet, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		pool, sendMail := jobs.NewPool(c.Member(0), "/jobs"), jobs.Kind[tracedMail]{Name: "mail"}
		tracePool(pool)
		once, stop := context.WithCancel(ctx)
		defer stop()
		sendMail.Handle(pool, func(ctx context.Context, _ *jobs.Job[tracedMail]) error {
			_, span := otel.Tracer("test").Start(ctx, "smtp")
			span.End()
			stop()
			return nil
		})
		err := zkotel.Enqueue(ctx, pool.Queue.Path, func(ctx context.Context, c zkotel.Carrier) error {
			_, err := sendMail.Enqueue(ctx, pool, tracedMail{Traced{c}}, recipes.EnqueueOptions{})
			return err
		})
		if err == nil {
			err = pool.Work(once, 1)
		}
		if !recipes.Ended(once, err) {
			t.Fatal(err)
		}
	})
	wantChain(t, spans, "send /jobs", "process /jobs", "smtp")
	if got := spans.Started()[1].Attributes(); !slices.Contains(got, attribute.String("kind", "mail")) {
		t.Errorf("the job's span has %v, want its kind", got)
	}
}
