// SPDX-License-Identifier: Apache-2.0

// Package publish keeps one znode in the tree across sessions, for
// recipes.Presence, recipes.TTLPresence and recipes.Registration. A [Publisher]
// owns the goroutine that creates, rewrites and finally deletes the [Znode].
//
// Of the packages in recipes/internal, it may import only call, cas, contend
// and fault.
package publish
