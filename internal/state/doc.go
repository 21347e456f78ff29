// SPDX-License-Identifier: Apache-2.0

// Package state implements zk's replicated state machine, which holds the
// znodes, sessions, quotas and membership of an ensemble. Every member has its
// own [State], and applies the same raft log to it.
//
// The package must be deterministic: given the same state, request and leader's
// [Stamp], every member and every release must compute the same next state. For
// that reason, the package uses no clock, lock, goroutine or floating-point
// arithmetic, and no result may depend on a random number or on the iteration
// order of a map. The current time and the leader's settings arrive in the
// Stamp. New behaviour is enabled by a new data format (see [NewestFormat]), so
// that old logs replay unchanged.
//
// # Applying the log
//
// There are three kinds of log entry:
//
//   - An [Epoch] is the first entry of each new leader. Apply it with
//     [State.OpenEpoch].
//   - A configuration lists the members. Apply it with [State.Configure].
//   - A [Batch] holds requests from one member. Pass its stamp to
//     [State.Advance], and call [State.Begin] to learn whether the batch should
//     be applied. If so, call [State.Apply] for each request, and finally
//     [State.Keep] with the outcomes.
//
// The package does not notify anyone itself. Instead, it lists the effects of a
// request in fields of the State, such as Changes for watchers and Ended for
// sessions. The caller acts on those effects and then clears them with
// [State.Settle]. [State.Replay] shows the whole sequence.
//
// # Reading
//
// [Znode] and [Content] give access to the current tree, and a [View] shows the
// tree as it was at an earlier moment. [State.Freeze] and [ReadSnapshot] write
// and read snapshots.
//
// The caller is responsible for locking. Reads may run concurrently with each
// other, but a method that changes the state must run alone.
package state
