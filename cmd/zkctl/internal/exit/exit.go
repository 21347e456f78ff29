// SPDX-License-Identifier: Apache-2.0

package exit

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk"
)

// Exit codes.
const (
	OK          = 0
	Internal    = 1
	Usage       = 2
	Unreachable = 3
	NoNode      = 4
	NodeExists  = 5
	BadVersion  = 6
	NotEmpty    = 7
	Auth        = 8
	Expired     = 9
	NoQuorum    = 10
	Differs     = 11
	NoSpace     = 12
	Interrupted = 130
)

// usageError is a mistake in the command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// codedError adds a code to an error without changing its text.
type codedError struct {
	error
	code zk.Code
}

func (e codedError) Unwrap() []error { return []error{e.error, e.code} }

// Usagef formats an error that has the exit code Usage.
func Usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// Status is the exit code of a command that ran under a lock. zkctl passes it
// on and prints nothing, because the command reports its own errors.
type Status int

func (s Status) Error() string { return fmt.Sprintf("it ended with code %d", int(s)) }

// ErrDiffers means that a comparison has found differences.
var ErrDiffers = errors.New("the two ensembles differ")

// Code returns the exit code for err.
func Code(err error) int {
	if err == nil {
		return OK
	}
	if s, ok := errors.AsType[Status](err); ok {
		return int(s)
	}
	if errors.Is(err, ErrDiffers) {
		return Differs
	}
	if errors.Is(err, context.Canceled) {
		return Interrupted
	}
	if _, ok := errors.AsType[usageError](err); ok {
		return Usage
	}
	code, _ := errors.AsType[zk.Code](err)
	switch code {
	case zk.ErrNoNode:
		return NoNode
	case zk.ErrNodeExists:
		return NodeExists
	case zk.ErrBadVersion, zk.ErrCompacted: // what the caller has seen is too old
		return BadVersion
	case zk.ErrNotEmpty:
		return NotEmpty
	case zk.ErrNoAuth, zk.ErrAuthFailed, zk.ErrAuthRequired:
		return Auth
	case zk.ErrSessionExpired, zk.ErrSessionMoved, zk.ErrClosed:
		return Expired
	case zk.ErrNotReadOnly, zk.ErrNoQuorumForConfig, zk.ErrHasQuorum:
		return NoQuorum
	case zk.ErrUnavailable, zk.ErrTimeout:
		return Unreachable
	case zk.ErrNoSpace, zk.ErrQuotaExceeded: // ZooKeeper's protocol has one code for both
		return NoSpace
	case zk.ErrBadArguments, zk.ErrInvalidACL, zk.ErrTooLarge:
		return Usage
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return Unreachable
	}
	return Internal
}

// AsUsage marks err as a mistake in the command line, or in a file that it
// names.
func AsUsage(err error) error { return usageError{err} }

// WithCode gives err the exit code of a ZooKeeper error, and keeps its text.
func WithCode(err error, code zk.Code) error { return codedError{err, code} }
