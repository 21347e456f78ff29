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
	"github.com/zk/zk/internal/util/wait"
)

// Error is the internal counterpart of zk.Error. It has the same fields, and
// they are documented there.
type Error struct {
	Op           string
	Path         string
	Code         state.Code
	MaybeApplied bool
	Err          error
}

// Error returns a message of the form "op path: code: cause". It omits the code
// if the text of the cause already begins with it, and truncates a very long
// path.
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
	// The text of ErrUnavailable says that no leader is reachable, which would
	// be misleading if the caller's context was merely canceled or timed out, or
	// if a member is not ready because it is misconfigured. Leave the code's text
	// out of the message in those cases. If there really is no leader, the text
	// of e.Err says so.
	canceled := errors.Is(e.Err, context.Canceled) || errors.Is(e.Err, context.DeadlineExceeded)
	misleads := e.Code == state.ErrUnavailable && (canceled || errors.Is(e.Err, state.ErrBadArguments))
	if code := ": " + e.exactCode().Error(); !strings.HasPrefix(why, code) && !misleads {
		s += code
	}
	s += why
	if e.MaybeApplied {
		s += " (outcome unknown)"
	}
	return s
}

// exactCode returns the code to show in the error's text, which is normally
// e.Code. However, ErrLimitReached and ErrNoSpace are reported with a more
// general code in e.Code, for programs that do not know these two codes. In
// that case, exactCode returns the specific code.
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

// reason is an error that consists only of an explanation. It is used as the
// cause of an Error, to add detail to the code.
type reason string

func (r reason) Error() string { return string(r) }

// Reason returns an error with the given text, for use as the Err field of an
// Error. It returns nil if text is empty.
func Reason(text string) error {
	if text == "" {
		return nil
	}
	return reason(text)
}

// LimitReached is used as the cause of an ErrThrottled error that is due to a
// fixed limit rather than to a temporary condition. Its text names the limit.
type LimitReached string

// Error returns the text.
func (e LimitReached) Error() string { return string(e) }

// Unwrap returns ErrLimitReached.
func (LimitReached) Unwrap() error { return state.ErrLimitReached }

// Reject returns an Error with the given operation, path and code. The text why
// explains the error, and may be empty.
func Reject(op, path string, code state.Code, why string) error {
	return &Error{Op: op, Path: path, Code: code, Err: Reason(why)}
}

// TooLarge returns an Error with the code ErrTooLarge. Its explanation is
// formatted as by fmt.Sprintf, and should state the actual sizes and their
// limits.
func TooLarge(op, path, format string, numbers ...any) error {
	return Reject(op, path, state.ErrTooLarge, fmt.Sprintf(format, numbers...))
}

// AtMost returns the text "what: at most n", for use as the explanation of an
// error about a limit that was reached.
func AtMost(what string, n int) string { return what + ": at most " + strconv.Itoa(n) }

// NilContext returns the error for a call that was passed a nil context.
func NilContext(op string) error { return Reject(op, "", state.ErrBadArguments, "nil context") }

// Canceled returns the error for a call whose context was done before the call
// could have had any effect.
func Canceled(ctx context.Context, op, path string) error {
	return &Error{Op: op, Path: path, Code: state.ErrUnavailable, Err: wait.Cause(ctx)}
}

// Is reports whether err is an *Error with the given code. Unlike errors.Is, it
// does not examine the errors that err wraps.
func Is(err error, code state.Code) bool {
	e, ok := err.(*Error)
	return ok && e.Code == code
}

// MaybeApplied reports whether err is the error of a write whose outcome is
// unknown, meaning that the write may or may not have been applied.
func MaybeApplied(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.MaybeApplied
}

// Unreadable converts an error that package state returned while reading a
// snapshot or a backup into an Error for the operation op.
func Unreadable(op string, err error) error {
	e := &Error{Op: op, Code: state.CodeOf(err), Err: err}
	if f, ok := errors.AsType[*state.Fault](err); ok {
		e.Err = f.Err
	}
	return e
}

// UnlessCode prepares err for use as the cause of a new Error, by dropping what
// would only repeat the error code:
//
//   - If err is just a Code, UnlessCode returns nil.
//   - If err is an Error without an Op, UnlessCode returns that Error's cause.
//   - Any other error is returned unchanged.
func UnlessCode(err error) error {
	if _, bare := err.(state.Code); bare {
		return nil
	}
	if e, ok := err.(*Error); ok && e.Op == "" {
		return e.Err
	}
	return err
}
