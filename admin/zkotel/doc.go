// SPDX-License-Identifier: Apache-2.0

// Package zkotel adds OpenTelemetry tracing to queue jobs, scheduled jobs and
// lock waits. Its functions wrap calls to package recipes in spans. They use
// the global TracerProvider, and are safe for concurrent use.
//
// To continue a trace from the producer of a job to its worker, add a [Carrier]
// field to the job. [Enqueue] provides the field's value, and [Process] reads
// it:
//
//	type Email struct {
//		To    string
//		Trace zkotel.Carrier `json:"trace,omitzero"`
//	}
//
//	err := zkotel.Enqueue(ctx, jobs.Path, func(ctx context.Context, c zkotel.Carrier) error {
//		_, err := jobs.Enqueue(ctx, Email{To: to, Trace: c}, recipes.EnqueueOptions{})
//		return err
//	})
//
//	err = jobs.Work(ctx, 8, retry, func(ctx context.Context, m *recipes.Message[Email]) error {
//		return zkotel.Process(ctx, jobs.Path, m.Value.Trace, func(ctx context.Context) error {
//			return send(ctx, m.Value)
//		})
//	})
//
// Because the trace context is part of the job's data, it survives retries, a
// move to the dead-letter queue and a redrive, in every queue layout. A worker
// whose job type has no Carrier field ignores the trace context.
//
// If the wrapped function fails, its span gets the attribute error.type. The
// value is "panic", "context.Canceled" or "context.DeadlineExceeded" if one of
// those applies. For any other error, it is the result of the error's
// ErrorType() string method, or the error's Go type if it has no such method.
//
// zkotel is a separate module, so that programs which do not use it do not
// depend on OpenTelemetry.
package zkotel
