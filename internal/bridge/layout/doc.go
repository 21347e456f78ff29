// SPDX-License-Identifier: Apache-2.0

// Package layout defines how the znodes of the recipes are named. It covers the
// recipes' directories, the entries of a job queue ([Entry]), and the
// contenders for a lock ([Kind]). The recipes create znodes with these names,
// and the state machine, package admin and zkctl interpret them.
//
// The replicated state machine relies on the names of a queue's znodes to
// choose the queue's next job. Therefore, the results of [ParseEntry] and the
// names of a queue's children must not change between releases. If they did,
// the states of members that run different releases would diverge.
package layout
