// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"strconv"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Code identifies a kind of failure, such as [ErrNoNode]. A Code is itself an
// error, so you can pass it to errors.Is, and you can compare codes with ==.
//
// The values from -1 to -999 are the same as in ZooKeeper (see the [table of
// codes]). The values of -1000 and below are specific to zk, and are never sent
// to ZooKeeper clients.
//
// Its methods are:
//
//	func (Code) Error() string        // the code in words, without operation or path
//	func (Code) Is(target error) bool // lets errors.Is match fs.ErrNotExist and the like
//	func (Code) String() string       // the same as Error
//
// [table of codes]: https://github.com/zk/zk/blob/main/docs/internals/spec/data-model.md#13-codes
type Code = state.Code

// These result codes have the same values as in ZooKeeper.
const (
	// ErrSystem means an internal error, such as a bug or a failed disk. The
	// member stops, and Member.Err returns the cause.
	ErrSystem Code = -1
	// ErrInconsistent is ZooKeeper's result code for the operations that follow
	// the failed operation in a transaction. It appears in Call.Codes, but
	// never in a TxnError.
	ErrInconsistent Code = -2
	// ErrDataInconsistency means that a log, snapshot or backup is damaged.
	ErrDataInconsistency Code = -3
	// ErrUnavailable means that the context was done before a leader could be
	// reached. On a Remote, it can also mean that no member could be reached.
	ErrUnavailable Code = -4
	// ErrMarshalling means that a request could not be decoded.
	ErrMarshalling Code = -5
	// ErrUnimplemented means that the ensemble does not support the request,
	// or that the stored data was written by a newer release.
	ErrUnimplemented Code = -6
	// ErrTimeout is a target for errors.Is. It matches the error of a call
	// whose deadline has passed. The actual cause in such an error is
	// context.DeadlineExceeded.
	ErrTimeout Code = -7
	// ErrBadArguments means that a path, mode, TTL or configuration is invalid, or
	// an argument is nil.
	ErrBadArguments Code = -8
	// ErrUnknownSession means that there is no such session.
	ErrUnknownSession Code = -12
	// ErrNoQuorumForConfig means that a membership change could not be committed.
	ErrNoQuorumForConfig Code = -13
	// ErrReconfigInProgress means that another membership change is in progress.
	ErrReconfigInProgress Code = -14
	// ErrAPI is ZooKeeper's marker for the boundary between system errors and
	// API errors. No function returns it.
	ErrAPI Code = -100
	// ErrNoNode means that the znode does not exist. It matches fs.ErrNotExist.
	ErrNoNode Code = -101
	// ErrNoAuth means that an ACL does not give the session the permission that
	// the call needs. It matches fs.ErrPermission.
	ErrNoAuth Code = -102
	// ErrBadVersion means that the znode's version differs from the version
	// that the caller passed.
	ErrBadVersion Code = -103
	// ErrNoChildrenForEphemerals means that a znode cannot be created because
	// its parent is ephemeral, and ephemeral znodes cannot have children.
	ErrNoChildrenForEphemerals Code = -108
	// ErrNodeExists means that the znode exists already. It matches fs.ErrExist.
	ErrNodeExists Code = -110
	// ErrNotEmpty means that the znode cannot be deleted because it has
	// children.
	ErrNotEmpty Code = -111
	// ErrSessionExpired means that the session has ended permanently.
	ErrSessionExpired Code = -112
	// ErrInvalidACL means that an ACL is empty, malformed or names an unknown
	// scheme.
	ErrInvalidACL Code = -114
	// ErrAuthFailed means that the session's credentials were rejected.
	ErrAuthFailed Code = -115
	// ErrClosed means that the Member, the Remote or the session was closed. It
	// matches fs.ErrClosed.
	ErrClosed Code = -116
	// ErrSessionMoved means that the session has been taken over elsewhere with
	// Member.Attach, so this Session value can no longer be used.
	ErrSessionMoved Code = -118
	// ErrNotReadOnly means that a read-only session attempted a write, or a
	// read that needs a leader.
	ErrNotReadOnly Code = -119
	// ErrEphemeralOnLocalSession means that a local session (see
	// Member.LocalSession) tried to create an ephemeral znode.
	ErrEphemeralOnLocalSession Code = -120
	// ErrNoWatch means that there is no such watch.
	ErrNoWatch Code = -121
	// ErrRequestTimeout is ZooKeeper's code for a request that has timed out.
	// This package never returns it.
	ErrRequestTimeout Code = -122
	// ErrReconfigDisabled is ZooKeeper's code for a membership change that is
	// requested while reconfiguration is disabled. This package never returns
	// it.
	ErrReconfigDisabled Code = -123
	// ErrAuthRequired is ZooKeeper's code for a client that has not
	// authenticated with a scheme that the server requires.
	ErrAuthRequired Code = -124
	// ErrQuotaExceeded means that a hard quota would be exceeded.
	ErrQuotaExceeded Code = -125
	// ErrThrottled means that a queue of requests is full, or that a limit has
	// been reached. The condition is temporary, unless the error also matches
	// ErrLimitReached.
	ErrThrottled Code = -127
)

