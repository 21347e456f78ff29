// SPDX-License-Identifier: Apache-2.0

// Package raftnet implements the communication between the members of an
// ensemble. Each member has one [Net], which runs on top of a [Transport]. Raft
// uses the Net through [RaftTransport], and the rest of the member uses
// [Net.Call] and [Config].Handle.
//
// All communication consists of calls. A call sends a request on a connection,
// and receives the response on the same connection. Raft's five RPCs are calls,
// and so are all other requests between members.
//
// Invariant: raft receives only requests that have been fully validated,
// receives them one at a time, and sees as their sender the member that
// identified itself in the connection's handshake.
//
// # Connections
//
// A connection begins with a handshake, in which both ends identify themselves,
// check each other, and may refuse the connection. After that, only the member
// that dialed the connection starts calls on it, one call at a time. The frames
// have this format:
//
//	request   [length uint32] [kind byte]   [length bytes]
//	response  [length uint32] [status byte] [length bytes]
//
// The Net keeps two pools of connections for each peer: one for raft, and one
// for all other calls. A caller takes an idle connection, or the pool dials a
// new one, so calls do not queue up on a connection. For example, a heartbeat
// never waits behind a large AppendEntries, and neither waits behind a
// snapshot, which gets a dedicated connection. An error closes only the
// connection on which it happened.
//
// An instance that is not a member yet is called by its address instead of its
// ID. [Net.Poll] reuses a connection for repeated calls of this kind.
//
// A member that cannot be dialed can instead offer connections to a peer. The
// member dials these connections, and the peer uses them as if it had dialed
// them itself. See [Net.Offer].
//
// # Identity
//
// Raft never sees network addresses. For each dial, the Net looks up the
// member's addresses by its ID, and also tries the IP address of the last
// handshake with that member. A raft.ServerAddress holds the member's storage
// ID, which identifies its data directory, or the member's ID if the storage ID
// is unknown.
//
// Requests do not contain the sender's ID. The receiver takes the leader or
// candidate to be the member at the other end of the connection, so one member
// cannot send requests in the name of another. With TLS, the peer's certificate
// must contain the ID that the peer announces. Without TLS, the announced ID is
// not authenticated.
//
// # What reaches raft
//
// Raft panics on some unexpected input, so the Net fully validates each request
// before passing it to raft. In addition, both the sender and the receiver of
// an AppendEntries cap its commit index at the request's last entry. Otherwise
// a follower could commit entries of its own log that have not been checked
// against the leader's log.
//
// While raft is busy with a request from its leader, the Net answers that
// leader's heartbeats on raft's behalf.
//
// The Net also supervises the installation of snapshots. It keeps raft from
// installing a snapshot whose state raft already has. After an installation, it
// corrects raft's record of where the log ends. For that to work, the log store
// must know where the log ends after a snapshot too, as the store of package
// raftstore does.
package raftnet
