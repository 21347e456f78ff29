// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/state"
)

// Code is a result code and an error. You can compare it, and use it with
// errors.Is. Values from -1 to -999 are ZooKeeper's own (see the table in
// docs/spec/data-model.md, section 13). Values of -1000 and below are ours, and
// never leave through the ZooKeeper port.
//
// Its methods are:
//
//	func (Code) Error() string        // the code in words, without operation or path
//	func (Code) Is(target error) bool // lets errors.Is match fs.ErrNotExist and the like
//	func (Code) String() string       // the same as Error
type Code = state.Code

// ZooKeeper's result codes.
const (
	// ErrSystem is an internal error: a bug, or a failed disk. The member stops,
	// and Member.Err has the cause.
	ErrSystem Code = -1
	// ErrInconsistent is the result of the operations of a transaction after the one that failed.
	ErrInconsistent Code = -2
	// ErrDataInconsistency means that a log, snapshot or backup is damaged.
	ErrDataInconsistency Code = -3
	// ErrUnavailable means that no leader could be reached before the context was done.
	ErrUnavailable Code = -4
	// ErrMarshalling means that a request could not be decoded.
	ErrMarshalling Code = -5
	// ErrUnimplemented means that the ensemble does not support the request yet,
	// or that a newer release has written the data.
	ErrUnimplemented Code = -6
	// ErrTimeout matches a deadline that has passed. The error itself is context.DeadlineExceeded.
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
	// ErrNoAuth means that the session lacks the permission. It matches fs.ErrPermission.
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
	// ErrInvalidACL means that an ACL is empty, malformed or names an unknown scheme.
	ErrInvalidACL Code = -114
	// ErrAuthFailed means that an identity was refused.
	ErrAuthFailed Code = -115
	// ErrClosed means that the member or the session was closed. It matches fs.ErrClosed.
	ErrClosed Code = -116
	// ErrSessionMoved means that the session was attached elsewhere.
	ErrSessionMoved Code = -118
	// ErrNotReadOnly means that a read-only session was asked for a write, or for
	// a read that needs a leader.
	ErrNotReadOnly Code = -119
	// ErrEphemeralOnLocalSession means that a local session was asked for an ephemeral znode.
	ErrEphemeralOnLocalSession Code = -120
	// ErrNoWatch means that there is no such watch.
	ErrNoWatch Code = -121
	// ErrRequestTimeout is ZooKeeper's timeout of a request. This package never returns it.
	ErrRequestTimeout Code = -122
	// ErrReconfigDisabled is ZooKeeper's answer while reconfiguration is switched
	// off. This package never returns it.
	ErrReconfigDisabled Code = -123
	// ErrAuthRequired is ZooKeeper's answer if an authentication scheme is enforced.
	ErrAuthRequired Code = -124
	// ErrQuotaExceeded means that a hard quota would be exceeded.
	ErrQuotaExceeded Code = -125
	// ErrThrottled means that a queue is full, or a limit reached.
	ErrThrottled Code = -127
)

// Our own codes.
const (
	// ErrSuspended means that the session's lease has ended. The session may recover.
	ErrSuspended Code = -1001
	// ErrClusterMismatch means that a peer belongs to another ensemble.
	ErrClusterMismatch Code = -1002
	// ErrTooLarge means that a value, path or transaction exceeds its limit.
	ErrTooLarge Code = -1003
	// ErrRolledBack is the result of an operation of a transaction that was fine
	// while another failed, and of a write that the checks of its session refuse
	// (Session.Guarded).
	ErrRolledBack Code = -1004
	// ErrGuard means that OpCheckCreated, OpCheckAbsent or OpCheckChildren did not hold.
	ErrGuard Code = -1005
	// ErrNotMember means that this member was removed from the ensemble, or never was in it.
	ErrNotMember Code = -1006
	// ErrWiped means that another member runs with this one's id, or that this
	// one's directory is an older copy or was replaced. The error says what to do.
	ErrWiped Code = -1007
	// ErrViewExpired means that a View was open for so long that the member no
	// longer keeps its old content, or that a client has lost its connection.
	ErrViewExpired Code = -1008
	// ErrStalled means that a system call on the store did not return.
	ErrStalled Code = -1009
	// ErrLocked means that another process, or this one, has the directory open,
	// or that a member runs on a copy of it.
	ErrLocked Code = -1010
	// ErrStale means that the member is not known to be as current as Fresh asks.
	ErrStale Code = -1011
	// ErrStream means that the caller's reader or writer failed. The error wraps that one's own.
	ErrStream Code = -1012
	// ErrNoSpace means that a write was refused, and has changed nothing,
	// because the tree is at its size limit or a voter's disk is nearly full.
	// See Config.MaxDataBytes. Clients of the ZooKeeper port get
	// ErrQuotaExceeded.
	ErrNoSpace Code = -1013
	// ErrCompacted means that a Feed cannot continue from its cursor, because
	// the member no longer has all changes after it. Start again with
	// FeedOptions.Snapshot.
	ErrCompacted Code = -1014
	// ErrOtherHistory means that a zxid or a session is from another ensemble,
	// or from writes that this one lost when it was put back to an older copy.
	// Discard what you have read. A session's error also matches
	// ErrSessionExpired, and a feed's ErrCompacted; CodeOf returns those.
	ErrOtherHistory Code = -1015
)

