// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk"
)

// Exit codes.
const (
	exitOK          = 0
	exitInternal    = 1
	exitUsage       = 2
	exitUnreachable = 3
	exitNoNode      = 4
	exitNodeExists  = 5
	exitBadVersion  = 6
	exitNotEmpty    = 7
	exitAuth        = 8
	exitExpired     = 9
	exitNoQuorum    = 10
	exitDiffers     = 11
	exitInterrupted = 130
)

// usageError is a mistake in the command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// codedError is an error that says all there is to say, with a code for the exit code.
type codedError struct {
	error
	code zk.Code
}

func (e codedError) Unwrap() []error { return []error{e.error, e.code} }

func usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// childStatus is the exit code of a command that was run under a lock, which speaks for itself.
type childStatus int

func (s childStatus) Error() string { return fmt.Sprintf("it ended with code %d", int(s)) }

// errDiffers is why verify ends with a code of its own.
var errDiffers = errors.New("the two ensembles differ")

func exitCode(err error) int {
	if err == nil {
		return exitOK
	}
	if s, ok := errors.AsType[childStatus](err); ok {
		return int(s)
	}
	if errors.Is(err, errDiffers) {
		return exitDiffers
	}
	if errors.Is(err, context.Canceled) {
		return exitInterrupted
	}
	if _, ok := errors.AsType[usageError](err); ok {
		return exitUsage
	}
	code, _ := errors.AsType[zk.Code](err)
	switch code {
	case zk.ErrNoNode:
		return exitNoNode
	case zk.ErrNodeExists:
		return exitNodeExists
	case zk.ErrBadVersion:
		return exitBadVersion
	case zk.ErrNotEmpty:
		return exitNotEmpty
	case zk.ErrNoAuth, zk.ErrAuthFailed, zk.ErrAuthRequired:
		return exitAuth
	case zk.ErrSessionExpired, zk.ErrSessionMoved, zk.ErrClosed:
		return exitExpired
	case zk.ErrNotReadOnly, zk.ErrNoQuorumForConfig:
		return exitNoQuorum
	case zk.ErrUnavailable, zk.ErrTimeout:
		return exitUnreachable
	case zk.ErrBadArguments, zk.ErrInvalidACL, zk.ErrTooLarge:
		return exitUsage
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return exitUnreachable
	}
	return exitInternal
}

// asUsage marks err as a mistake in the command line, or in a file that it names.
func asUsage(err error) error { return usageError{err} }

// withCode gives err the exit code of a ZooKeeper error, and keeps its text.
func withCode(err error, code zk.Code) error { return codedError{err, code} }
