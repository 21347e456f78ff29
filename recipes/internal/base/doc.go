// SPDX-License-Identifier: Apache-2.0

// Package base has the plumbing of every recipe: running a call on a session,
// retrying it, bounding its cleanup, and timers.
package base
