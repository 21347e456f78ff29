// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"
	"time"
)

var (
	// errNotFound is the error that a raft.StableStore returns for a missing
	// key. Its text must not change, because raft recognizes the error by its
	// text.
	errNotFound = errors.New("not found")

	// ErrClosed is returned by calls that are made after [Store.Close].
	ErrClosed = errors.New("store is closed")
)

// CorruptError reports that stored data differs from what was written.
type CorruptError struct {
	Index  uint64 // the index of the damaged log entry, or 0 if the damage is elsewhere
	Reason string
}

func (e *CorruptError) Error() string {
	if e.Index == 0 {
		return "corrupt: " + e.Reason
	}
	return "corrupt log entry " + strconv.FormatUint(e.Index, 10) + ": " + e.Reason
}

// NewerError reports data that is intact, but that a newer release has written
// in a format which this release does not know.
type NewerError struct {
	What string
}

func (e *NewerError) Error() string {
	return e.What + " is of an unknown format: a newer release of this module is needed"
}

// StallError reports that a call to an underlying store has not returned in
// time. The call is still running, so the data that it was writing may yet
// reach the disk.
type StallError struct {
	Op    string
	Limit time.Duration
}

func (e *StallError) Error() string {
	return fmt.Sprintf("%s has been stuck for more than %v", e.Op, e.Limit)
}

// PanicError reports that an underlying store has panicked, or has faulted on
// memory-mapped data.
type PanicError struct {
	Value any
	Stack []byte // the stack of the panic, which may be in the user's own store
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v\n%s", e.Value, e.Stack) }

// Unwrap returns the panic's value if it is an error.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// LockedError reports that a member's directory is already in use.
type LockedError struct {
	Path string // the lock file
	PID  int    // the process that holds the lock, or 0 if unknown
}

func (e *LockedError) Error() string {
	if e.PID == 0 {
		return e.Path + " is held by another process"
	}
	return fmt.Sprintf("%s is held by process %d", e.Path, e.PID)
}

// IdentityError reports a directory that belongs to another member.
type IdentityError struct {
	Have, Want string
}

func (e *IdentityError) Error() string {
	return fmt.Sprintf("the directory belongs to member %q, not %q", e.Have, e.Want)
}

// Protect calls f and returns its error. If f panics, or faults on a
// memory-mapped file, Protect returns a *PanicError instead of crashing the
// process.
func Protect(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = &PanicError{Value: p, Stack: debug.Stack()}
		}
	}()
	return f()
}
