// SPDX-License-Identifier: Apache-2.0

// Package proposer gets the writes of one member into the replicated log.
// Callers add requests to a queue, and one goroutine packs the waiting requests
// into a numbered batch. The proposer sends the batch to the leader, and
// resends it under the same number until the state machine has applied it. The
// callers then get their outcomes.
//
//	Enqueue -> queue -> batches in flight -> Send -> log -> Applied -> the callers
//
// Invariant: batches are numbered without gaps, and the state applies a batch
// only if it has the next number. Each request therefore takes effect once and
// in order, even if leaders change, connections break, or several batches are
// in flight (P3, P4).
package proposer
