// SPDX-License-Identifier: Apache-2.0

// Package zkpath validates the paths of znodes, for members and for the clients
// of ZooKeeper's protocol.
package zkpath
