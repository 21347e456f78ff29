// SPDX-License-Identifier: Apache-2.0

// Package lock runs a command under a lock that recipes.Lock and Curator
// respect.
//
// The command runs only under a lease, and each lease ends before the session
// that holds the lock can expire. Package supervisor enforces the lease.
package lock