// Error is what every method of this package returns. errors.Is finds its Code and its cause.
type Error struct {
	Op   string // the operation, such as "create"
	Path string // the znode, if there is one
	Code Code

	// MaybeApplied is true if, and only if, the outcome of a write is unknown: the
	// caller stopped waiting, or the member stopped, when the request was already
	// on its way. Reads never set it.
	MaybeApplied bool

	Err error // the cause, such as a context's error or a disk's, or details that the code does not have; or nil
}

// Error returns "op path: code: cause".
func (e *Error) Error() string {
	flat := ensemble.Error(*e)
	if cause, ok := e.Err.(*Error); ok && cause.Op == "path" && cause.Path == e.Path && cause.Code == e.Code {
		flat.Err = cause.Err // ValidPath's error would repeat the path and the code
	}
	return flat.Error()
}

// Unwrap returns the code and the cause.
func (e *Error) Unwrap() []error { return (*ensemble.Error)(e).Unwrap() }

// public gives an error of the ensemble, and the one that it may wrap, the type that programs see.
func public(err error) error {
	e, ok := err.(*ensemble.Error)
	if !ok {
		return err
	}
	if cause, ok := e.Err.(*ensemble.Error); ok { // why the member stopped: errors.Is finds what Member.Err returns
		return &Error{e.Op, e.Path, e.Code, e.MaybeApplied, (*Error)(cause)}
	}
	return (*Error)(e)
}

// Is makes errors.Is(err, ErrTimeout) true for a deadline that has passed.
func (e *Error) Is(target error) bool {
	return target == ErrTimeout && errors.Is(e.Err, context.DeadlineExceeded)
}

// TxnError says which operation of a transaction has failed. errors.Is finds
// the error of that operation.
type TxnError struct {
	Index int     // of the operation that failed
	Steps []error // one per operation; ErrRolledBack for those that were fine
}

// Error names the failing operation and its error.
func (e *TxnError) Error() string {
	return "operation " + strconv.Itoa(e.Index) + ": " + e.Steps[e.Index].Error()
}

// Unwrap returns the failing operation's error.
func (e *TxnError) Unwrap() error { return e.Steps[e.Index] }

// CodeOf returns the code in err: 0 for nil, and ErrSystem if the error has none.
func CodeOf(err error) Code { return state.CodeOf(err) }

// MaybeApplied reports whether err says that a write's outcome is unknown.
func MaybeApplied(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.MaybeApplied
}

// The replicated state returns only a code, and so do the checks that run under
// a lock. The functions below add the reason afterwards, on the member that got
// the call.

// Error messages spell out these limits, so a change of one must not compile.
var _ = [1]struct{}{}[(state.MaxMade^20_000)|(state.MaxDeleteTree^100_000)|
	(state.MaxACL^1024)|(state.MaxACLBytes^65536)|(state.MaxIdentities^256)|(state.MaxIdentityBytes^65536)|
	(state.MaxSessionName^256)|(maxIDBytes^128)|(maxMultiRead^64<<20)|
	(state.ViewBytesMax^256<<20)|(state.RestoreMax^8<<30)]

// reason is what an error says besides its code.
type reason string

func (r reason) Error() string { return string(r) }

// reject returns an Error with the reason why, unless that is empty.
func reject(op, path string, code Code, why string) error {
	e := &Error{Op: op, Path: path, Code: code}
	if why != "" {
		e.Err = reason(why)
	}
	return e
}

// causeOf returns the cause in err, or nil.
func causeOf(err error) error {
	if e, ok := err.(*Error); ok {
		return e.Err
	}
	return nil
}

// tooLarge makes an Error from a size and what else the format asks for.
func tooLarge(op, path, format string, n, more int) error {
	return reject(op, path, ErrTooLarge, fmt.Sprintf(format, n, more))
}

const readOnlyText = "the session is read-only"

func atMost(what string, n int) string { return what + ": at most " + strconv.Itoa(n) }

