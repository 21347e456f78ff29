// SPDX-License-Identifier: Apache-2.0

// Package contention tests what a call costs when many callers make it at once, and
// how long it takes after a stall. Add a row to its table for every call that
// retries after a conflict.
package contention
