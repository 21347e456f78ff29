// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"cmp"
	"context"

	"github.com/zk/zk/internal/state"
)

// OpClaim returns an operation that claims the next job of the queue at dir. If
// no job is free, the operation adds the caller to the queue's waiters instead.
// The ensemble chooses the job, so consumers never race for one. Most programs
// should use recipes.Queue, which defines the layout of the queue's znodes,
// rather than OpClaim.
//
// In both cases the operation creates an ephemeral znode that contains data,
// along with any missing parents. [Result.Path] tells the two cases apart:
//
//   - dir/taken/NAME means that the caller has claimed the job
//     dir/entries/NAME. The claim raises the job's Cversion by two.
//   - dir/waiting/w-SEQ means that the caller is a waiter. Call
//     [Session.AwaitTurn] with this path. Then delete the waiter's znode and
//     claim again, both in one transaction.
//
// The operation considers only jobs that were free before its transaction
// began.
//
// The session needs [PermRead] on dir/entries, [PermCreate] and [PermDelete] on
// the job, and PermCreate on the parent of the ephemeral znode. The operation
// can fail with the same errors as a create, and fails with [ErrUnimplemented]
// until all members run a release that supports claims.
func OpClaim(dir string, data []byte) Op {
	return Op{&state.Op{Kind: state.Claim, Path: dir, Data: string(data), Null: data == nil}}
}

// OpClaimRun returns an operation that claims a run of consecutive jobs from
// the queue at dir. It works like repeated calls of [OpClaim], except that it
// never adds a waiter. The option recipes.Retry.Prefetch is built on it. The
// operation must be the last one in its transaction, and it sees the effects of
// the earlier ones.
//
// The run may be empty. It never skips a free job, and it stops at the first of
// these limits:
//
//   - The run has maxJobs jobs, or the jobs' names add up to 64 KiB. maxJobs
//     must be between 1 and 1000.
//   - The next job would bring the total size of the jobs' data above maxBytes.
//     This limit does not apply to the first job.
//   - The next job has already used up an attempt. That is the case if
//     Cversion/2 > Version in the job's Stat.
//   - The session owns three quarters of the ephemeral znodes that its
//     MaxEphemerals setting allows.
//   - The queue has reached its limit on claimed jobs.
//   - The next job has children, or OpClaim would fail on it.
//
// [Result.Path] lists the claimed jobs in order: it consists of dir/taken and
// one more path segment for each job's name, as in dir/taken/NAME1/NAME2. The
// only field that is set in [Result.Stat] is Czxid, which is the zxid that
// created the claims. The Cversion of each claimed job rises by two, and that
// change fires no watch.
//
// The session needs [PermRead] on dir/entries. The operation fails with
// [ErrBadArguments] if an argument is invalid or data is longer than 512 bytes,
// and with [ErrUnimplemented] until all members run a release that supports it.
// A client that is connected to an older member gets [ErrMarshalling].
func OpClaimRun(dir string, data []byte, maxJobs, maxBytes int) Op {
	run := OpClaim(dir, data)
	run.of.Kind, run.of.N = state.ClaimRun, int64(maxBytes)
	// Clamp maxJobs, so that the conversion to int32 cannot turn an invalid
	// value into a valid one.
	run.of.Jobs = int32(min(max(maxJobs, 0), state.MaxRunJobs+1))
	return run
}

// AwaitTurn blocks until it is time for a waiting consumer to try [OpClaim]
// again. The argument waiter is the path of the znode that OpClaim created when
// no job was free. AwaitTurn also returns nil if that znode is deleted during
// the wait. It writes nothing.
//
// If a queue has n free jobs, its first n waiters get a turn, which means that
// their calls to AwaitTurn return. If a session does not delete its waiter's
// znode within 100 ms of getting a turn, that waiter is passed over, and the
// next waiter gets a turn too. A turn does not reserve a job, so the next claim
// may make the caller a waiter again.
//
// Besides the usual read errors, AwaitTurn can return:
//
//   - [ErrNoNode] if the waiter does not exist.
//   - [ErrBadArguments] if the znode is not a waiter of this session.
//   - [ErrUnimplemented] until all members run a release that supports claims.
func (s *Session) AwaitTurn(ctx context.Context, waiter string) error {
	at := s.target("await turn", waiter)
	if err := cmp.Or(s.lease.Check(ctx, at.Op, waiter), at.Check()); err != nil {
		return public(err)
	}
	if err := s.lease.Backend.AwaitTurn(ctx, at); err != nil {
		return public(err)
	}
	// The wait also ends if the waiter was deleted because the session ended.
	// Check the session again, so that this case is not mistaken for a turn.
	return public(s.lease.Check(context.Background(), at.Op, waiter))
}
