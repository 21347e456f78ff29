// SPDX-License-Identifier: Apache-2.0

// Package hostclock notices that the host was suspended, or that its wall clock
// was set ahead. Go's monotonic clock stands still while a host sleeps, so a
// lease that is measured on it alone would outlast its session.
package hostclock
