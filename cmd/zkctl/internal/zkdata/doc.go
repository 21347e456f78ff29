// SPDX-License-Identifier: Apache-2.0

// Package zkdata reads the snapshots and transaction logs of an Apache
// ZooKeeper server. It changes no file, and reports a gap or damage in the log
// instead of returning a tree that lacks acknowledged writes.
package zkdata
