// SPDX-License-Identifier: Apache-2.0

// Package hostclock detects that the machine has been suspended, or that its
// wall clock has been set forward. Go's monotonic clock stops while a machine
// is suspended. A session's lease that was measured on that clock alone could
// therefore still appear valid after the session has expired.
package hostclock
