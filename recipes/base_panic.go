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
// It deliberately does not wrap the panic's value, so that panic(ctx.Err()) is
// not mistaken for a graceful shutdown.
type panicError struct {
	value any // nil after runtime.Goexit
	stack string
}

// newPanicError returns a panicError with the current stack trace. It must be
// called from a deferred function, while the user's function is still on the
// stack.
func newPanicError(value any) *panicError {
	// Omit the frames that handle the panic. Errors are truncated when they are
	// stored, so the trace should begin with the frames that matter.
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

// repanic raises the captured panic again on the calling goroutine. It panics
// twice, first with e and then with the original value. A caller that recovers
// therefore gets the original value, and if the program crashes, the output
// also shows e with the original stack trace.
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

// runAndReport calls fn, and passes fn's error to report. If fn panics or calls
// runtime.Goexit, report gets a *panicError. Goexit cannot be recovered from,
// so runAndReport must run on a goroutine of its own.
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

// isolate calls fn on a new goroutine, and waits for its result. Like
// catchPanic, it returns a panic as a *panicError. The extra goroutine lets it
// do the same if fn calls runtime.Goexit.
func isolate(fn func() error) error {
	done := make(chan error)
	go runAndReport(fn, func(err error) { done <- err })
	return <-done
}

// decodeSafely calls c.Decode, and returns a panic in the codec as a
// *panicError.
func decodeSafely[T any](c Codec[T], data []byte) (v T, err error) {
	err = catchPanic(func() (err error) {
		v, err = c.Decode(data)
		return err
	})
	return v, err
}
