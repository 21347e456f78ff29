// SPDX-License-Identifier: Apache-2.0

// Package raftstore stores a member's raft log, votes, snapshots and identity.
// It guarantees that raft either reads back exactly what it has written, or the
// member stops. A bad disk therefore neither crashes the host process nor
// corrupts the replicated state.
//
// # The Store
//
// A [Store] sits between raft and any raft.LogStore and raft.StableStore, which
// may be the defaults or the user's own. It adds the following to them:
//
//   - It puts a checksum on everything that it writes, and verifies the
//     checksum on every read.
//   - It writes a vote as a single record, so that a crash cannot leave half of
//     one.
//   - It detects calls that hang.
//   - It fails permanently at the first error, and writes nothing after that.
//   - It records which member the data belongs to (see [Identity]).
//   - It wraps the snapshot store too, so that raft never restores an older
//     snapshot if there is a gap between that snapshot and the log.
//   - It lets a leader write entries while it replicates them. [Store.Stored]
//     keeps raft from committing entries before a quorum has them on disk.
//   - It briefly holds back a leader's new entries, so that the writes of
//     several busy members share one flush (see [Rounds]).
//
// # The default storage
//
// The package also provides the storage that a Store wraps by default.
// [LockDir] locks the member's directory, [Segments] keeps the log in
// preallocated files, and [Files] keeps the snapshots. [OpenBolt] opens the
// votes file, a raft-boltdb file with the term, the vote and the identity,
// after [CheckBolt] has validated the file without relying on bbolt.
//
// # Failures
//
// Raft panics if its store returns an error on raft's main goroutine. A Store
// therefore does not return such an error. Instead it calls Config.Fail and
// ends the calling goroutine with runtime.Goexit. Raft's deferred functions
// then run, its pending futures are answered, and its Shutdown method returns.
//
// Because a Store may end the goroutine that calls it, code that runs raft on
// top of a Store must follow two rules:
//
//   - Raft's transport must not use pipelining. A pipelining replication
//     goroutine has a second goroutine beside it. If the Store ends the first,
//     the second is left behind, and raft's Shutdown waits for it forever.
//   - raft.NewRaft and raft.BootstrapCluster must run inside [Store.Guard].
//     They call the Store on their caller's goroutine, so a failure would
//     otherwise end that goroutine.
package raftstore
