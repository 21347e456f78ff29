// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"strings"
	"unicode/utf8"

	"github.com/zk/zk/internal/state"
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
	if code := ": " + e.Code.Error(); !strings.HasPrefix(why, code) && !gaveUp {
		s += code
	}
	s += why
	if e.MaybeApplied {
		s += " (outcome unknown)"
	}
	return s
}

// Unwrap returns the code and the cause.
func (e *Error) Unwrap() []error {
	if e.Err == nil {
		return []error{e.Code}
	}
	return []error{e.Code, e.Err}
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
