// SPDX-License-Identifier: Apache-2.0

package state

import (
	"errors"
	"io/fs"
	"strconv"
)

// Code is the numeric result code of a request, where 0 means success. It
// implements error, so a Code can be returned as an error or matched with
// errors.Is.
type Code int32

// These are the codes that the internal packages return. Package zk documents
// their meanings, and declares the remaining codes.
const (
	ErrSystem                  Code = -1
	ErrInconsistent            Code = -2
	ErrDataInconsistency       Code = -3
	ErrUnavailable             Code = -4
	ErrMarshalling             Code = -5
	ErrUnimplemented           Code = -6
	ErrBadArguments            Code = -8
	ErrNoQuorumForConfig       Code = -13
	ErrReconfigInProgress      Code = -14
	ErrNoNode                  Code = -101
	ErrNoAuth                  Code = -102
	ErrBadVersion              Code = -103
	ErrNoChildrenForEphemerals Code = -108
	ErrNodeExists              Code = -110
	ErrNotEmpty                Code = -111
	ErrSessionExpired          Code = -112
	ErrInvalidACL              Code = -114
	ErrAuthFailed              Code = -115
	ErrClosed                  Code = -116
	ErrSessionMoved            Code = -118
	ErrNotReadOnly             Code = -119
	ErrEphemeralOnLocalSession Code = -120
	ErrQuotaExceeded           Code = -125
	ErrThrottled               Code = -127
	ErrSuspended               Code = -1001
	ErrClusterMismatch         Code = -1002
	ErrTooLarge                Code = -1003
	ErrRolledBack              Code = -1004
	ErrGuard                   Code = -1005
	ErrNotMember               Code = -1006
	ErrWiped                   Code = -1007
	ErrViewExpired             Code = -1008
	ErrStalled                 Code = -1009
	ErrLocked                  Code = -1010
	ErrStale                   Code = -1011
	ErrNoSpace                 Code = -1013
	ErrCompacted               Code = -1014
	ErrOtherHistory            Code = -1015
	ErrHasQuorum               Code = -1016
	ErrLimitReached            Code = -1017
)

var codeText = map[Code]string{
	-1: "system error", -2: "runtime inconsistency", -3: "damaged data",
	-4: "no leader reachable", -5: "undecodable request", -6: "not implemented at this feature level",
	-7: "timed out", -8: "bad arguments", -12: "unknown session",
	-13: "no quorum of the new configuration", -14: "another membership change is in progress",
	-100: "api error", -101: "no node", -102: "not authorized", -103: "version conflict",
	-108: "ephemeral nodes have no children", -110: "node already exists", -111: "node has children",
	-112: "session expired", -114: "invalid ACL", -115: "authentication failed", -116: "closed",
	-118: "session moved", -119: "not read only", -120: "ephemeral on a local session",
	-121: "no such watch", -122: "request timed out", -123: "reconfiguration disabled",
	-124: "authentication required", -125: "quota exceeded", -127: "throttled",
	-1001: "session suspended", -1002: "member of another ensemble", -1003: "too large",
	-1004: "rolled back with the transaction", -1005: "guard does not hold", -1006: "not a member of the ensemble",
	-1007: "member's data directory does not fit the ensemble", -1008: "view expired",
	-1009: "store call does not return",
	-1010: "directory is in use", -1011: "no leader heard from recently", -1012: "reader or writer failed",
	-1013: "no space", -1014: "changes no longer available", -1015: "another history",
	-1016: "the ensemble has a quorum", -1017: "limit reached",
}

// Error returns the code's text.
func (c Code) Error() string {
	if t, ok := codeText[c]; ok {
		return t
	}
	return "code " + strconv.Itoa(int(c))
}

// String returns the code's text.
func (c Code) String() string { return c.Error() }

// Is lets errors.Is match ErrNoNode, ErrNodeExists, ErrNoAuth and ErrClosed
// against their equivalents in io/fs: fs.ErrNotExist, fs.ErrExist,
// fs.ErrPermission and fs.ErrClosed.
func (c Code) Is(target error) bool {
	switch target {
	case fs.ErrNotExist:
		return c == ErrNoNode
	case fs.ErrExist:
		return c == ErrNodeExists
	case fs.ErrPermission:
		return c == ErrNoAuth
	case fs.ErrClosed:
		return c == ErrClosed
	}
	return false
}

// CodeOf returns the Code that err is or wraps. It returns 0 if err is nil, and
// ErrSystem if err contains no Code.
func CodeOf(err error) Code {
	if err == nil {
		return 0
	}
	if code, ok := errors.AsType[Code](err); ok {
		return code
	}
	return ErrSystem
}
