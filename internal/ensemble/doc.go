// SPDX-License-Identifier: Apache-2.0

// Package ensemble is how members agree: who bootstraps an ensemble or joins
// it, who leads, and how a write gets into the log and back. What they agree on
// is package state. The state's lock and its watchers belong to a [Machine].
//
// [Ensemble] only builds the parts, starts them, and routes raft's events and
// the calls of other members to them. Each part owns its fields and its lock,
// and holds just the parts that it needs. config.go, info.go and stats.go
// have what the parts share, and compat.go what serves earlier releases. A file on
// one subject, such as goodbyes, may have methods of several parts. Its name begins
// with the main one:
//
//	lifecycle     goroutines, and why the member stops
//	node          raft, the store, the configuration and the markers
//	transport     what raft sends, before raftnet gets it
//	peers         who the others are, who is a stranger, and calls to them
//	role          the member's role and its leader
//	leadership    one term as the leader
//	clock         the leader's timestamps
//	writer        writes, up to the leader; with package proposer
//	applier       committed entries, down to the Machine
//	readindex     linearizable reads, and bounded staleness
//	leases        heartbeats, expiry, reaping and restores; with package lease
//	snapshot      compaction
//	space         the size limit
//	health        health polls, and one record of how each member is doing
//	handover      probes, and when a degraded leader has to go; with package rank
//	transfer      transfers of leadership
//	membership    requests for changes, and the leader's changes of the configuration
//	pilot         votes, formats, clocks, other histories, and who is slow; with package autopilot
//	recovery      a new quorum from the survivors
//	failover      quick elections
//	bootstrapper  bootstrapping and joining; with package bootstrap
//	discovery     the same with Discover
//
// An epoch is the first entry of a leadership. A storage id identifies a data
// directory, and an incarnation is one start of a member on it. A generation lasts
// from one recovery of the quorum to the next.
//
// A member calls [New], opens its store, and calls Start. From then on the
// exported methods are safe for concurrent use. Not every error is a
// [zkerr.Error]: use [state.CodeOf] to get its code. [Replay] reads a store
// without an Ensemble.
package ensemble
