// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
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

// Error returns "op path: code: cause", and the code once if the cause begins with it. Of a path that fills a screen it has the beginning.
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
	if code := ": " + e.Code.Error(); !strings.HasPrefix(why, code) && (e.Code != state.ErrUnavailable || !errors.Is(e.Err, context.Canceled) && !errors.Is(e.Err, context.DeadlineExceeded)) {
		s += code // else the caller has stopped waiting, whoever leads; where nobody does Err says so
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

// UnlessCode returns what err says besides its code: nothing if it is a bare Code, and the cause of an Error that was made
// without an operation.
func UnlessCode(err error) error {
	if _, bare := err.(state.Code); bare {
		return nil
	}
	if e, ok := err.(*Error); ok && e.Op == "" {
		return e.Err
	}
	return err
}

// Cause joins the error of a context that has ended and its cause, so that both can be asked for.
func Cause(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if err == nil || errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// Pause is false if ctx ends before the time has passed.
func Pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// Backoff spreads attempts while there is no leader to be found: from 5 ms to 100 ms.
func Backoff(attempt int) time.Duration {
	return min(5*time.Millisecond<<min(attempt, 5), 100*time.Millisecond)
}

// Signal says something to whoever listens to a channel of capacity 1.
func Signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
