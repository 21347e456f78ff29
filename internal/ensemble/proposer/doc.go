// SPDX-License-Identifier: Apache-2.0

// Package proposer carries the writes of one member into the log. One goroutine
// packs all requests that wait into a numbered batch. The batch is sent, under
// the same number, until the state machine has applied it.
//
//	Enqueue -> queue -> batches in flight -> Send -> log -> Applied -> the callers
//
// Invariant: batches are numbered without gaps, and the state applies only the
// next number. So each request takes effect once and in order, whatever happens
// to leaders and connections, and however many batches are in flight (P3, P4).
package proposer
