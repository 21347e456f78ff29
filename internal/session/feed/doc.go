// SPDX-License-Identifier: Apache-2.0

// Package feed keeps a member's recent transactions in memory, to serve the
// change feed.
//
// The Raft log cannot serve the feed, because it holds requests rather than
// their effects, and because most of it is discarded after a snapshot. Instead,
// the state machine appends the edits that each transaction has made to a
// [Ring], a buffer with a size limit in bytes.
//
// Readers pull pages from the Ring with [Ring.Read], which filters the edits by
// path and ACL without holding a lock. A slow reader never delays a write. If
// it falls so far behind that the Ring has dropped its next change, it gets
// state.ErrCompacted.
package feed
