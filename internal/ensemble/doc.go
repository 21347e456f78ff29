// SPDX-License-Identifier: Apache-2.0

// Package ensemble is how members agree: who bootstraps an ensemble or joins
// it, who leads, and how a write gets into the log and back. What they agree on
// is package state. The state's lock and its watchers belong to a [Machine].
//
// [Ensemble] only builds the parts, starts them, and routes events to them:
// raft's in follow.go, and the calls of other members in handle.go. Each part
// owns its fields and its lock, and holds just the parts that it needs:
//
//	Lifecycle     goroutines, and why the member stops       lifecycle.go
//	node          raft, the store and the configuration      node.go, notes.go, transport.go, sendsnapshot.go
//	peers         who the others are, and calls to them      peers.go, admit.go, call.go, offer.go, logsummary.go
//	RoleTracker   the member's role and its leader           role.go, elections.go
//	leadership    one term as the leader                     leadership.go
//	clock         the leader's timestamps                    clock.go, timeline.go
//	Writer        writes, up to the leader                   writer.go, proposer/
//	applier       committed entries, down to the Machine     applier.go
//	ReadIndex     linearizable reads, and bounded staleness  readindex.go, freshness.go
//	Leases        heartbeats, expiry, reaping and restores   leases.go, restore.go, lease/
//	Snapshotter   compaction                                 snapshotter.go, heldsnapshots.go
//	DiskSpace     the size limit                             space*.go, admission.go
//	health        health polls                               health.go, clockpoll.go, latency.go
//	transferer    transfers of leadership                    transfer.go
//	Membership    requests for changes, on any member        membership.go, joinqueue.go
//	changer       changes of the configuration, as leader    change.go, remove.go
//	pilot         votes, formats, clocks and split brains    pilot.go, peerlist.go, splitbrain.go, rivals.go,
//	                                                         autopilot/
//	Recoverer     a new quorum from the survivors            recoverer.go, recoveryplan.go, survey.go, generation.go,
//	                                                         unfinished.go, superseded.go
//	failover      quick elections                            failover.go, silence.go
//	bootstrapper  bootstrapping and joining                  bootstrapper.go, join.go, bootstrap/
//	discovery     the same with Discover                     discovery.go, probe.go
//
// A member calls [New], opens its store, and calls Start. From then on the
// exported methods are safe for concurrent use. Not every error is a
// [zkerr.Error]: use [state.CodeOf] to get its code. [Replay] reads a store
// without an Ensemble.
package ensemble
