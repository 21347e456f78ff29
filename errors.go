// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"strconv"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// Code is a result code and an error. You can compare it, and use it with
// errors.Is. Values from -1 to -999 are ZooKeeper's own (see the
// [table of codes]). Values of -1000 and below are ours, and never reach ZooKeeper's
// clients.
//
// Its methods are:
//
//	func (Code) Error() string        // the code in words, without operation or path
//	func (Code) Is(target error) bool // lets errors.Is match fs.ErrNotExist and the like
//	func (Code) String() string       // the same as Error
//
// [table of codes]: https://github.com/zk/zk/blob/main/docs/internals/spec/data-model.md#13-codes
type Code = state.Code

// ZooKeeper's result codes.
const (
	// ErrSystem is an internal error: a bug, or a failed disk. The member stops,
	// and Member.Err has the cause.
	ErrSystem Code = -1
	// ErrInconsistent is ZooKeeper's result for the operations of a transaction
	// after the one that failed. Call.Codes has it; a TxnError does not.
	ErrInconsistent Code = -2
	// ErrDataInconsistency means that a log, snapshot or backup is damaged.
	ErrDataInconsistency Code = -3
	// ErrUnavailable means that no leader, or on a Remote no member, could be
	// reached before the context was done.
	ErrUnavailable Code = -4
	// ErrMarshalling means that a request could not be decoded.
	ErrMarshalling Code = -5
	// ErrUnimplemented means that the ensemble does not support the request yet,
	// or that a newer release has written the data.
	ErrUnimplemented Code = -6
	// ErrTimeout matches a deadline that has passed. The error itself is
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
	// ErrAPI is ZooKeeper's boundary marker. No function returns it.
	ErrAPI Code = -100
	// ErrNoNode means that the znode does not exist. It matches fs.ErrNotExist.
	ErrNoNode Code = -101
	// ErrNoAuth means that the session lacks the permission. It matches
	// fs.ErrPermission.
	ErrNoAuth Code = -102
	// ErrBadVersion means that the znode has another version than the one given.
	ErrBadVersion Code = -103
	// ErrNoChildrenForEphemerals means that the parent is ephemeral.
	ErrNoChildrenForEphemerals Code = -108
	// ErrNodeExists means that the znode exists already. It matches fs.ErrExist.
	ErrNodeExists Code = -110
	// ErrNotEmpty means that the znode has children.
	ErrNotEmpty Code = -111
	// ErrSessionExpired means that the session is over.
	ErrSessionExpired Code = -112
	// ErrInvalidACL means that an ACL is empty, malformed or names an unknown
	// scheme.
	ErrInvalidACL Code = -114
	// ErrAuthFailed means that an identity was refused.
	ErrAuthFailed Code = -115
	// ErrClosed means that the Member, the Remote or the session was closed. It
	// matches fs.ErrClosed.
	ErrClosed Code = -116
	// ErrSessionMoved means that the session was attached elsewhere.
	ErrSessionMoved Code = -118
	// ErrNotReadOnly means that a read-only session was asked for a write, or for
	// a read that needs a leader.
	ErrNotReadOnly Code = -119
	// ErrEphemeralOnLocalSession means that a local session was asked for an
	// ephemeral znode.
	ErrEphemeralOnLocalSession Code = -120
	// ErrNoWatch means that there is no such watch.
	ErrNoWatch Code = -121
	// ErrRequestTimeout is ZooKeeper's timeout of a request. This package never
	// returns it.
	ErrRequestTimeout Code = -122
	// ErrReconfigDisabled is ZooKeeper's answer while reconfiguration is switched
	// off. This package never returns it.
	ErrReconfigDisabled Code = -123
	// ErrAuthRequired is ZooKeeper's answer if an authentication scheme is
	// enforced.
	ErrAuthRequired Code = -124
	// ErrQuotaExceeded means that a hard quota would be exceeded.
	ErrQuotaExceeded Code = -125
	// ErrThrottled means that a queue is full, or a limit reached. It is temporary,
	// unless the error also matches ErrLimitReached.
	ErrThrottled Code = -127
)

