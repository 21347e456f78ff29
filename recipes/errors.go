// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"

	"github.com/zk/zk/recipes/internal/fault"
)

var (
	// ErrLost means that a Held, such as a lock or a leadership, has ended
	// without its holder releasing it.
	//
	// An error that matches ErrLost also wraps the cause of the loss. If
	// another client has deleted the holder's znode, the cause is zk.ErrNoNode.
	// Otherwise it is zk.ErrSuspended, zk.ErrSessionExpired or zk.ErrClosed.
	//
	// A TimedLease can also be lost with other causes. The cause is
	// context.DeadlineExceeded if the lease's time is up, ErrMismatch if
	// someone has overwritten the lease's data, and zk.ErrNoAuth if an ACL
	// prevents the holder from checking who holds the lease now.
	//
	// Partitioner.Do also returns ErrLost, without a cause, for a request that
	// is still running when its shard is saved.
	ErrLost = fault.ErrLost // "recipes: lock or leadership lost"

	// ErrReleased means that a Held, such as a lock or a leadership, has ended
	// because its holder released it.
	ErrReleased = fault.ErrReleased // "recipes: lock or leadership released"

	// ErrNotAcquired means that a lock or lease was not acquired because
	// another contender holds it or is waiting for it. The failed attempt
	// leaves no znode behind. Queue methods such as Delete also return it if a
	// consumer has claimed the job.
	ErrNotAcquired = fault.ErrNotAcquired // "recipes: held by another client"

	// ErrBroken means that another client, such as an operator's tool, has
	// deleted a znode that the recipe was using.
	ErrBroken = fault.ErrBroken // "recipes: znode removed by another client"

	// ErrMismatch means that the znodes at the recipe's path are not what the
	// recipe expects. The usual causes are:
	//
	//   - Another client uses the same path in a different way. For example, it
	//     uses another Layout for a queue or another count for a Latch, or it
	//     has applied a different migration step.
	//   - A job has an ID that a job of another tenant is using, or, in a pool
	//     from package jobs, a job of another kind.
	//   - The recipe is waiting behind a znode that no session owns. Such a
	//     znode never expires, so it blocks the recipe until someone deletes
	//     it.
	ErrMismatch = fault.ErrMismatch // "recipes: znode used differently by another client"

	// ErrNoLeader means that the election has no leader.
	ErrNoLeader = errors.New("recipes: no leader")

	// ErrNotOwner means that a request did not reach the instance that owns its
	// key. It is safe to send the request again. See Partitioner.Route.
	ErrNotOwner = errors.New("recipes: not the owner of the key")

	// ErrGiveUp tells Queue.Work not to retry a job. If a handler returns an
	// error that wraps ErrGiveUp, the job fails immediately and permanently,
	// and becomes a dead letter. The exception is a job that was interrupted by
	// a shutdown, which is requeued instead, unless its Retry.Times is 1.
	ErrGiveUp = fault.ErrGiveUp // "recipes: job given up"

	// ErrOverflow means that a counter's new value does not fit in the
	// counter's encoding. The counter has not been changed.
	ErrOverflow = errors.New("recipes: counter overflow")
)

// DecodeError reports that a recipe could not decode the data in a znode.
// Either the codec returned an error, or the data is not in the format that the
// recipe writes. The data is left unchanged.
//
// Its message includes the znode's path and the zxid, and Unwrap returns the
// codec's error. It has these fields and methods:
//
//	Path string  // the path of the znode
//	Zxid zk.Zxid // the zxid of the write that stored the data
//	Err  error   // the codec's error, which may wrap ErrMismatch
//	func (*DecodeError) Error() string
//	func (*DecodeError) Unwrap() error
type DecodeError = fault.DecodeError

// Ended reports whether err means nothing more than that ctx is done, as
// happens during a graceful shutdown. Use it to decide whether an error is
// worth logging:
//
//	if err := job.Run(ctx, report); err != nil && !recipes.Ended(ctx, err) {
//		log.Print(err)
//	}
//
// A call that is canceled while it waits may wrap a second error along with
// ctx's error. The second error only says what the call was waiting for: a
// quorum, or a release by another holder. Ended returns true in that case too.
// It returns false if err is nil.
func Ended(ctx context.Context, err error) bool { return fault.Ended(ctx, err) }
