// SPDX-License-Identifier: Apache-2.0

// Package wire connects processes that are not members to an ensemble.
//
// [Server] opens a port on a member. Every ZooKeeper client can use it. A Go
// program calls [Open] and gets a [zk.Remote], on which all recipes work. [Dial]
// returns a [Client] of ZooKeeper's own protocol, for tools that must also work
// with Apache ZooKeeper.
//
// The package reaches a member only through the public API of package zk. Its
// rules are in docs/spec/wire-protocol.md. docs/compatibility.md lists what
// differs from ZooKeeper on purpose, and which clients were tested.
package wire
