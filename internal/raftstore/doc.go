// SPDX-License-Identifier: Apache-2.0

// Package raftstore keeps a member's log, votes, snapshots and identity. Its
// invariant is that raft reads what it has written, or the member stops: a bad
// disk neither crashes the host process nor corrupts the replicated state.
//
// A Store stands between raft and any raft.LogStore and raft.StableStore. It
// puts a checksum on everything and checks it on every read; it writes a vote
// as one record; it notices calls that do not return. After the first error it
// writes nothing again. It has an Identity, and stands between raft and a store
// of snapshots as well, so that an older snapshot is never restored if the log
// has a gap after it. A leader writes its entries while it replicates them, and
// Stored keeps raft from committing them before a quorum has them on disk. Its
// Rounds gather the entries of busy members first.
//
// The package also has the storage under a Store: the directory lock, the log
// in segments, snapshots in files, and votes in a raft-boltdb file, with a
// check of that file that does not rely on bbolt.
//
// raft panics when its store reports an error on its main goroutine. So a Store
// does not report one: it tells Config.Fail and ends the calling goroutine with
// runtime.Goexit. Raft's deferred steps run, its pending futures are answered,
// and Shutdown returns. Two things follow for the user of a raft on top of a
// Store:
//
//   - The transport must not pipeline. A replication goroutine that ends while
//     it pipelines leaves another behind, for which Shutdown waits for ever.
//   - raft.NewRaft and raft.BootstrapCluster run in Store.Guard, because they
//     call the store on their caller's goroutine.
package raftstore
