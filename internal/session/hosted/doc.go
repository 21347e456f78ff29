// SPDX-License-Identifier: Apache-2.0

// Package hosted implements the sessions that a member hosts, and holds the
// member's copy of the replicated state. A hosted session reads from that local
// copy, and submits its writes to the ensemble.
//
// The main parts are:
//
//   - [Replica] owns the state, the lock that guards it, and the table of live
//     sessions (replica.go, checkpoints.go). It also estimates the ensemble's
//     time (clock.go).
//   - [Manager] opens, attaches and ends sessions (manager.go, local.go,
//     auth.go), and waits until the state is recent enough for a caller
//     (need.go).
//   - heartbeater renews the sessions' leases with the leader (heartbeat.go).
//   - [Session] implements session.Backend for one session (session.go,
//     read.go, write.go and others).
//   - [View] is a consistent snapshot of the state, for reads that take several
//     steps (view.go).
//
// A session belongs either to the host program or to a client that has
// connected through a listener, such as the server in package wire. A client's
// session is called external, after the External field of its configuration.
//
// Only the state machine in package zk changes the state, and it does so
// through [Replica.Update]. Errors are of type zkerr.Error.
//
// The code in turns.go is tested by the queue tests in package recipes.
package hosted
