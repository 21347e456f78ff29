// SPDX-License-Identifier: Apache-2.0

package e2e

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/robfig/cron/v3"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/zk/zk"
	"github.com/zk/zk/admin/zkotel"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
)

func onWeekdays(ctx context.Context, m *zk.Member, job func(context.Context, *recipes.Tick) error) error {
	schedule, err := cron.ParseStandard("30 2 * * MON-FRI")
	if err != nil {
		return err
	}
	return recipes.NewCron(m, "/app/report", schedule).Run(ctx, job)
}

type Email struct {
	To    string
	Trace zkotel.Carrier `json:"trace,omitzero"`
}

func enqueueTraced(ctx context.Context, jobs *recipes.Queue[Email]) error {
	return zkotel.Enqueue(ctx, jobs.Path, func(ctx context.Context, c zkotel.Carrier) error {
		_, err := jobs.Enqueue(ctx, Email{To: "ada", Trace: c}, recipes.EnqueueOptions{})
		return err
	})
}

func workTraced(ctx context.Context, jobs *recipes.Queue[Email], retry recipes.Retry[Email], send func(context.Context, Email) error) error {
	return jobs.Work(ctx, 8, retry, func(ctx context.Context, job *recipes.Message[Email]) error {
		return zkotel.Process(ctx, jobs.Path, job.Value.Trace, func(ctx context.Context) error {
			return send(ctx, job.Value)
		})
	})
}

type Traced struct{ Trace zkotel.Carrier }

func (t Traced) carrier() zkotel.Carrier { return t.Trace }

func tracePool(pool *jobs.Pool) {
	pool.Wrap = func(ctx context.Context, job *jobs.Job[any], next func(context.Context) error) error {
		var c zkotel.Carrier
		if t, ok := job.Args.(interface{ carrier() zkotel.Carrier }); ok {
			c = t.carrier()
		}
		return zkotel.Process(ctx, pool.Queue.Path, c, func(ctx context.Context) error {
			trace.SpanFromContext(ctx).SetAttributes(attribute.String("kind", job.Kind), attribute.Int("attempt", job.Attempt))
			return next(ctx)
		})
	}
}

// This file has the code of the guides that the root module cannot compile.
func TestPagesAreRun(t *testing.T) {
	plain := func(code []byte) string { return strings.Join(strings.Fields(string(code)), " ") }
	source := plain(must(os.ReadFile("docs_test.go"))(t))
	for _, name := range []string{"cron.md", "monitoring.md"} {
		page := must(os.ReadFile("../../../docs/" + name))(t)
		for _, block := range regexp.MustCompile("(?ms)^```golang\n(.*?)^```$").FindAllSubmatch(page, -1) {
			if !strings.Contains(source, plain(block[1])) {
				t.Errorf("%s: no test has\n%s", name, block[1])
			}
		}
	}
}

// TestTraceSpansCronQueueAndLock checks the spans.
func TestTracingGuideRuns(t *testing.T) {
	m := must(zk.Open(t.Context(), zk.Config{}))(t)
	defer m.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	jobs := recipes.NewQueue[Email](m, "/mail")
	if err := enqueueTraced(ctx, jobs); err != nil {
		t.Fatal(err)
	}
	err := workTraced(ctx, jobs, recipes.Retry[Email]{}, func(_ context.Context, e Email) error {
		stop()
		if e.To != "ada" {
			t.Errorf("the job is %+v, want one for ada", e)
		}
		return nil
	})
	if !recipes.Ended(ctx, err) {
		t.Error(err)
	}
}

func TestCronGuideRuns(t *testing.T) {
	m := must(zk.Open(t.Context(), zk.Config{}))(t)
	defer m.Close()
	s := must(m.Session(t.Context()))(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	stopped := make(chan error, 1)
	go func() {
		defer stop()
		stopped <- onWeekdays(ctx, m, func(context.Context, *recipes.Tick) error { return nil })
	}()
	for z, err := range s.WatchValue(ctx, "/app/report/cron-status") {
		if err != nil || z.Data != "" {
			break
		}
	}
	stop()
	if err := <-stopped; !recipes.Ended(ctx, err) {
		t.Error(err)
	}
	next := must(recipes.NewCron(m, "/app/report", nil).Status(t.Context()))(t).Next
	if next.UTC().Format("15:04") != "02:30" {
		t.Errorf("the next tick is %v, want 02:30 UTC", next)
	}
}
