// SPDX-License-Identifier: Apache-2.0

// Package logging routes a member's log records, and limits how often it warns.
// A member without a logger emits only warnings and errors, and raft's own
// records never rise above debug level. A handler that blocks stops no member.
package logging
