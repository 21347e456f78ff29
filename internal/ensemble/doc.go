// SPDX-License-Identifier: Apache-2.0

// Package ensemble is how members agree: who bootstraps an ensemble or joins
// it, who leads, and how a write gets into the log and back. What they agree on
// is package state. The state's lock and its watchers belong to a [Machine].
//
// [Ensemble] only builds the parts, starts them, and routes events to them.
// Each part owns its fields and its lock, and holds just the parts that it
// needs:
//
//	Lifecycle     goroutines, and why the member stops        lifecycle.go
//	node          raft, the store and the configuration       node.go
//	peers         who the others are, and calls to them       peers.go, admit.go, call.go, offer.go
//	RoleTracker   the role and the leader, for observers      role.go
//	leadership    one term as the leader                      leadership.go
//	clock         the leader's timestamps                     clock.go, timeline.go
//	Writer        writes, up to the leader                    writer.go, proposer/
//	applier       committed entries, down to the Machine      applier.go
//	ReadIndex     linearizable reads, and bounded staleness   readindex.go, freshness.go
//	Leases        heartbeats and expiry of sessions           leases.go, restore.go, lease/
//	Snapshotter   compaction                                  snapshotter.go, heldsnapshots.go
//	DiskSpace     the size limit                              space.go, admission.go
//	health        health polls                                health.go
//	transferer    transfers of leadership                     transfer.go
//	Membership    changes of the configuration                membership.go, change.go
//	pilot         the leader's loop for votes and formats     pilot.go, autopilot/
//	failover      quick elections                             failover.go
//	bootstrapper  the first start                             bootstrapper.go, bootstrap/
//
// A member calls [New], opens its store, and calls Start. All exported methods
// are safe for concurrent use, and return errors of type [zkerr.Error].
package ensemble
