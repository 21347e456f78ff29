// SPDX-License-Identifier: Apache-2.0

package wait

import "context"

type quorumKey struct{}

// WithQuorum returns a context that carries await. QuorumLeft calls await if it
// is given that context, or one derived from it, as its lease.
func WithQuorum(ctx context.Context, await func(context.Context) bool) context.Context {
	return context.WithValue(ctx, quorumKey{}, await)
}

// QuorumLeft blocks until so many voters have shut down that a session's writes
// can no longer commit, and then returns true. It returns false if ctx is
// canceled first. The lease parameter is a context obtained from that session,
// and may already be canceled.
//
// For the session of a client, QuorumLeft returns false immediately, because
// voters do not tell clients that they are shutting down.
func QuorumLeft(ctx, lease context.Context) bool {
	await, ok := lease.Value(quorumKey{}).(func(context.Context) bool)
	return ok && await(ctx)
}
