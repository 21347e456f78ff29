// SPDX-License-Identifier: Apache-2.0

// Package contend implements waiting in line for a znode, and holding it.
// Locks, elections, barriers and the claims of jobs are built on it.
//
// A [Contender] is the znode of one caller, named according to a [Layout]. A
// [WaitQueue] says which earlier znodes the contender must wait for. When none
// is left, the contender gets a [Grant], which lasts until it is released or
// lost, and then deletes the znode. A [Handle] is one reference to a grant, and
// recipes.Held wraps it.
//
// Of the packages in recipes/internal, it may import only call and fault.
package contend
