// SPDX-License-Identifier: Apache-2.0

// Package wait has small helpers with which goroutines wait for time and for
// each other, such as [Sleep], [Backoff], [Pacer] and a cancelable [Mutex].
package wait
