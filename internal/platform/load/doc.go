// SPDX-License-Identifier: Apache-2.0

// Package load measures how long goroutines wait for a CPU, and stretches
// timeouts to allow for that delay (D73).
//
// Go's scheduler has no priorities. When the host program is busy, a goroutine
// that is woken by a message or by the disk has to wait for one lap, meaning
// one pass through the run queue. A fixed timeout would mistake that wait for a
// failure.
//
// Each member has a [Meter], whose Run method samples the scheduling delay.
// From the delay, the Meter computes an allowance, which is the time to add to
// a timeout. [Meter.Stretch] and [Meter.WithTimeout] apply the allowance.
//
// Stretch only timeouts whose purpose is to detect a failure. Never stretch a
// session's lease, or a limit on staleness that a caller has set.
package load
