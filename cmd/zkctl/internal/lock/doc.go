// SPDX-License-Identifier: Apache-2.0

// Package lock runs a command under a recipes.Lock and its session's lease. For
// servers that have no such sessions it has a fallback with the same znodes.
//
// The command runs only under a lease, and each lease ends before the session
// that holds the lock can expire. Package supervisor enforces the lease.
package lock
