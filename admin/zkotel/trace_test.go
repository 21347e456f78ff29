// SPDX-License-Identifier: Apache-2.0

package zkotel_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"runtime/debug"
	"testing"

	"github.com/zk/zk/admin/zkotel"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

// record returns a context inside a span that stays open, and a recorder.
func record(t *testing.T) (context.Context, *tracetest.SpanRecorder) {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	ctx, _ := otel.Tracer("test").Start(t.Context(), "main")
	return ctx, spans
}

// Jobs without a valid trace context, and scheduled runs, do not join the trace
// of the loop that runs them.
func TestJobsWithoutContextStartNewTraces(t *testing.T) {
	ctx, spans := record(t)
	for _, c := range []zkotel.Carrier{{}, {Parent: "nonsense"}, {State: "a=b"}} {
		zkotel.Process(ctx, "/q", c, func(context.Context) error { return nil })
	}
	zkotel.Cron("/report", func(context.Context, int) error { return nil })(ctx, 1)
	if len(spans.Ended()) != 4 {
		t.Fatalf("%d spans, want 4", len(spans.Ended()))
	}
	for _, s := range spans.Ended() {
		if s.Parent().IsValid() || len(s.Links()) > 0 || s.Status().Code != codes.Unset {
			t.Errorf("%s has parent %v, links %v and status %v, want none of them", s.Name(), s.Parent(), s.Links(), s.Status())
		}
	}
}

func buggyJob(context.Context) error { panic("bug") }

func TestErrorsAndPanicsMarkSpans(t *testing.T) {
	ctx, spans := record(t)
	failure := errors.New("no quorum")
	if _, err := zkotel.Acquire(ctx, "/lock", func(context.Context) (int, error) { return 0, failure }); err != failure {
		t.Errorf("got %v, want the function's error", err)
	}
	func() {
		defer func() {
			if p := recover(); p != "bug" || !bytes.Contains(debug.Stack(), []byte("buggyJob")) {
				t.Errorf("panic: %v, want bug, with buggyJob on the stack\n%s", p, debug.Stack())
			}
		}()
		zkotel.Process(ctx, "/q", zkotel.Carrier{}, buggyJob)
	}()
	for i, want := range []string{"no quorum", "panic"} {
		if got := spans.Ended()[i].Status(); got.Code != codes.Error || got.Description != want {
			t.Errorf("status %v, want %s", got, want)
		}
	}
	if got := errorTypeOf(spans.Ended()[1]); got != "panic" {
		t.Errorf("error.type of a panic is %q, want panic", got)
	}
}

func errorTypeOf(s sdktrace.ReadOnlySpan) string {
	set := attribute.NewSet(s.Attributes()...)
	v, _ := set.Value("error.type")
	return v.AsString()
}

type bounced struct{}

func (bounced) Error() string     { return "no such mailbox" }
func (bounced) ErrorType() string { return "bounce" }

func TestFailedSpansHaveErrorType(t *testing.T) {
	for want, failure := range map[string]error{
		"":                         nil,
		"*fs.PathError":            fmt.Errorf("attach: %w", &fs.PathError{Op: "open", Err: fs.ErrNotExist}),
		"bounce":                   fmt.Errorf("send: %w", bounced{}),
		"context.Canceled":         fmt.Errorf("send: %w", context.Canceled),
		"context.DeadlineExceeded": errors.Join(fs.ErrClosed, context.DeadlineExceeded),
	} {
		ctx, spans := record(t)
		zkotel.Enqueue(ctx, "/q", func(context.Context, zkotel.Carrier) error { return failure })
		zkotel.Process(ctx, "/q", zkotel.Carrier{}, func(context.Context) error { return failure })
		zkotel.Cron("/report", func(context.Context, int) error { return failure })(ctx, 1)
		zkotel.Acquire(ctx, "/lock", func(context.Context) (int, error) { return 0, failure })
		if len(spans.Ended()) != 4 {
			t.Fatalf("%d spans, want 4", len(spans.Ended()))
		}
		for _, s := range spans.Ended() {
			if got := errorTypeOf(s); got != want {
				t.Errorf("%s: error.type is %q, want %q", s.Name(), got, want)
			}
		}
	}
}

// The stored form is that of every release, so their producers and workers mix.
func TestJobLinksToItsEnqueue(t *testing.T) {
	ctx, spans := record(t)
	var written []byte
	zkotel.Enqueue(ctx, "/q", func(_ context.Context, c zkotel.Carrier) (err error) {
		written, err = json.Marshal(c)
		return err
	})
	send := spans.Ended()[0].SpanContext()
	stored := fmt.Sprintf(`{"traceparent":"00-%v-%v-01"}`, send.TraceID(), send.SpanID())
	if string(written) != stored {
		t.Errorf("the job has %s, want %s", written, stored)
	}
	var c zkotel.Carrier
	if err := json.Unmarshal([]byte(stored), &c); err != nil {
		t.Fatal(err)
	}
	zkotel.Process(ctx, "/q", c, func(context.Context) error { return nil })
	job, want := spans.Ended()[1], send.WithRemote(true)
	if links := job.Links(); len(links) != 1 || !links[0].SpanContext.Equal(want) || !job.Parent().Equal(want) {
		t.Errorf("links %v and parent %v, want %v", links, job.Parent(), want)
	}
}
