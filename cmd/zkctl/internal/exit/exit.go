// SPDX-License-Identifier: Apache-2.0

package exit

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk"
)

// These are the exit codes of zkctl, which docs/zkctl.md explains.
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

// usageError marks an error as a mistake in the command line, so that it gets
// the exit code Usage.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// codedError makes an error match a zk.Code, without changing the error's
// message.
type codedError struct {
	error
	code zk.Code
}

func (e codedError) Unwrap() []error { return []error{e.error, e.code} }

// Usagef formats an error that has the exit code Usage.
func Usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// Status is an error that carries the exit code of a command that zkctl lock
// has run. zkctl exits with the same code and prints no message, because the
// command reports its own errors.
type Status int

func (s Status) Error() string { return fmt.Sprintf("it ended with code %d", int(s)) }

// ErrDiffers is returned if the verification of a copy finds differences
// between the source and the destination.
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
	case zk.ErrBadVersion, zk.ErrCompacted: // both mean that the caller's version or zxid is out of date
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

// AsUsage wraps err so that it gets the exit code Usage. Use it for a mistake
// in the command line, or in a file that the command line names.
func AsUsage(err error) error { return usageError{err} }

// WithCode wraps err so that it matches code, and therefore gets the exit code
// that belongs to code. The error's message is unchanged.
func WithCode(err error, code zk.Code) error { return codedError{err, code} }
