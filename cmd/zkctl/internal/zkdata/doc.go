// SPDX-License-Identifier: Apache-2.0

// Package zkdata reads the snapshots and transaction logs of an Apache
// ZooKeeper server, so that its data can be migrated. [Load] replays these
// files into a [Tree].
//
// The package never changes a file. If the log is damaged or has a gap, Load
// fails instead of returning a tree that lacks acknowledged writes.
package zkdata