// These result codes are specific to zk.
const (
	// ErrSuspended means that the session's lease has run out, because the
	// leader has not acknowledged a heartbeat in time. The session may still
	// recover.
	ErrSuspended Code = -1001
	// ErrClusterMismatch means that members of two different ensembles have
	// met. Either a peer belongs to another ensemble, or this ensemble has
	// discovered a second, larger one (see Member.Health) and rejects writes.
	// Such a rejection also matches ErrSuspended, so recipes.Again retries it.
	// In addition, if Member.RecoverQuorum has rebuilt the ensemble without a
	// member, writes on that member fail with this code. In both cases,
	// Member.Backup returns it too.
	ErrClusterMismatch Code = -1002
	// ErrTooLarge means that a value, ACL or transaction exceeds its limit.
	ErrTooLarge Code = -1003
	// ErrRolledBack means that an operation was not applied because another
	// operation in the same transaction failed. A write through a Session from
	// Session.Guarded also fails with it if the guard's checks do not hold.
	ErrRolledBack Code = -1004
	// ErrGuard means that the condition of an OpCheckCreated, OpCheckAbsent or
	// OpCheckChildren operation did not hold.
	ErrGuard Code = -1005
	// ErrNotMember means that this member was removed from the ensemble, or never
	// was in it.
	ErrNotMember Code = -1006
	// ErrWiped means that this member cannot take part in the ensemble with its
	// current ID and data directory. The error message says what to do. The
	// cause is one of these:
	//
	//   - Another member is running with the same ID.
	//   - The directory has been replaced, or is an older copy.
	//   - Member.RecoverQuorum has rebuilt the ensemble without this member.
	ErrWiped Code = -1007
	// ErrViewExpired means that a View can no longer be read. This happens if
	// the View has been open for so long that the member has discarded the
	// View's version of the tree. It also happens if the View belongs to a
	// client that has lost its connection.
	ErrViewExpired Code = -1008
	// ErrStalled means that a system call on the member's storage is hanging.
	ErrStalled Code = -1009
	// ErrLocked means that the data directory is already open, in this process
	// or in another, or that a member is running on a copy of the directory.
	ErrLocked Code = -1010
	// ErrStale means that a read with the Fresh option failed, because the
	// member could not confirm that its data is recent enough.
	ErrStale Code = -1011
	// ErrStream means that an io.Reader or io.Writer that the caller passed in
	// has failed. The error wraps the error of that reader or writer.
	ErrStream Code = -1012
	// ErrNoSpace means that a write was rejected because the tree is at its
	// size limit (see Config.MaxDataBytes), or because a voter's disk is nearly
	// full. The write has changed nothing.
	//
	// When a wire.Client returns this error, errors.Is matches it with both
	// ErrNoSpace and ErrQuotaExceeded, and CodeOf returns ErrQuotaExceeded.
	ErrNoSpace Code = -1013
	// ErrCompacted means that a Feed cannot continue from its cursor, because
	// the member no longer has all the changes since that cursor. Open a new
	// feed with FeedOptions.Snapshot set.
	ErrCompacted Code = -1014
	// ErrOtherHistory means that a zxid or a session does not belong to this
	// ensemble's history. It may come from another ensemble. It may also come
	// from writes that this ensemble has lost, either because the ensemble was
	// reset to an older copy of its data, or in a recovery of its quorum.
	// Discard any data that your program has read from the tree so far.
	//
	// For a session, the error also matches ErrSessionExpired, and for a feed
	// it also matches ErrCompacted. CodeOf returns those codes rather than
	// ErrOtherHistory.
	ErrOtherHistory Code = -1015
	// ErrHasQuorum means that Member.RecoverQuorum changed nothing, because the
	// ensemble still has a leader, or enough voters to elect one.
	ErrHasQuorum Code = -1016
	// ErrLimitReached means that the session has reached its limit on watches,
	// feeds or ephemeral znodes. The error message names the limit. Retrying
	// does not help until the session is below that limit again. For such an
	// error, errors.Is also reports a match with ErrThrottled, and CodeOf
	// returns ErrThrottled rather than ErrLimitReached.
	ErrLimitReached Code = -1017
)

