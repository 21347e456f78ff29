// SPDX-License-Identifier: Apache-2.0

// Package lease keeps the leader's deadlines for sessions. It has no goroutine
// and no clock: the leader ticks it, and passes in the time and the state.
//
// Invariant: a session expires no sooner than its timeout after the leader has
// last renewed it. Once its expiry is proposed, it is never renewed again.
package lease
