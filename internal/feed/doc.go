// SPDX-License-Identifier: Apache-2.0

// Package feed keeps a member's recent transactions for the change feed.
//
// The Raft log cannot serve the feed: it holds requests and not their effects,
// and little of it outlives a snapshot. So the state machine appends the edits
// of each transaction to a [Ring], which is limited by bytes. Readers pull
// pages from it, and filter them by path and ACL without holding a lock. A slow
// reader delays no write; it gets state.ErrCompacted instead.
package feed
