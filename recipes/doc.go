// SPDX-License-Identifier: Apache-2.0

// Package recipes has distributed locks, leader election, cron jobs, job
// queues, shards, configuration and more, for goroutines of one process or of
// all processes of an ensemble.
//
// Put [Again] around work that should resume after a network partition, and ask
// [Ended] before you log an error. The guides in docs have a few lines of code
// for each problem. In the code below, m is a *zk.Member.
//
// # Locks
//
// Begin with [Lock], for work that only one caller may do at a time.
//
//	lock := recipes.NewLock(m, "/jobs/report")
//	err := lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
//		return report(ctx) // ctx is canceled when the lock is lost
//	})
//
// [RWLock] admits many readers, and [Semaphore] at most N holders. [LockAll] takes
// several locks at once. [KeyedLock] locks and unlocks by name, and [TimedLease]
// lasts for a fixed time.
//
// # Leader election
//
// [Election] chooses one leader, and tells the others who it is.
//
//	election := recipes.NewElection(m, "/scheduler")
//	err := election.Run(ctx, []byte(addr), func(ctx context.Context, l *recipes.Leadership) error {
//		return schedule(ctx) // ctx is canceled when the leadership ends
//	})
//
// # Job queues
//
// Begin with [Queue.Enqueue] and [Queue.Work]. They have delays, retries, order
// by key and a dead-letter queue. Package recipes/jobs adds kinds of job.
//
//	mail := recipes.NewQueue[string](m, "/mail")
//	_, err := mail.Enqueue(ctx, "ada@example.com", recipes.EnqueueOptions{})
//	err = mail.Work(ctx, 8, recipes.Retry[string]{}, send) // 8 jobs at a time
//
// Use [Queue.EnqueueOps] to add jobs in a transaction, and [Queue.Cancel] to end one
// by its id. A new program needs none of the queue's methods that begin with Put.
//
// # Cron
//
// [Cron] runs a scheduled job once for each tick, across all instances.
//
//	job := recipes.NewCron(m, "/report", recipes.Daily(2, 30))
//	err := job.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
//		return report(ctx, tick.Time)
//	})
//
// # Shards
//
// [Partitioner] gives each shard to one instance, and routes requests to it.
//
//	p := recipes.NewPartitioner(m, "/shards", m.ID(), []string{"a", "b", "c"})
//	err := p.Run(ctx, func(ctx context.Context, shard string, h *recipes.Held) error {
//		return serve(ctx, shard) // ctx is canceled when the shard moves
//	})
//
// # Configuration and shared data
//
// Begin with [Value.Live], which keeps a value up to date in memory.
//
//	live, err := recipes.NewValue[Config](m, "/config").Live(ctx)
//	...
//	config := live.Get() // takes no I/O
//
// [Cache] copies a whole subtree, and [Follow] delivers every change. [Counter]
// counts. [Rate] admits N events a second, and after a quiet time a burst of N more.
// [Atomically] runs a transaction that reads before it writes. [Tree] confines
// recipes to a subtree.
//
// # Services and membership
//
// Begin with [Registry.Offer] in a server, and [Provider.Do] in its clients.
//
//	services := recipes.NewRegistry[struct{}](m, "/services")
//	here, err := services.Offer(ctx, "search", "10.0.0.7:9000", struct{}{})
//	search := services.Provider("search", nil) // round robin
//
// [Group] lists the processes that have joined it. [Presence] and [TTLPresence]
// keep one znode alive.
//
// # Barriers
//
// [Barrier] holds others back while something is under way.
//
//	gate := recipes.NewBarrier(m, "/maintenance")
//	err := gate.Do(ctx, maintain) // in one process
//	err = gate.Wait(ctx)          // in the others
//
// [DoubleBarrier] lets a group begin and end together, and [Latch] opens after a
// count.
//
// # Rarely needed
//
// [Migrate] applies each of a list of changes to the tree once. [Schema] and
// [Model] describe the shape of the tree. [TwoPhase] lets several participants
// commit together.
//
// # Creating a recipe
//
// A recipe is a struct with exported fields for its options, and a constructor
// that takes what is required. Set options before the first call, and do not
// change them afterwards. Give it the *zk.Member: each call then uses the
// member's live session, and the recipe continues after an expiry. A recipe
// made with a *zk.Session ends with that session.
//
// Path is the znode of the recipe, which the descriptions of layouts call PATH.
// Znodes below it, and its siblings with a suffix, belong to the recipe.
//
// All methods are safe for concurrent use. What they return by value, such as a
// [Contender] or a [Leader], is a copy. A recipe keeps a goroutine only where its
// comment says so; in the background it removes znodes whose owner is done with
// them.
//
// # Costs
//
// Each recipe states its cost on a member, where a read or a watch is local and
// sends no message. On a client, such as a *zk.Remote, each of them is a round
// trip to a member. So keep hot data in a [Cache] or a [Live] there.
//
// # Errors of every read
//
//   - [zk.ErrBadArguments]: the context or the session is nil, or the path or an
//     option is invalid. A constructor checks nothing.
//   - The context's error, or its cause.
//   - [zk.ErrSessionExpired], [zk.ErrSessionMoved] or [zk.ErrClosed]: the session
//     or the member has ended.
//   - [zk.ErrNoAuth]: an ACL forbids the call.
//
// # Errors of every write
//
// A write has the errors of every read, and those that package zk lists for every
// write. The usual ones are:
//
//   - [zk.ErrUnavailable], which wraps the context's error.
//   - [zk.ErrQuotaExceeded] or [zk.ErrNoSpace]: a quota, the tree or a disk is full.
//   - [zk.ErrTooLarge] or [zk.ErrThrottled]: the write exceeds a limit.
//
// A call that failed has done nothing, unless [zk.MaybeApplied] says that the
// outcome is unknown.
//
// # Limits do not end a loop
//
// A call that runs until its context ends does not return the refusal of a full tree,
// a quota or a session's limit. It logs a warning once a minute, and tries again
// within 5 s. That holds for [Queue.Work], each Run, [Value.Live], and the iterators
// that follow changes, such as Watch and [Queue.Messages]. It also holds for a [Cache],
// a [Presence] and a [Registration] once they have started. The last two warn only at
// the first refusal.
//
// All other calls return the refusal, and so does [Again]. So do [Election.Run] and
// [Partitioner.Run] if it is the error of your own function.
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
// nothing behind. The exception is [Rate.Wait]: if it is canceled, its events stay
// reserved, and delay later callers.
//
// # Exceptions to the common rules
//
// All recipes follow the [common rules], except in these cases:
//
//   - If somebody breaks a lock, its function is canceled just afterwards. If
//     somebody lifts a barrier, its function goes on.
//   - A wait that times out matches zk.ErrUnavailable if its context ends in
//     the first few round trips, or if the outcome of a write is unknown.
//   - Between two waits you have no place in a queue or at a barrier, and
//     [Rate.Wait] reserves nothing beyond its deadline.
//   - Locks and elections ignore another recipe's Layout, and a sequential
//     [Presence] ignores Replace. A set, a delete and most checks ignore
//     zk.Op.WithTTL and zk.Op.WithACL.
//   - [Queue.Peek] takes nothing, and shows what its member knows.
//   - Instances that disagree on a limit or a count each check the shared count
//     against their own number. A [TimedLease] of one slot shares none with a
//     lease of several. A [Rate] waits out what a lower one has reserved.
//     [DoubleBarrier], [TwoPhase], [Cron] and [Partitioner] say whose setting
//     counts.
//
// # Sharing paths with Curator and kazoo
//
// Names and layouts are those of Apache Curator and kazoo, so that programs in
// other languages can take part. Only for that do you need to set a [Layout] or an
// [Encoding], or to use [Queue.PutID], [Queue.PutPriority], [Queue.Remove] or
// [ShardedQueue].
//
// The guarantees of each recipe are in the [specification].
//
// [common rules]: https://github.com/zk/zk/blob/main/docs/recipes.md
// [specification]: https://github.com/zk/zk/blob/main/docs/internals/spec/recipes.md
package recipes
