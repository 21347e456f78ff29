// SPDX-License-Identifier: Apache-2.0

// Package subtree keeps in-memory copies of subtrees up to date, for
// recipes.Cache and recipes.Provider.
//
// A [Tree] is one immutable version of such a copy, and [Diff] lists the
// changes between two versions. To produce the next version, a [Backlog]
// collects the paths that a watch reports as changed, and a [Reader] reads
// those paths again.
//
// A recipes.Cache runs these steps on its own goroutine. A recipes.Provider
// uses a [Mirror] instead, which runs them only when a caller needs the copy.
// A [Freshness] tracks whether a copy has fallen behind.
//
// It may import no other package in recipes/internal.
package subtree
