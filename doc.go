// SPDX-License-Identifier: Apache-2.0

// Package zk embeds a ZooKeeper in your own process.
//
// Every instance of a service opens a [Member], and together the members keep
// one tree of znodes, replicated by Raft:
//
//	m, err := zk.Open(ctx, zk.Config{Dir: "data"})
//	s, err := m.Session(ctx)
//	z, err := s.Create(ctx, "/greeting", []byte("hello"), zk.Persistent)
//
// Most programs need [Open], [Member.Shutdown] and package recipes, which has
// distributed locks, leader election, cron jobs, job queues, shards and
// configuration. The methods of [Session] read, write and watch znodes
// directly.
//
// # Run several instances
//
// Give all instances the same [Config], with Addr, Secret and Discover. They
// find each other and bootstrap an ensemble. [Member.Ready] waits for that.
// Call [Member.Shutdown] when the process stops: it releases the locks and
// hands over leadership. [Member.Close] acts like a crash.
//
// # Connect without being a member
//
// A tool or a worker can be a client. wire.Open returns a [Remote], which gives
// out the same sessions as a Member and works with every recipe. A client holds
// no copy of the tree, so each of its reads is a round trip to a member.
//
// # Read and write znodes
//
// A znode has a path, data of up to 1 MiB by default, a [Stat], an [ACL] and
// children. Use [Session.Create], [Session.Get], [Session.Set],
// [Session.Children] and [Session.Delete]. [Session.Txn] applies several
// operations or none, and [Session.View] reads many znodes as of one zxid.
//
// A znode is [Persistent], or [Ephemeral] (deleted with its session), or a
// [Container] (deleted with its data after its last child), or it has a time to
// live ([Op.WithTTL]). [Sequential] adds a number to its name, and [Parents]
// creates what is missing above it.
//
// # Read the newest data
//
// A member reads from its own memory, and a client from that of the member it
// is connected to. A read shows the session's own writes and everything that
// its events have reported, but may be a moment behind other members. If that
// matters, pass [Linearizable] or [Fresh], or call [Session.Sync] first.
//
// # React to changes
//
// [Session.WatchValue] and [Session.WatchChildren] yield the newest state after
// each change. [Session.Watch] sends events on a channel, before a read can show
// the change. It leaves out an event that has the type and path of the previous
// one, while that is unread. If it must drop others, it sends an [EventOverflow].
// But a member that catches up from a snapshot does not report a znode that came
// and went meanwhile. A [Feed] streams whole transactions with their data, and
// resumes from a cursor.
//
// # Know that a session is alive
//
// A [Session] owns ephemerals and watches, and lives as long as the leader
// hears of it within its timeout. While the leader confirms that, it is
// [StateActive]. It becomes [StateSuspended] before the ensemble can expire it,
// which cancels [Session.Context]. It ends as [StateExpired] or [StateClosed].
//
// A paused process can outlive its lock. Fence its writes with a [Token], or
// with [Session.Guarded].
//
// # Handle errors
//
// A majority of the voters has stored a write before it is acknowledged. It is
// applied exactly once, whatever happens to leaders and connections, so there
// is no "not leader" to retry. Match errors with errors.Is and a [Code], such
// as [ErrNoNode]. If a call's context is canceled while its write is on the
// way, [MaybeApplied] reports that the outcome is unknown.
//
// # Errors of every read
//
//   - [ErrBadArguments]: the context is nil, or the path is invalid.
//   - [ErrUnavailable]: the context is done. It wraps the context's error. A member
//     that has restarted without a quorum returns it too.
//   - [ErrSessionExpired], [ErrSessionMoved] or [ErrClosed]: the session has ended.
//   - [ErrNoAuth]: an ACL forbids the call.
//
// # Errors of every write
//
// A write has the errors of every read, and these:
//
//   - [ErrTooLarge]: a value, an ACL or the transaction exceeds its limit.
//   - [ErrThrottled]: too many writes are waiting, or the session is at a limit.
//   - [ErrQuotaExceeded] or [ErrNoSpace]: a quota, the tree or a disk is full.
//   - [ErrRolledBack]: a check of [Session.Guarded] has failed.
//   - [ErrNotReadOnly]: the session is read-only.
//   - [ErrClusterMismatch]: [Member.RecoverQuorum] has left this member behind.
//
// # Operate an ensemble
//
// [Member.Health], [Member.Stats] and [Member.Members] show how it is doing.
// [Member.AddMember] and [Member.RemoveMember] change it. [Member.Backup],
// [Member.Restore], [Recover] and [Inspect] work with its data. Package admin
// offers most of these over HTTP.
//
// Some calls work only once all members are upgraded to a release that has them.
// [Upgrade] lists those releases.
//
// # Serve another protocol
//
// [Listener], [Member.Attach] and [SessionConfig.External] are for servers that
// give others access to the tree, as package wire does for ZooKeeper's clients.
//
// [Upgrade]: https://github.com/zk/zk/blob/main/docs/upgrade.md
package zk
