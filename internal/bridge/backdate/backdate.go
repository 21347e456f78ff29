// SPDX-License-Identifier: Apache-2.0

// Package backdate lets the SQL outbox tell a queue when a job was first
// enqueued. The queue then counts the window of the job's Key from that time,
// however long the job has waited in the outbox.
package backdate

import (
	"context"
	"time"
)

// DefaultWindow is the window of a Key whose job sets no Window.
const DefaultWindow = time.Hour

type key struct{}

// NewContext returns a context for enqueuing a job as of t, in the ensemble's
// time.
func NewContext(ctx context.Context, t time.Time) context.Context {
	return context.WithValue(ctx, key{}, t)
}

// Of returns the time that ctx carries, and reports whether it has one.
func Of(ctx context.Context) (t time.Time, ok bool) {
	t, ok = ctx.Value(key{}).(time.Time)
	return t, ok
}
