// SPDX-License-Identifier: Apache-2.0

// Package logging delivers a member's log records to the host's slog handler.
//
// [Queued] puts a queue in front of the handler, so that a handler that blocks
// cannot stop the member. [Quiet] returns a member's logger, which emits only
// warnings and errors if the user has not configured a logger. [ForRaft] adapts
// a logger for raft, whose records are never logged above debug level. [Limit]
// limits how often a warning is repeated.
package logging
