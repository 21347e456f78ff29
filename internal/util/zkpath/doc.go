// SPDX-License-Identifier: Apache-2.0

// Package zkpath validates, joins, splits and compares the paths of znodes.
//
// The replicated state machine uses these functions, so their results for a
// valid path must never change. Otherwise, the states of members that run
// different releases would diverge.
package zkpath
