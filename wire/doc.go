// SPDX-License-Identifier: Apache-2.0

// Package wire speaks ZooKeeper's client protocol. Server lets every ZooKeeper
// client use an ensemble that is embedded in a Go program. Client is a small
// client of the same protocol, for tools and for programs that are not members.
//
// The package only uses the public API of package zk. Its rules are in
// docs/spec/wire-protocol.md. docs/compatibility.md lists what differs from
// ZooKeeper on purpose, and which clients were tested.
package wire
