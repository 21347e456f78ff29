// SPDX-License-Identifier: Apache-2.0

// Package tree works on whole subtrees of znodes through a client's session.
// Its [Client] lists, reads and deletes znodes in batches, and a [Limiter] can
// limit the rate of the reads. The package also validates paths, and parses
// ACLs and TTLs as users write them on the command line.
//
// The package works with Apache ZooKeeper as well as with zk.
package tree
