// SPDX-License-Identifier: Apache-2.0

// Package transfer copies subtrees of znodes: from an ensemble to a backup or
// export file, from such a file to an ensemble, and from one ensemble to
// another.
//
// Each copied znode is represented by a [Record]. [DumpTree] reads the records
// of a subtree from an ensemble. To write records, a [Target] compares them
// with its ensemble to produce a [Plan] of the necessary changes, and then
// applies that plan. A copy that has failed halfway can therefore simply be run
// again. [Migration] combines reading and writing to copy between ensembles.
//
// Ephemeral znodes and the subtree /zookeeper are never copied as records.
package transfer
