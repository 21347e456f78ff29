// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
)

// Package recipes exports these errors, and documents them.
var (
	ErrLost        = errors.New("recipes: lock or leadership lost")
	ErrReleased    = errors.New("recipes: lock or leadership released")
	ErrNotAcquired = errors.New("recipes: held by another client")
	ErrBroken      = errors.New("recipes: znode removed by another client")
	ErrMismatch    = errors.New("recipes: znode used differently by another client")
	ErrGiveUp      = errors.New("recipes: job given up")
)

// DecodeError implements recipes.DecodeError.
type DecodeError struct {
	Path string
	Zxid zk.Zxid
	Err  error
}

// Error returns a message that includes the znode's path and the zxid.
func (e *DecodeError) Error() string {
	return fmt.Sprintf("recipes: cannot decode %s as of %v: %v", e.Path, e.Zxid, e.Err)
}

// Unwrap returns the codec's error.
func (e *DecodeError) Unwrap() error { return e.Err }

// PreferContextError returns ctx's error instead of err if err is not nil and
// ctx is done. It keeps err if err already wraps ctx's error, or if err means
// that the session has ended.
func PreferContextError(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil && !SessionOver(err) && !errors.Is(err, ctx.Err()) {
		return wait.Cause(ctx)
	}
	return err
}

// EndOfWait is like PreferContextError, for calls that wait for other
// instances. It keeps a canceled wait from looking like an outage.
//
// A session returns zk.ErrUnavailable whenever a context interrupts one of its
// reads or watches, even if the ensemble is healthy. EndOfWait keeps that error
// code only if the session has really lost contact with the quorum.
func EndOfWait(ctx context.Context, s *zk.Session, err error) error {
	if zk.MaybeApplied(err) {
		return err
	}
	err = PreferContextError(ctx, err)
	e, ok := err.(*zk.Error)
	if !ok || ctx.Err() == nil || e.Code != zk.ErrUnavailable || s.Stale() {
		return err
	}
	if errors.Is(err, zk.ErrTimeout) {
		return &zk.Error{Op: e.Op, Path: e.Path, Code: zk.ErrTimeout, Err: wait.Cause(ctx)}
	}
	return wait.Cause(ctx)
}

// Ended implements recipes.Ended.
func Ended(ctx context.Context, err error) bool {
	return ctx != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) && !hasOtherCause(err, context.Cause(ctx))
}

// hasOtherCause reports whether err wraps a real failure, rather than just the
// end of a wait. Every error is a real failure except these:
//
//   - context.Canceled and context.DeadlineExceeded
//   - the cause argument, which is the cause of the context's cancellation
//   - errors that only describe what the call was waiting for, such as
//     ErrNotAcquired
func hasOtherCause(err, cause error) bool {
	switch e := err.(type) {
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(part error) bool { return hasOtherCause(part, cause) })
	case interface{ Unwrap() error }:
		if inner := e.Unwrap(); inner != nil {
			return hasOtherCause(inner, cause)
		}
	}
	for _, known := range []error{
		context.Canceled, context.DeadlineExceeded, cause,
		ErrNotAcquired, zk.ErrTimeout, zk.ErrUnavailable, zk.ErrSuspended,
	} {
		if errors.Is(known, err) {
			return false
		}
	}
	return true
}

func BadArgument(op, path, why string) error {
	return &zk.Error{Op: op, Path: path, Code: zk.ErrBadArguments, Err: errors.New(why)}
}

func OpError(op, path string, code zk.Code) error { return &zk.Error{Op: op, Path: path, Code: code} }

// UnknownOutcome returns the error for a write whose caller stopped waiting for
// the result, so that the write may or may not be applied.
func UnknownOutcome(ctx context.Context, op, path string) error {
	return &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, MaybeApplied: true, Err: wait.Cause(ctx)}
}

// CheckContext returns an error if ctx is nil or already done, so that a call
// with such a context has no effect (E10). Calls that release something do not
// use this check.
func CheckContext(ctx context.Context, op, path string) error {
	if ctx == nil {
		return BadArgument(op, path, "nil context")
	}
	if ctx.Err() != nil {
		return &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: wait.Cause(ctx)}
	}
	return nil
}

// NoNode reports whether err says that there is no such znode.
func NoNode(err error) bool { return errors.Is(err, zk.ErrNoNode) }

// OverLimit reports whether a write was rejected because of the amount of data
// that it would store, so that a smaller write may succeed.
func OverLimit(err error) bool { return NoRoom(err) || errors.Is(err, zk.ErrTooLarge) }

// NoRoom reports whether a write was rejected because the tree is full or a
// quota is exhausted.
func NoRoom(err error) bool {
	return errors.Is(err, zk.ErrNoSpace) || errors.Is(err, zk.ErrQuotaExceeded)
}

// Uncertain returns the error for a call that has failed with err after one of
// its writes was applied. zk.MaybeApplied is true for the result.
func Uncertain(op, path string, err error) error {
	code := zk.ErrUnavailable
	errors.As(err, &code)
	return &zk.Error{Op: op, Path: path, Code: code, MaybeApplied: true, Err: err}
}

// TooLarge reports whether a transaction was rejected because it has too many
// operations or too many bytes.
func TooLarge(err error) bool { return errors.Is(err, zk.ErrTooLarge) }

// Interrupted wraps the error that a function returned after its Held was lost.
// With errors.Is, the wrapper never matches context.Canceled, even if the
// wrapped error does. Otherwise the caller could mistake the loss for the
// cancellation of its own context.
type Interrupted struct{ Err error }

func (e *Interrupted) Error() string { return e.Err.Error() }
func (e *Interrupted) Is(target error) bool {
	return target != context.Canceled && errors.Is(e.Err, target)
}
func (e *Interrupted) As(target any) bool { return errors.As(e.Err, target) }

// NoAuth reports whether err means that an ACL denied the call.
func NoAuth(err error) bool { return errors.Is(err, zk.ErrNoAuth) }

// IsRecoverable reports whether err describes the loss of something that a new
// attempt can regain, such as a session or a lock.
func IsRecoverable(err error) bool {
	if errors.Is(err, zk.ErrClosed) {
		// zk.ErrClosed normally means that the member was closed, which is
		// permanent. But the error can also come from a user's function that
		// was canceled because it lost its lock, and that then closed a
		// resource of its own. Retry in that case. If the member really is
		// closed, the next attempt reports it.
		own, ok := errors.AsType[*Interrupted](err)
		return ok && errors.Is(own, zk.ErrClosed) && errors.Is(err, ErrLost)
	}
	return SessionOver(err) || errors.Is(err, ErrLost) || errors.Is(err, ErrBroken) || errors.Is(err, zk.ErrSuspended)
}

// SessionOver reports whether err means that the session can no longer write.
// Either the session has ended, which deletes all of its ephemeral znodes, or
// it is a fenced session whose Held has ended.
func SessionOver(err error) bool {
	return errors.Is(err, zk.ErrSessionExpired) || errors.Is(err, zk.ErrSessionMoved) ||
		errors.Is(err, zk.ErrClosed) || errors.Is(err, zk.ErrRolledBack)
}

// Undecodable returns the DecodeError for z.
func Undecodable(z zk.Znode, err error) error {
	return &DecodeError{Path: z.Path, Zxid: z.Stat.Mzxid, Err: err}
}
