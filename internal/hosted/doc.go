// SPDX-License-Identifier: Apache-2.0

// Package hosted has the sessions that live on a member, and the member's copy
// of the state, which they read.
//
//	Replica      the state, its lock, and the live sessions   replica.go, checkpoints.go
//	Manager      opens, attaches and ends sessions            manager.go, local.go, auth.go
//	heartbeater  renews their leases                          heartbeat.go
//	Session      the session.Backend of one of them           session.go, read.go, write.go, ...
//	View         a pinned state                               view.go
//
// Only the state machine in package zk changes the state, through
// [Replica.Update]. Errors are of type zkerr.Error.
//
// The tests of the queues in package recipes cover turns.go.
package hosted