// explainFailure returns the reason why a step has failed, or "" if the code
// says all. The reason reveals nothing that the session may not read.
func explainFailure(s *Session, o *state.Op, out *state.Outcome) string {
	full := s.full(o.Path)
	switch out.Code {
	case ErrInvalidACL:
		return aclProblem(o.ACL, s.identities())
	case ErrBadArguments:
		return stepProblem(o)
	case ErrNoAuth:
		if state.Within(state.QuotaPath, full) {
			return "a quota needs PermAdmin on the znode that it limits, as well as the usual permissions"
		}
		return neededPermission[o.Kind]
	case ErrNoNode:
		if o.Kind == state.Create {
			parent := max(o.Path[:strings.LastIndexByte(o.Path, '/')], "/")
			return "its parent " + parent + " is missing: add zk.Parents to the mode to create it"
		}
	case ErrUnimplemented:
		return "the leader does not accept TTL znodes (Config.RefuseTTL)"
	case ErrThrottled:
		return atMost("ephemerals of one session (SessionConfig.MaxEphemerals, Config.MaxEphemerals)",
			s.limits.ephemerals)
	case ErrTooLarge:
		if o.Kind == state.DeleteTree {
			return "more than 100000 znodes"
		}
		return "it makes more than 20000 missing parents, where long paths count more than once"
	}
	return out.Reason
}

// neededPermission is the permission that each step takes (DM-40 to DM-44).
var neededPermission = [...]string{
	state.Create:        "it needs PermCreate on the parent",
	state.Set:           "it needs PermWrite",
	state.Delete:        "it needs PermDelete on the parent",
	state.Check:         "it needs PermRead",
	state.CheckCreated:  "it needs PermRead",
	state.CheckAbsent:   "it needs PermRead",
	state.CheckChildren: "it needs PermRead",
	state.SetACL:        "it needs PermAdmin",
	state.DeleteTree:    "it needs PermDelete on the parent of each znode",
}

// aclProblem says which entry of a list is refused, and why. It does not show
// ids: one that is no digest may be a password.
func aclProblem(list []state.ACL, ids []state.Identity) string {
	for i := range list {
		if _, code := state.FixACL(list[i:i+1], ids, state.NewestFormat); code == 0 {
			continue
		}
		why := "unknown scheme; the schemes are world, auth, digest, ip, x509 and sasl"
		switch list[i].Scheme {
		case state.SchemeWorld:
			why = `the id of world is "anyone"`
		case state.SchemeAuth:
			why = "auth stands for the session's digest, x509 and sasl identities, and it has none"
		case state.SchemeDigest:
			why = `the id of a digest is "user:hash", as DigestID returns it`
		case state.SchemeIP:
			why = "the id of ip is an address, or a range such as 10.0.0.0/8"
		case state.SchemeX509, state.SchemeSASL:
			why = "no id"
		}
		return "entry " + strconv.Itoa(i) + ": " + why
	}
	return "no entries"
}

// stepProblem says what the state finds wrong with a step whose path is valid.
func stepProblem(o *state.Op) string {
	switch {
	case o.Kind != state.Create:
		return "this znode cannot be deleted"
	case o.HasTTL:
		return "a TTL must be from 1 ms to 34 years, and can only be combined with Persistent and Sequential"
	case o.Mode&Container != 0:
		return "Container can only be combined with Parents"
	}
	return "invalid mode, or the path is too long with its sequence number"
}

// rejectRead returns the error of a read or a watch, and names the limit if one
// caused it.
func (l *handle) rejectRead(op, path string, code Code) error {
	why := ""
	switch code {
	case ErrThrottled:
		why = atMost("watches of one session (SessionConfig.MaxWatches)", l.limits.watches)
	case ErrTooLarge:
		why = "the results are larger than 64 MiB"
	case ErrBadArguments:
		why = state.BadPath(path)
	}
	return reject(op, path, code, why)
}

// checkIdentities rejects more identities than a session may have. The state
// would reject them too, but only after every member has logged them.
func checkIdentities(op string, ids []state.Identity) error {
	if state.Fit(ids) {
		return nil
	}
	return tooLarge(op, "", "%d identities of %d bytes, at most 256 of 65536 are allowed",
		len(ids), state.IdentityBytes(ids))
}

// mayLiveOn adds a note to the error of a Close whose outcome is unknown.
func (l *handle) mayLiveOn(why *Error) error {
	why.Err = errors.Join(fmt.Errorf("the session may live on until its timeout of %v", l.timeout), why.Err)
	return why
}

// wrongPassword is the error of an Attach with another password than the
// session's.
func wrongPassword() error { return reject("attach", "", ErrAuthFailed, "wrong session password") }
