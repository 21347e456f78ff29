// SPDX-License-Identifier: Apache-2.0

// Package state is the replicated state machine: znodes, sessions, quotas and
// membership. Its invariant is determinism: a request and the leader's stamp
// lead to the same next state on every member, and in every release. So it uses
// no clock, lock, goroutine, random number, map order or floating point.
//
// A log entry is a [Batch] of requests, an [Epoch], or a configuration. Its
// caller applies it with State's methods OpenEpoch, Configure, Advance, Begin,
// Apply and Keep, one at a time, and then carries out what State lists: Changes
// for watchers, sessions that have Ended. Reads may run concurrently with each
// other, but not with these.
package state
