// SPDX-License-Identifier: Apache-2.0

// Package transfer copies subtrees: to a backup, from a backup, and between
// ensembles.
//
// Every copy reads records, compares them with the target to make a Plan, and
// applies that. So a copy that failed halfway can simply be run again.
// Ephemeral znodes and /zookeeper are never copied as records.
package transfer
