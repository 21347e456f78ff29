// SPDX-License-Identifier: Apache-2.0

// Package remote implements both ends of the protocol between a Go client and a
// member. On the client, [Session] implements session.Backend by sending
// requests. On the member, [Serve] answers them. Values from package state
// travel in that package's encoding.
//
// # The protocol
//
// A connection carries one session. The client sends a [Hello], and the member
// responds with a [Welcome]. After that, the client sends [Request] messages,
// and the member sends [Reply] and [Event] messages. As in ZooKeeper, a client
// receives a watch event before any reply that reflects the same change,
// because the member queues them in that order.
//
// # Reconnecting
//
// A [Link] is the client's end of a session, and survives the loss of a
// connection. It attaches the session to another member, sets the watches
// again, and resends the requests that have no reply yet.
//
// A Link connects only to the client's own ensemble, which [Home] records. It
// ends the session if that ensemble has lost changes that the session has
// already seen, for example because it was rolled back to an older copy.
//
// # Testing
//
// With the flag -recipes.clients, the tests of package recipes run on sessions
// of this package too.
package remote
