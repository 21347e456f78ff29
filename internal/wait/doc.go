// SPDX-License-Identifier: Apache-2.0

// Package wait has the small ways in which goroutines wait for time and for
// each other.
package wait
