// SPDX-License-Identifier: Apache-2.0

// Package subtree keeps copies of znodes up to date, for recipes.Cache and
// recipes.Provider.
//
// A [Tree] is one immutable version of a copy, and [Diff] compares two. A [Backlog]
// collects the paths that a watch has reported, and a [Reader] reads them to make
// the next version. A Cache does that on its own goroutine. A [Mirror] does it
// when a caller needs the copy.
package subtree
