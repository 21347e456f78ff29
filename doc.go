// SPDX-License-Identifier: Apache-2.0

// Package zk embeds a ZooKeeper in your own process.
//
// Every instance of a service opens a [Member], and together the members keep
// one tree of znodes, replicated by Raft:
//
//	m, err := zk.Open(ctx, zk.Config{Dir: "data"}) // one instance; for several see Config.Discover
//	s, err := m.Session(ctx)
//	z, err := s.Create(ctx, "/greeting", []byte("hello"), zk.Persistent)
//
// Most programs need [Open], [Member.Session], [Member.Shutdown] and package
// recipes, which has distributed locks, leader election, cron jobs, job queues,
// shards and configuration. The methods of [Session] read, write and watch
// znodes directly.
//
// # Znodes
//
// A znode has a path, data of at most 1 MiB, a [Stat], an access control list
// and children. It is [Persistent], or [Ephemeral] (it goes with its session),
// or a [Container] (it goes with its last child), or it has a time to live
// ([Op.WithTTL]). [Sequential] adds a number to its name, and [Parents] creates
// what is missing above it.
//
// # Sessions
//
// A [Session] says that its owner is alive. While the leader confirms that, the
// session is [StateActive], and keeps what it owns. It becomes [StateSuspended]
// before another session may take over, and ends as [StateExpired] or
// [StateClosed].
//
// # Guarantees
//
// A write is on the disks of a majority before it is acknowledged, and it is
// applied exactly once, whatever happens to leaders and connections. Writes of
// one session take effect in order. Reads are local. They always show the
// session's own writes and everything that its events reported, but may be a
// moment behind other members. If that matters, ask for [Linearizable], or call
// [Session.Sync] first. A watch misses no change, and reports it before any
// read on that member can show it. The numbered rules are in docs/spec.
//
// # Caveats
//
// A paused process can outlive its lock: fence its writes with a [Token].
//
// If a call's context is canceled when its write is already on the way, the
// [Error] has MaybeApplied set, and the member still completes the write.
//
// # For operators and listeners
//
// [Member.Stats], [Member.Health], [Member.Members], [Member.Backup] and their
// neighbours are for operators; package admin shows them over HTTP. [Listener],
// [Member.Attach], [SessionConfig.External] and [Call] are for servers that
// give others access to the tree, as package wire does.
package zk
