// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
)

// panicError reports that a user's function panicked or called runtime.Goexit.
// It wraps nothing, so panic(ctx.Err()) does not pass for a graceful shutdown.
type panicError struct {
	value any // nil after runtime.Goexit
	stack string
}

// newPanicError must be called by a deferred function, while the stack still
// has the user's function on it.
func newPanicError(value any) *panicError {
	// Stored errors are truncated, so leave out the frames that handle the panic.
	stack := string(debug.Stack())
	for _, frame := range []string{"\npanic(", "\nruntime.Goexit("} {
		if i := strings.Index(stack, frame); i >= 0 {
			stack = stack[i+1:]
			break
		}
	}
	return &panicError{value, stack}
}

func (e *panicError) Error() string {
	if e.value == nil {
		return "the function called runtime.Goexit\n" + e.stack
	}
	return fmt.Sprintf("panic: %v\n%s", e.value, e.stack)
}

// repanic continues the panic on another goroutine. recover returns the
// original value. A crash prints both panics, and so the original stack.
func (e *panicError) repanic() {
	defer panic(e.value)
	panic(e)
}

// logPanic logs err with its stack if it is a panicError.
func logPanic(log *slog.Logger, msg string, err error) {
	if p, ok := errors.AsType[*panicError](err); ok {
		log.Error(msg, "err", p)
	}
}

// catchPanic calls fn, and returns a panic as a *panicError.
func catchPanic(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = newPanicError(p)
		}
	}()
	return fn()
}

// runAndReport calls fn and passes its error to report. A panic or a call of
// runtime.Goexit becomes a *panicError. Nothing stops Goexit, so runAndReport
// needs a goroutine of its own.
func runAndReport(fn func() error, report func(error)) {
	var err error
	returned := false
	defer func() {
		if !returned {
			err = newPanicError(recover())
		}
		report(err)
	}()
	err = fn()
	returned = true
}

// isolate is catchPanic that also survives runtime.Goexit, at the price of a
// goroutine.
func isolate(fn func() error) error {
	done := make(chan error)
	go runAndReport(fn, func(err error) { done <- err })
	return <-done
}

// decodeSafely is c.Decode, but returns a panic as a *panicError.
func decodeSafely[T any](c Codec[T], data []byte) (v T, err error) {
	err = catchPanic(func() (err error) {
		v, err = c.Decode(data)
		return err
	})
	return v, err
}
