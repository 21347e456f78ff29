// SPDX-License-Identifier: Apache-2.0

// Package takeover lets a new ensemble replace an Apache ZooKeeper without ever
// showing clients an empty or incomplete tree (D59). Each member runs a [Gate],
// and serves no clients until [Gate.Pass] has returned nil.
//
// If ZooKeeper has been stopped, the members copy its data files in these
// steps:
//
//  1. Each member makes an offer, which tells the others how up to date its
//     ZooKeeper files are, if it has any.
//  2. The member with the newest files restores them into the ensemble, and
//     verifies the result.
//  3. All members make a second offer, in case ZooKeeper has run again in the
//     meantime.
//  4. If the copied files are still the newest, the members start serving.
//
// The members coordinate these steps through a shared record, which is stored
// as the data of the znode /zookeeper. Each member also keeps a [Memo] in its
// data directory, so that it remembers its part after a restart.
//
// If ZooKeeper is still running, the members do not copy its files, and wait
// for zkctl migrate instead. That command copies the tree through a separate
// port, verifies the copy, and then calls [Finish] to let the members serve.
package takeover
