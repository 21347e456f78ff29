// SPDX-License-Identifier: Apache-2.0

// Package takeover lets a new ensemble take the place of an Apache ZooKeeper,
// without showing any client a tree that is empty or incomplete (D59).
//
// A member serves nobody until it has passed its Gate. The members that have
// ZooKeeper's files say how new those are. The one with the newest restores
// them and verifies the result. All say again how new their files are, and if the
// copy is still the newest, they pass. They agree on this through the data of the
// znode /zookeeper, and each has a Memo of what it has said.
//
// If ZooKeeper still runs, the members wait for zkctl migrate instead. It copies
// through a port of its own, and lets them pass once it has verified the copy.
package takeover
