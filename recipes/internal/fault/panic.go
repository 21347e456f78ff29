// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
)

// PanicError reports that a user's function panicked or called runtime.Goexit.
// It deliberately does not wrap the panic's value, so that panic(ctx.Err()) is
// not mistaken for a graceful shutdown.
type PanicError struct {
	Value any // nil after runtime.Goexit
	stack string
}

// newPanicError returns a PanicError with the current stack trace. It must be
// called from a deferred function, while the user's function is still on the
// stack.
func newPanicError(value any) *PanicError {
	// Omit the frames that handle the panic. Errors are truncated when they are
	// stored, so the trace should begin with the frames that matter.
	stack := string(debug.Stack())
	for _, frame := range []string{"\npanic(", "\nruntime.Goexit("} {
		if i := strings.Index(stack, frame); i >= 0 {
			stack = stack[i+1:]
			break
		}
	}
	return &PanicError{value, stack}
}

func (e *PanicError) Error() string {
	if e.Value == nil {
		return "the function called runtime.Goexit\n" + e.stack
	}
	return fmt.Sprintf("panic: %v\n%s", e.Value, e.stack)
}

// Repanic raises the captured panic again on the calling goroutine. It panics
// twice, first with e and then with the original value. A caller that recovers
// therefore gets the original value, and if the program crashes, the output
// also shows e with the original stack trace.
func (e *PanicError) Repanic() {
	defer panic(e.Value)
	panic(e)
}

// LogPanic logs err with its stack if it is a PanicError.
func LogPanic(log *slog.Logger, msg string, err error) {
	if p, ok := errors.AsType[*PanicError](err); ok {
		log.Error(msg, "err", p)
	}
}

// CatchPanic calls fn, and returns a panic as a *PanicError.
func CatchPanic(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = newPanicError(p)
		}
	}()
	return fn()
}

// RunAndReport calls fn, and passes fn's error to report. If fn panics or calls
// runtime.Goexit, report gets a *PanicError. Goexit cannot be recovered from,
// so RunAndReport must run on a goroutine of its own.
func RunAndReport(fn func() error, report func(error)) {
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

// Isolate calls fn on a new goroutine, and waits for its result. Like
// CatchPanic, it returns a panic as a *PanicError. The extra goroutine lets it
// do the same if fn calls runtime.Goexit.
func Isolate(fn func() error) error {
	done := make(chan error)
	go RunAndReport(fn, func(err error) { done <- err })
	return <-done
}
