// SPDX-License-Identifier: Apache-2.0

// Package layout defines the names of the recipes' znodes: their directories,
// the entries of a job queue, and the contenders for a lock. The recipes write
// these names, and the state, admin and zkctl read them.
//
// The state chooses a queue's next job by these names. If ParseEntry or a name
// of a queue's child changed, members of different releases would diverge.
package layout