// Error describes a failed call. The function errors.Is matches an Error
// against both its Code and its underlying cause, so most callers do not need
// to inspect the fields. Unlike other calls, [Session.Err] returns a bare Code
// instead of an Error.
type Error struct {
	Op   string // the operation, such as "create"
	Path string // the path of the znode concerned, if any
	Code Code

	// MaybeApplied is true if the call was a write whose outcome is unknown.
	// For example, the request was in flight when the caller stopped waiting,
	// when the member stopped, or when a Remote's session expired. The only
	// other case is that some calls of package recipes set it if they fail
	// after one of their writes was applied. Reads never set MaybeApplied.
	MaybeApplied bool

	// Err is the underlying cause, such as a context's error or a disk error,
	// or an explanation that adds detail to Code. It may be nil.
	Err error
}

// Error returns "op path: code: cause".
func (e *Error) Error() string {
	flat := zkerr.Error(*e)
	if cause, ok := e.Err.(*Error); ok && cause.Op == "path" && cause.Path == e.Path && cause.Code == e.Code {
		flat.Err = cause.Err // avoid repeating the path and code from ValidPath's error
	}
	return flat.Error()
}

// Unwrap returns the code and the cause.
func (e *Error) Unwrap() []error { return (*zkerr.Error)(e).Unwrap() }

// Is makes errors.Is(err, [ErrTimeout]) report true if the call failed because
// its deadline passed.
func (e *Error) Is(target error) bool {
	// The target might be an *Error, such as the result of Member.Err, while
	// e.Err wraps the same error in its internal form, a *zkerr.Error. Convert
	// the target to the internal form, so that the two match.
	if cause, ok := target.(*Error); ok {
		return errors.Is(e.Err, (*zkerr.Error)(cause))
	}
	return target == ErrTimeout && errors.Is(e.Err, context.DeadlineExceeded)
}

// public converts a *zkerr.Error, which the internal packages return, to the
// exported type *Error. It also converts any *zkerr.Error that is directly
// nested as the cause. Other errors are returned unchanged.
func public(err error) error {
	e, ok := err.(*zkerr.Error)
	if !ok {
		return err
	}
	if _, nested := e.Err.(*zkerr.Error); nested {
		return &Error{e.Op, e.Path, e.Code, e.MaybeApplied, public(e.Err)}
	}
	return (*Error)(e)
}

// internalError undoes the conversion that the function named public makes. It
// finds the *Error in err, even if the program has wrapped it, and converts it
// to a *zkerr.Error. Other errors are returned unchanged.
func internalError(err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		return (*zkerr.Error)(e)
	}
	return err
}

// reject returns an Error with the given code. If why is not empty, it becomes
// the error's explanation.
func reject(op, path string, code Code, why string) error {
	return &Error{Op: op, Path: path, Code: code, Err: zkerr.Reason(why)}
}

func badContext(op string) error { return public(zkerr.NilContext(op)) }

func badFunction(op, path string) error { return reject(op, path, ErrBadArguments, "nil function") }

// canceled returns the error for a call whose context was done before the call
// could have had any effect.
func canceled(ctx context.Context, op, path string) error {
	return public(zkerr.Canceled(ctx, op, path))
}

// TxnError reports which operation caused a transaction to fail. It wraps that
// operation's error, so errors.Is matches the operation's code.
type TxnError struct {
	Index int     // the index of the operation that failed
	Steps []error // one error per operation; ErrRolledBack for all but the one that failed
}

// Error names the failing operation and its error.
func (e *TxnError) Error() string {
	return "operation " + strconv.Itoa(e.Index) + ": " + e.Steps[e.Index].Error()
}

// Unwrap returns the failing operation's error.
func (e *TxnError) Unwrap() error { return e.Steps[e.Index] }

// CodeOf returns the [Code] that err contains. It returns 0 if err is nil, and
// [ErrSystem] if err contains no code.
func CodeOf(err error) Code { return state.CodeOf(err) }

// MaybeApplied reports whether err comes from a write whose outcome is unknown,
// which means that the write may or may not have been applied. See
// [Error.MaybeApplied] for the details.
func MaybeApplied(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.MaybeApplied
}
