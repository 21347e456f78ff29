// SPDX-License-Identifier: Apache-2.0

// Package remote is the protocol between a member and a session in another
// process, and both its ends: [Session] is the client's session.Backend, and
// [Serve] answers it on a member. It carries the values of package state in that
// package's encoding.
//
// A connection carries one session. The client sends a Hello and gets a
// Welcome. After that it sends Requests, and the member sends Replies and
// Events. The member queues an event before any reply that shows its change, so
// the client sees ZooKeeper's order.
//
// A Link is the client's end. It outlives connections: it attaches the session
// to another member, sets the watches again, and resends what has no reply. It
// stays with its Home, and ends the session if that has lost what it has seen.
//
// The tests of package recipes run on such sessions too, with -recipes.clients.
package remote
