// SPDX-License-Identifier: Apache-2.0

// Package proposer carries the writes of one member into the log. One goroutine
// packs all requests that wait into a numbered batch. It sends that batch, under
// the same number, until the state machine has applied it.
//
//	Enqueue -> queue -> batch in flight -> Send -> log -> Applied -> the callers
//
// Invariant: one batch is in flight at a time, and batches are numbered without
// gaps. The state ignores repeats. So each request takes effect once and in
// order, whatever happens to leaders and connections (P3, P4).
package proposer
