// SPDX-License-Identifier: Apache-2.0

// Package layout defines how the znodes of the recipes are named. It covers the
// recipes' directories, the entries of a job queue ([Entry]), and the
// contenders for a lock ([Kind]). The recipes create znodes with these names,
// and the state machine, package admin and zkctl interpret them.
//
// The state machine chooses a queue's next job by these names. Therefore, the
// results of [ParseEntry] and the names of a queue's children must not change.
// If they did, the states of members that run different releases would diverge.
package layout
