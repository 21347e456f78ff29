// SPDX-License-Identifier: Apache-2.0

// Package lease tracks, on the leader, when each session will expire. It has no
// goroutine and reads no clock. Instead, the leader calls the methods of a
// [Table] for each heartbeat and at every [Tick], and passes in the time and
// the state.
//
// Invariant: a session does not expire until its full timeout has passed since
// the leader last renewed it. Once the leader has proposed a session's expiry,
// it never renews that session again.
package lease