// Our own codes.
const (
	// ErrSuspended means that the session's lease has ended. The session may
	// recover.
	ErrSuspended Code = -1001
	// ErrClusterMismatch means that a peer belongs to another ensemble, or that
	// this ensemble has met a larger one (Member.Health). A write gets it on a
	// member that Member.RecoverQuorum has left behind.
	ErrClusterMismatch Code = -1002
	// ErrTooLarge means that a value, ACL or transaction exceeds its limit.
	ErrTooLarge Code = -1003
	// ErrRolledBack is the result of an operation of a transaction in which
	// another has failed, and of a write that the checks of its session refuse
	// (Session.Guarded).
	ErrRolledBack Code = -1004
	// ErrGuard means that OpCheckCreated, OpCheckAbsent or OpCheckChildren did not
	// hold.
	ErrGuard Code = -1005
	// ErrNotMember means that this member was removed from the ensemble, or never
	// was in it.
	ErrNotMember Code = -1006
	// ErrWiped means that another member runs with this one's id, or that this
	// one's directory is an older copy, was replaced, or was left out by
	// Member.RecoverQuorum. The error says what to do.
	ErrWiped Code = -1007
	// ErrViewExpired means that a View was open for so long that the member no
	// longer keeps its old content, or that a client has lost its connection.
	ErrViewExpired Code = -1008
	// ErrStalled means that a system call on the store has not returned.
	ErrStalled Code = -1009
	// ErrLocked means that another process, or this one, has the directory open,
	// or that a member runs on a copy of it.
	ErrLocked Code = -1010
	// ErrStale means that the member is not known to be as current as Fresh asks.
	ErrStale Code = -1011
	// ErrStream means that the caller's reader or writer failed. The error wraps
	// that one's own.
	ErrStream Code = -1012
	// ErrNoSpace means that a write was refused, and has changed nothing,
	// because the tree is at its size limit or a voter's disk is nearly full.
	// See Config.MaxDataBytes. From a wire.Client the error also matches
	// ErrQuotaExceeded, which CodeOf returns.
	ErrNoSpace Code = -1013
	// ErrCompacted means that a Feed cannot continue from its cursor, because
	// the member no longer has all changes after it. Start again with
	// FeedOptions.Snapshot.
	ErrCompacted Code = -1014
	// ErrOtherHistory means that a zxid or a session is from another ensemble,
	// or from writes that this one lost when it was put back to an older copy or
	// recovered its quorum. Discard what you have read. A session's error also
	// matches ErrSessionExpired, and a feed's ErrCompacted; CodeOf returns those.
	ErrOtherHistory Code = -1015
	// ErrHasQuorum means that Member.RecoverQuorum has changed nothing, because the
	// ensemble has a leader, or enough voters to elect one.
	ErrHasQuorum Code = -1016
	// ErrLimitReached means that the session has as many watches, feeds or
	// ephemeral znodes as it may. Trying again does not help until it has fewer.
	// The error names the limit. It also matches ErrThrottled, which CodeOf
	// returns.
	ErrLimitReached Code = -1017
)

// Error is the error of a call that has failed. errors.Is finds its Code and
// its cause. [Session.Err] returns a bare Code instead.
type Error struct {
	Op   string // the operation, such as "create"
	Path string // the znode, if there is one
	Code Code

	// MaybeApplied is true if, and only if, the outcome of a write is unknown. For
	// example, the request was on its way when the caller stopped waiting, the
	// member stopped, or a Remote's session expired. Reads never set it.
	MaybeApplied bool

	Err error // the cause, such as a context's error or a disk's, or details that the code does not have; or nil
}

// Error returns "op path: code: cause".
func (e *Error) Error() string {
	flat := zkerr.Error(*e)
	if cause, ok := e.Err.(*Error); ok && cause.Op == "path" && cause.Path == e.Path && cause.Code == e.Code {
		flat.Err = cause.Err // ValidPath's error would repeat the path and the code
	}
	return flat.Error()
}

// Unwrap returns the code and the cause.
func (e *Error) Unwrap() []error { return (*zkerr.Error)(e).Unwrap() }

// Is makes errors.Is(err, [ErrTimeout]) true for a deadline that has passed.
func (e *Error) Is(target error) bool {
	if cause, ok := target.(*Error); ok { // such as Member.Err, which a cause may wrap in its internal type
		return errors.Is(e.Err, (*zkerr.Error)(cause))
	}
	return target == ErrTimeout && errors.Is(e.Err, context.DeadlineExceeded)
}

// public gives an error of an internal package, and those that it wraps
// directly, the type that programs see.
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

// internalError is the reverse of public, for an error that a program may have
// wrapped.
func internalError(err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		return (*zkerr.Error)(e)
	}
	return err
}

// reject returns an Error with the reason why, unless that is empty.
func reject(op, path string, code Code, why string) error {
	return &Error{Op: op, Path: path, Code: code, Err: zkerr.Reason(why)}
}

func badContext(op string) error { return public(zkerr.NilContext(op)) }

func badFunction(op, path string) error { return reject(op, path, ErrBadArguments, "nil function") }

// canceled reports that ctx ended before anything could have happened.
func canceled(ctx context.Context, op, path string) error {
	return public(zkerr.Canceled(ctx, op, path))
}

// TxnError says which operation of a transaction has failed. errors.Is finds
// the error of that operation.
type TxnError struct {
	Index int     // of the operation that failed
	Steps []error // one per operation; ErrRolledBack for all others
}

// Error names the failing operation and its error.
func (e *TxnError) Error() string {
	return "operation " + strconv.Itoa(e.Index) + ": " + e.Steps[e.Index].Error()
}

// Unwrap returns the failing operation's error.
func (e *TxnError) Unwrap() error { return e.Steps[e.Index] }

// CodeOf returns the code in err: 0 for nil, and [ErrSystem] if the error has
// none.
func CodeOf(err error) Code { return state.CodeOf(err) }

// MaybeApplied reports whether err says that a write's outcome is unknown.
func MaybeApplied(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.MaybeApplied
}
