// SPDX-License-Identifier: Apache-2.0

// Package load measures how long goroutines wait for a processor, and stretches timeouts
// by that delay (D73).
//
// Go's scheduler has no priorities. On a busy host, a goroutine that a message or a disk
// wakes waits for one lap of the run queue, and a fixed timeout takes that for a failure.
//
// Stretch only a timeout that guesses at a failure. Never stretch a session's lease, or a
// bound on staleness that a caller has given.
package load
