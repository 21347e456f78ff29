// SPDX-License-Identifier: Apache-2.0

package zkotel_test

import (
	"bytes"
	"context"
	"errors"
	"runtime/debug"
	"testing"

	"github.com/zk/zk/admin/zkotel"
	"go.opentelemetry.io/otel"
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
	for _, c := range []zkotel.Carrier{{}, {Parent: "nonsense"}} {
		zkotel.Process(ctx, "/q", c, func(context.Context) error { return nil })
	}
	zkotel.Cron("/report", func(context.Context, int) error { return nil })(ctx, 1)
	if len(spans.Ended()) != 3 {
		t.Fatalf("%d spans", len(spans.Ended()))
	}
	for _, s := range spans.Ended() {
		if s.Parent().IsValid() || s.Status().Code != codes.Unset {
			t.Errorf("%s has parent %v and status %v", s.Name(), s.Parent(), s.Status())
		}
	}
}

func buggyJob(context.Context) error { panic("bug") }

func TestErrorsAndPanicsMarkSpans(t *testing.T) {
	ctx, spans := record(t)
	failure := errors.New("no quorum")
	if _, err := zkotel.Acquire(ctx, "/lock", func(context.Context) (int, error) { return 0, failure }); err != failure {
		t.Error(err)
	}
	func() {
		defer func() {
			if p := recover(); p != "bug" || !bytes.Contains(debug.Stack(), []byte("buggyJob")) {
				t.Errorf("panic: %v\n%s", p, debug.Stack())
			}
		}()
		zkotel.Process(ctx, "/q", zkotel.Carrier{}, buggyJob)
	}()
	for i, want := range []string{"no quorum", "panic"} {
		if got := spans.Ended()[i].Status(); got.Code != codes.Error || got.Description != want {
			t.Errorf("status %v, want %s", got, want)
		}
	}
}
