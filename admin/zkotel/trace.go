// SPDX-License-Identifier: Apache-2.0

package zkotel

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
)

const scope = "github.com/zk/zk/admin/zkotel"

// Carrier holds the W3C trace context of a job. Add it to your job type as a
// field, so that it is stored with the job. The zero value holds no trace
// context.
type Carrier struct {
	Parent string `json:"traceparent,omitempty"`
	State  string `json:"tracestate,omitempty"`
}

// Enqueue traces the enqueuing of a job. It starts a producer span named
// "send QUEUE", calls the function put inside that span, and returns that
// function's error. Your function should store the [Carrier] that it receives
// in a field of the job, and then enqueue the job.
func Enqueue(ctx context.Context, queue string, put func(context.Context, Carrier) error) error {
	return inSpan(ctx, "send "+queue, func(ctx context.Context) error {
		fields := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, fields)
		return put(ctx, Carrier{Parent: fields["traceparent"], State: fields["tracestate"]})
	}, trace.WithSpanKind(trace.SpanKindProducer), messaging(queue, "send"))
}

// Process traces the processing of a job. It starts a consumer span named
// "process QUEUE", calls the function that you pass as the last argument inside
// that span, and returns that function's error. Pass the job's [Carrier] as c.
// The new span is a child of the span that enqueued the job, and also has a
// link to that span. If c is empty or invalid, the new span starts a new trace.
func Process(ctx context.Context, queue string, c Carrier, do func(context.Context) error) error {
	ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{}) // drop the worker's span, which may last for days
	fields := propagation.MapCarrier{"traceparent": c.Parent, "tracestate": c.State}
	ctx = propagation.TraceContext{}.Extract(ctx, fields)
	opts := []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindConsumer), messaging(queue, "process")}
	if enqueue := trace.LinkFromContext(ctx); enqueue.SpanContext.IsValid() {
		opts = append(opts, trace.WithLinks(enqueue))
	}
	return inSpan(ctx, "process "+queue, do, opts...)
}

// Cron wraps the job function of a recipes.Cron so that each run starts a new
// trace, with a span named "cron PATH". Pass the result to recipes.Cron.Run:
//
//	err := report.Run(ctx, zkotel.Cron(report.Path, job))
func Cron[Tick any](path string, job func(context.Context, Tick) error) func(context.Context, Tick) error {
	return func(ctx context.Context, tick Tick) error {
		run := func(ctx context.Context) error { return job(ctx, tick) }
		return inSpan(ctx, "cron "+path, run, trace.WithNewRoot(), znode(path))
	}
}

// Acquire traces the wait for a lock. It starts a span named "acquire", calls
// the function that you pass inside that span, and returns that function's
// results. The span ends when the function returns, so it does not cover the
// time for which the lock is held:
//
//	held, err := zkotel.Acquire(ctx, lock.Path, lock.Acquire)
//
// The lock's path is recorded in the span attribute zk.path. The path is not
// part of the span's name, because programs often have a lock for each user or
// file, which would lead to too many different span names.
func Acquire[Held any](ctx context.Context, path string, acquire func(context.Context) (Held, error)) (Held, error) {
	var held Held
	err := inSpan(ctx, "acquire", func(ctx context.Context) (err error) {
		held, err = acquire(ctx)
		return err
	}, znode(path))
	return held, err
}

func znode(path string) trace.SpanStartOption {
	return trace.WithAttributes(attribute.String("zk.path", path))
}

// messaging returns the span attributes that OpenTelemetry's semantic
// conventions define for messaging.
func messaging(queue, operation string) trace.SpanStartOption {
	return trace.WithAttributes(
		attribute.String("messaging.system", "zk"),
		attribute.String("messaging.destination.name", queue),
		attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.operation.type", operation),
	)
}

// inSpan calls fn inside a new span, and marks the span as failed if fn returns
// an error or panics.
func inSpan(ctx context.Context, name string, fn func(context.Context) error, opts ...trace.SpanStartOption) error {
	ctx, span := otel.Tracer(scope).Start(ctx, name, opts...)
	defer span.End()
	returned := false
	defer func() {
		if !returned {
			span.SetAttributes(semconv.ErrorTypeKey.String("panic"))
			span.SetStatus(codes.Error, "panic")
		}
	}()
	err := fn(ctx)
	returned = true
	if err != nil {
		span.RecordError(err)
		span.SetAttributes(errorType(err))
		span.SetStatus(codes.Error, err.Error())
	}
	return err
}

// errorType returns the error.type attribute for err. The two context errors
// get their own values, because their Go types are uninformative, and a
// dashboard must be able to tell a shutdown from a timeout.
func errorType(err error) attribute.KeyValue {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return semconv.ErrorTypeKey.String("context.DeadlineExceeded")
	case errors.Is(err, context.Canceled):
		return semconv.ErrorTypeKey.String("context.Canceled")
	}
	return semconv.ErrorType(err)
}
