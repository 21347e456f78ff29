// SPDX-License-Identifier: Apache-2.0

package zkerr

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// Error has the fields of zk.Error, which says what they mean.
type Error struct {
	Op           string
	Path         string
	Code         state.Code
	MaybeApplied bool
	Err          error
}

// Error returns "op path: code: cause". It does not repeat a code with which the
// cause begins, and it cuts a very long path.
func (e *Error) Error() string {
	s := e.Op
	if n := 500; len(e.Path) > n {
		for n > 0 && !utf8.RuneStart(e.Path[n]) {
			n--
		}
		s += " " + e.Path[:n] + "..."
	} else if e.Path != "" {
		s += " " + e.Path
	}
	why := ""
	if e.Err != nil {
		why = ": " + e.Err.Error()
	}
	// A caller that has stopped waiting says nothing about the leader. If there is
	// none, Err says so.
	canceled := errors.Is(e.Err, context.Canceled) || errors.Is(e.Err, context.DeadlineExceeded)
	gaveUp := e.Code == state.ErrUnavailable && canceled
	if code := ": " + e.exactCode().Error(); !strings.HasPrefix(why, code) && !gaveUp {
		s += code
	}
	s += why
	if e.MaybeApplied {
		s += " (outcome unknown)"
	}
	return s
}

// exactCode returns Code, unless that is only there for programs that do not know
// the code of the cause.
func (e *Error) exactCode() state.Code {
	switch {
	case e.Code == state.ErrThrottled && errors.Is(e.Err, state.ErrLimitReached):
		return state.ErrLimitReached
	case e.Code == state.ErrQuotaExceeded && errors.Is(e.Err, state.ErrNoSpace):
		return state.ErrNoSpace
	}
	return e.Code
}

// Unwrap returns the code and the cause.
func (e *Error) Unwrap() []error {
	if e.Err == nil {
		return []error{e.Code}
	}
	return []error{e.Code, e.Err}
}

// reason is what an error says besides its code.
type reason string

func (r reason) Error() string { return string(r) }

// Reason returns the cause for a text, or nil if that is empty.
func Reason(text string) error {
	if text == "" {
		return nil
	}
	return reason(text)
}

// LimitReached is the cause of an ErrThrottled that is not temporary. Its
// text names the limit.
type LimitReached string

// Error returns the text.
func (e LimitReached) Error() string { return string(e) }

// Unwrap returns ErrLimitReached.
func (LimitReached) Unwrap() error { return state.ErrLimitReached }

// Reject returns an Error with the reason why, which may be empty.
func Reject(op, path string, code state.Code, why string) error {
	return &Error{Op: op, Path: path, Code: code, Err: Reason(why)}
}

// TooLarge returns an ErrTooLarge whose reason has sizes and their limits.
func TooLarge(op, path, format string, numbers ...any) error {
	return Reject(op, path, state.ErrTooLarge, fmt.Sprintf(format, numbers...))
}

// AtMost returns the reason for a limit that was reached.
func AtMost(what string, n int) string { return what + ": at most " + strconv.Itoa(n) }

// NilContext is the error of a call without a context.
func NilContext(op string) error { return Reject(op, "", state.ErrBadArguments, "nil context") }

// Canceled reports that ctx ended before anything could have happened.
func Canceled(ctx context.Context, op, path string) error {
	return &Error{Op: op, Path: path, Code: state.ErrUnavailable, Err: wait.Cause(ctx)}
}

// Is reports whether err itself, and not a cause of it, is an Error with code.
func Is(err error, code state.Code) bool {
	e, ok := err.(*Error)
	return ok && e.Code == code
}

// MaybeApplied reports whether err says that a write's outcome is unknown.
func MaybeApplied(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.MaybeApplied
}

// Unreadable is the error of a snapshot or a backup that the state cannot read.
func Unreadable(op string, err error) error {
	e := &Error{Op: op, Code: state.CodeOf(err), Err: err}
	if f, ok := errors.AsType[*state.Fault](err); ok {
		e.Err = f.Err
	}
	return e
}

// UnlessCode returns what err says besides its code: nothing if it is a bare
// Code, and the cause of an Error that was made without an operation.
func UnlessCode(err error) error {
	if _, bare := err.(state.Code); bare {
		return nil
	}
	if e, ok := err.(*Error); ok && e.Op == "" {
		return e.Err
	}
	return err
}
