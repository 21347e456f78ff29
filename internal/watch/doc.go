// SPDX-License-Identifier: Apache-2.0

// Package watch delivers the changes of a member's tree to its watchers.
//
// A [Table] has the watches of one member, and is not replicated. A [Watcher]
// is a session as the table sees it. A [Receiver] is where the events of one or
// more watches go: a channel or a function. Events are sent under the state's
// lock and never block, so a watch needs no goroutine (D30).
package watch
