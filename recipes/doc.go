// SPDX-License-Identifier: Apache-2.0

// Package recipes has distributed locks, leader election, cron jobs, job
// queues, shards, configuration and more, for goroutines of one process or of
// all processes of an ensemble.
//
//	lock := recipes.NewLock(m, "/jobs/report")
//	err := lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
//		return report(ctx) // ctx is canceled when the lock is lost
//	})
//
// Begin with [Lock] or [Election] for work that one instance does, with [Cron]
// for scheduled jobs, with [Queue.Work] for a job queue, with [Value.Live] for
// configuration, and with [Registry.Offer] and [Provider.Do] for services. Put
// [Again] around work that should resume after a network partition, and ask
// [Ended] before you log an error. These are all recipes:
//
//   - Only one at a time, or at most N: [Lock], [RWLock], [LockAll],
//     [Semaphore]; released by name: [KeyedLock]; for a fixed time:
//     [TimedLease].
//   - One leader, and who it is: [Election].
//   - A scheduled job, once for each tick across all instances: [Cron].
//   - Waiting for each other: [Barrier], [DoubleBarrier], [Latch].
//   - Shared data: [Counter], [Value], [Cache], [Tree]; transactions that read
//     before they write: [Atomically]; at most N times a second: [Rate]; every
//     change, resumable: [Follow].
//   - Membership: [Presence], [TTLPresence], [Group]; service discovery:
//     [Registry], [Provider].
//   - Job queues: [Queue], [ShardedQueue]; shards, and routing requests to
//     their owners: [Partitioner].
//   - All or nothing, by several participants: [TwoPhase].
//   - The shape of the tree: [Schema], [Model], [Migrate].
//
// docs/recipes.md has a few lines of code for each problem.
//
// # Creating a recipe
//
// A recipe is a struct with exported fields for its options, and a constructor
// that takes what is required. Set options before the first call, and do not
// change them afterwards. Give it the *zk.Member: each call then uses the
// member's live session, and the recipe continues after an expiry. A recipe
// made with a *zk.Session ends with that session. Path is the znode of the
// recipe. Znodes below it, and its siblings with a suffix, belong to the
// recipe. All methods are safe for concurrent use. What they return by value,
// such as a [Contender] or a [Leader], is a copy. A recipe keeps a goroutine
// only where its comment says so; in the background it removes znodes whose
// owner is done with them.
//
// # Costs
//
// Each recipe states its cost on a member, where a read or a watch is local and
// sends no message. On a client, such as a *zk.Remote, each of them is a round
// trip to a member. So keep hot data in a [Cache] or a [Live] there.
//
// # Errors
//
// Every call fails with zk.ErrBadArguments, and changes nothing, for a nil
// context, no session, a path that no znode can have, or invalid options; a
// constructor checks nothing. A read may also return the context's error or its
// cause; zk.ErrSessionExpired, zk.ErrSessionMoved and zk.ErrClosed if the
// session or the member has ended; and zk.ErrNoAuth. A write may also return
// zk.ErrUnavailable, which wraps the context's error, zk.ErrQuotaExceeded,
// zk.ErrTooLarge and zk.ErrThrottled. A call that failed has done nothing,
// unless [zk.MaybeApplied] says that the outcome is unknown.
//
// # Holding and losing
//
// A lock, an election or a semaphore returns a [Held], which ends with its
// session. The invariant of this package is that the holder learns of the loss
// before another can acquire: [Held.Lost] is closed, and [Held.Err] says why.
// It stays lost, even if the session recovers. A paused holder learns of it
// late, so fence its writes with [Held.Fenced] and [Held.Token].
//
// A context bounds the call that it is given to, never the Held that the call
// returns: for that see [Held.Context]. A call whose context is canceled leaves
// nothing behind.
//
// # Sharing paths with Curator and kazoo
//
// Names and layouts are those of Apache Curator and kazoo, so that programs in
// other languages can take part. The guarantees of each recipe are in
// docs/spec/recipes.md.
package recipes
