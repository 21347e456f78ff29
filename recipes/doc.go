// SPDX-License-Identifier: Apache-2.0

// Package recipes provides distributed locks, barriers, job queues, leader
// election, cron jobs, sharding, shared configuration and more, built on zk's
// replicated tree. Each of these building blocks is called a recipe. A recipe
// coordinates everyone who uses the same path in the tree, whether they are
// goroutines in one process or instances on different machines.
//
// The sections below introduce the recipes, followed by the rules and errors
// that they have in common. In the examples, m is a *zk.Member, which zk.Open
// returns. The guides in the docs directory have a few lines of code for each
// common task.
//
// Two helpers are useful with most recipes. Wrap work in [Again] if it should
// resume after a network partition, and call [Ended] before you log an error,
// to skip errors that only say that your context is done.
//
// # Locks
//
// Use [Lock] for work that only one caller may do at a time.
//
//	lock := recipes.NewLock(m, "/jobs/report")
//	err := lock.Do(ctx, func(ctx context.Context, h *recipes.Held) error {
//		return report(ctx) // ctx is canceled when the lock is lost
//	})
//
// [RWLock] allows many readers or one writer, and [Semaphore] allows at most N
// holders. [LockAll] acquires several locks together. [KeyedLock] locks and
// unlocks by name, and [TimedLease] is held for a fixed time.
//
// # Barriers
//
// [Barrier] makes other processes wait while some work, such as maintenance, is
// in progress.
//
//	gate := recipes.NewBarrier(m, "/maintenance")
//	err := gate.Do(ctx, maintain) // in one process
//	err = gate.Wait(ctx)          // in the others
//
// [DoubleBarrier] lets a group of processes start and finish together. [Latch]
// makes callers wait until it has been counted down a given number of times.
//
// # Job queues
//
// Add jobs to a queue with [Queue.Enqueue], and process them with [Queue.Work].
// Queues support delays, retries, ordering by key and a dead-letter queue.
// Package recipes/jobs adds support for several kinds of job.
//
//	mail := recipes.NewQueue[string](m, "/mail")
//	_, err := mail.Enqueue(ctx, "ada@example.com", recipes.EnqueueOptions{})
//	err = mail.Work(ctx, 8, recipes.Retry[string]{}, send) // 8 jobs at a time
//
// Use [Queue.EnqueueOps] to add jobs as part of a transaction, and
// [Queue.Cancel] to cancel a job by its ID. A new program does not need any of
// the Queue methods whose names begin with Put.
//
// # Leader election
//
// [Election] chooses one leader among your instances, and lets the others find
// out who it is.
//
//	election := recipes.NewElection(m, "/scheduler")
//	err := election.Run(ctx, []byte(addr), func(ctx context.Context, l *recipes.Leadership) error {
//		return schedule(ctx) // ctx is canceled when the leadership ends
//	})
//
// # Cron
//
// [Cron] runs a job on a schedule. Each scheduled time, called a tick, is run
// once across all instances.
//
//	job := recipes.NewCron(m, "/report", recipes.Daily(2, 30))
//	err := job.Run(ctx, func(ctx context.Context, tick *recipes.Tick) error {
//		return report(ctx, tick.Time)
//	})
//
// # Shards
//
// [Partitioner] assigns each shard to one instance, and routes requests to the
// instance that has the shard.
//
//	p := recipes.NewPartitioner(m, "/shards", m.ID(), []string{"a", "b", "c"})
//	err := p.Run(ctx, func(ctx context.Context, shard string, h *recipes.Held) error {
//		return serve(ctx, shard) // ctx is canceled when the shard moves
//	})
//
// # Configuration and shared data
//
// Use [Value.Live] to keep an up-to-date copy of a shared value in memory.
//
//	live, err := recipes.NewValue[Config](m, "/config").Live(ctx)
//	...
//	config := live.Get() // does no I/O
//
// Other recipes for shared data are:
//
//   - [Cache] keeps a copy of a whole subtree, and [Follow] delivers every
//     change.
//   - [Counter] is a shared counter.
//   - [Rate] is a rate limiter. It allows N events a second, plus a burst of N
//     more after an idle period.
//   - [Atomically] runs a read-modify-write transaction.
//   - [Tree] confines other recipes to a subtree.
//
// # Services and membership
//
// For service discovery, a server announces itself with [Registry.Offer], and
// its callers pick a server with [Provider.Do].
//
//	services := recipes.NewRegistry[struct{}](m, "/services")
//	here, err := services.Offer(ctx, "search", "10.0.0.7:9000", struct{}{})
//	search := services.Provider("search", nil) // round robin
//
// [Group] lists the processes that have joined it. [Presence] and [TTLPresence]
// each keep one znode alive.
//
// # Rarely needed
//
// [Migrate] applies a list of migrations to the tree, each of them once.
// [Schema] and [Model] describe the structure of the tree. [TwoPhase] runs a
// two-phase commit among several participants.
//
// # Creating a recipe
//
// A recipe is a struct whose exported fields are its options, with a
// constructor that takes the required ones. Set any other options before the
// first call, and do not change them afterwards.
//
// Create recipes with a *zk.Member. Each call then uses the member's current
// session, so the recipe keeps working after a session expires. A recipe that
// is created with a *zk.Session stops working when that session ends.
//
// A recipe's Path field names its znode, which the documentation of each recipe
// writes as PATH. The recipe also owns the znodes below PATH, and the siblings
// whose names are PATH plus a suffix, such as PATH-grace.
//
// All methods are safe for concurrent use. Structs that they return by value,
// such as a [Contender] or a [Leader], are copies. A recipe keeps a goroutine
// running only if its documentation says so, apart from the background work of
// deleting znodes that their owner no longer needs.
//
// # Costs
//
// The documentation of each recipe states its cost on a member, where reads and
// watches are local and send no messages. On a client, such as a *zk.Remote,
// every read and every watch is a request to a member, so a client should
// keep frequently read data in a [Cache] or a [Live].
//
// # Read errors
//
// Any call that reads the tree can return these errors, which the documentation
// calls "the usual read errors":
//
//   - A call returns [zk.ErrBadArguments] if the context or the session is nil,
//     or if the path or an option is invalid. Constructors do not validate
//     their arguments, so this error comes from the calls that follow.
//   - It returns the context's error, or its cause, if the context is done.
//   - It returns [zk.ErrSessionExpired], [zk.ErrSessionMoved] or [zk.ErrClosed]
//     if the session has ended or the member is closed.
//   - It returns [zk.ErrNoAuth] if an ACL forbids the call.
//
// # Write errors
//
// Any call that writes to the tree can return "the usual write errors". These
// are the usual read errors, plus the errors that package zk lists under "Write
// errors". The most common ones are:
//
//   - A write can fail with [zk.ErrUnavailable], which wraps the context's
//     error.
//   - It fails with [zk.ErrQuotaExceeded] or [zk.ErrNoSpace] if a quota is used
//     up, or the tree or a disk is full.
//   - It fails with [zk.ErrTooLarge] or [zk.ErrThrottled] if it exceeds a
//     limit.
//
// A call that returns an error has had no effect, unless [zk.MaybeApplied]
// reports that its outcome is unknown.
//
// # Limits do not end a loop
//
// Long-running calls such as [Queue.Work] run until their context is done, and
// reaching a limit does not end them. The limit can be a full tree, a quota, or
// one of a session's limits. If a limit rejects one of the call's operations,
// the call tries again within 5 s, and logs a warning once a minute. The
// following behave this way:
//
//   - [Queue.Work], every Run method, and [Value.Live] retry an operation that
//     a limit has rejected.
//   - The iterators that follow changes, such as the Watch methods and
//     [Queue.Messages], retry too.
//   - A [Cache], a [Presence] and a [Registration] retry if they reach a limit
//     after they have started. A Presence and a Registration log a warning only
//     about the first rejection.
//
// A call that is not long-running does not retry if a full tree, a quota or a
// session's limit rejects one of its operations. It returns the error, and so
// does [Again]. If the function that you passed to [Election.Run] or
// [Partitioner.Run] returns an error about one of these limits, Run returns
// that error too, unless [Partitioner.Retry] is set.
//
// # Holding and losing
//
// Acquiring a lock, a leadership or a unit of a semaphore returns a [Held],
// which you can lose, because it ends with its session. This package guarantees
// that the holder is notified of the loss before anyone else can acquire the
// same thing: [Held.Lost] is closed, and [Held.Err] gives the reason. A lost
// Held stays lost, even if the session recovers.
//
// A holder that is cut off from the ensemble loses its Held when the lease of
// its session runs out. That lease is the period during which the ensemble
// cannot expire the session, and each acknowledged heartbeat extends it (see
// [zk.StateActive]).
//
// A holder whose process is paused notices the loss of its Held late, and may
// keep working in the meantime. Protect against such a holder by fencing its
// writes with [Held.Fenced] and [Held.Token].
//
// The context that you pass to a call such as Acquire bounds only that call.
// Canceling the context later does not release the Held that the call returned.
// For a context that is tied to the Held, see [Held.Context].
//
// A call that waits for something leaves nothing behind in the tree if its
// context is canceled. The exception is [Rate.Wait]: if it is canceled, the
// events that it has reserved stay reserved, and delay later callers. A
// canceled write, such as [Barrier.Set], may still take effect, which
// [zk.MaybeApplied] reports.
//
// # Exceptions to the common rules
//
// All recipes follow the [common rules], with these exceptions:
//
//   - A function that runs under a lock is normally canceled before anyone else
//     can get the lock. If someone breaks the lock, however, the function is
//     canceled just afterwards. If someone lifts a barrier, the function that
//     runs under the barrier is not canceled.
//   - If a wait times out on a healthy ensemble, its error normally does not
//     match zk.ErrUnavailable. The error does match if the context is done
//     within the first few round trips, or if the outcome of a write is
//     unknown.
//   - [Queue.Take] and [Queue.TryTake] may return up to a second after their
//     context is done, so that they do not lose the job that they are removing.
//   - You can repeat a wait that has timed out, but you do not keep your place
//     in a queue or at a barrier between the two calls. [Rate.Wait] reserves
//     nothing beyond its deadline.
//   - An option that does not apply is normally rejected, but a few are
//     ignored. Locks and elections ignore a Layout that is meant for another
//     recipe, and a sequential [Presence] ignores Replace. Set and delete
//     operations and most checks ignore zk.Op.WithTTL and zk.Op.WithACL.
//   - [Queue.Peek] takes nothing from the queue, and shows only what its own
//     member knows, which may lag behind.
//   - In Curator's layouts, competing consumers can take a later job before an
//     earlier one (see "Order" at [Queue]).
//   - If instances are configured with different limits or counts, each
//     compares the shared count with its own setting. A [TimedLease] with one
//     slot shares no slot with a TimedLease that has several. A [Rate] first
//     waits out the time that a Rate with a lower limit has reserved on the
//     same path. The documentation of [DoubleBarrier], [TwoPhase], [Cron] and
//     [Partitioner] says whose setting applies.
//
// # Sharing paths with Curator and kazoo
//
// The recipes name and arrange their znodes as the ZooKeeper libraries Apache
// Curator (Java) and kazoo (Python) do, so that programs in other languages can
// take part. You need the following only if you share paths with such programs:
// the [Layout] and [Encoding] options, [Queue.PutID], [Queue.PutPriority],
// [Queue.Remove] and [ShardedQueue].
//
// The [specification] lists the guarantees of each recipe.
//
// [common rules]: https://github.com/zk/zk/blob/main/docs/recipes.md
// [specification]: https://github.com/zk/zk/blob/main/docs/internals/spec/recipes.md
package recipes
