// SPDX-License-Identifier: Apache-2.0

// Package tree works on subtrees of znodes through a client's session: it
// lists, reads and deletes them in batches, at a limited rate if asked to. It
// also has the text forms of paths, ACLs and times to live.
//
// Its requests work on Apache ZooKeeper too.
package tree
