// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

var (
	// ErrLost means that a Held has ended, and its holder did not release it. It
	// wraps the cause: zk.ErrSuspended, zk.ErrSessionExpired, zk.ErrClosed, or
	// zk.ErrNoNode if another client has deleted the znode. For a TimedLease it is
	// zk.ErrNoAuth if an ACL hides who holds it now.
	ErrLost = errors.New("recipes: lock or leadership lost")

	// ErrReleased means that the holder has released the Held.
	ErrReleased = errors.New("recipes: lock or leadership released")

	// ErrNotAcquired means that another contender holds the lock or lease, or
	// waits for it. No znode of the attempt is left.
	ErrNotAcquired = errors.New("recipes: held by another client")

	// ErrBroken means that another client, such as an operator, has deleted a znode of this recipe.
	ErrBroken = errors.New("recipes: znode removed by another client")

	// ErrMismatch means that others use a znode of this recipe differently, for
	// example with another layout, count or step, or that one is in the way which
	// no session owns, so that it stays until it is deleted.
	ErrMismatch = errors.New("recipes: znode used differently by another client")

	// ErrNoLeader means that the election has no leader.
	ErrNoLeader = errors.New("recipes: no leader")

	// ErrNotOwner means that a request has not reached the owner of its key, and
	// that it is safe to send it again. See Partitioner.Route.
	ErrNotOwner = errors.New("recipes: not the owner of the key")

	// ErrGiveUp makes Queue.Work fail a job at once, without retries, if the error
	// of its function wraps it. A job that a shutdown has cut off is released instead.
	ErrGiveUp = errors.New("recipes: job given up")

	// ErrOverflow means that a counter's encoding has no room for the value. Nothing has changed.
	ErrOverflow = errors.New("recipes: counter overflow")
)

// DecodeError says that a codec has refused stored bytes, or that they do not
// have the form that the recipe writes. They stay where they are.
type DecodeError struct {
	Path string  // of the znode
	Zxid zk.Zxid // of the write that stored the bytes
	Err  error   // the codec's; it may wrap ErrMismatch
}

// Error names the path and the zxid.
func (e *DecodeError) Error() string {
	return fmt.Sprintf("recipes: cannot decode %s as of %v: %v", e.Path, e.Zxid, e.Err)
}

// Unwrap returns the codec's error.
func (e *DecodeError) Unwrap() error { return e.Err }

// preferContextError returns ctx's error in place of err if ctx is done, unless
// err already wraps it or says that the session is over.
func preferContextError(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil && !sessionOver(err) && !errors.Is(err, ctx.Err()) {
		return wait.Cause(ctx)
	}
	return err
}

// endOfWait is preferContextError for a call that waits for other instances. A
// session says zk.ErrUnavailable whenever a context ends one of its reads or
// watches. endOfWait keeps that code only if the session has indeed lost touch
// with the quorum.
func endOfWait(ctx context.Context, s *zk.Session, err error) error {
	if zk.MaybeApplied(err) {
		return err
	}
	err = preferContextError(ctx, err)
	e, ok := err.(*zk.Error)
	if !ok || ctx.Err() == nil || e.Code != zk.ErrUnavailable || s.Stale() {
		return err
	}
	if errors.Is(err, zk.ErrTimeout) {
		return &zk.Error{Op: e.Op, Path: e.Path, Code: zk.ErrTimeout, Err: wait.Cause(ctx)}
	}
	return wait.Cause(ctx)
}

// Ended reports whether err only says that ctx is done, as in a graceful
// shutdown. There is nothing to log then. This includes errors which add that
// the call was still waiting for another holder, or for a quorum. It is false
// for nil.
func Ended(ctx context.Context, err error) bool {
	return ctx != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) && !hasOtherCause(err, context.Cause(ctx))
}

// hasOtherCause reports whether err wraps anything besides the end of a context
// and the errors that say what the call was waiting for.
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

func badArgument(op, path, why string) error {
	return &zk.Error{Op: op, Path: path, Code: zk.ErrBadArguments, Err: errors.New(why)}
}

func opError(op, path string, code zk.Code) error { return &zk.Error{Op: op, Path: path, Code: code} }

// unknownOutcome is the error of a write whose caller stopped waiting.
func unknownOutcome(ctx context.Context, op, path string) error {
	return &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, MaybeApplied: true, Err: wait.Cause(ctx)}
}

// checkContext rejects a nil or finished context, so that such a call has no
// effect (E10). Calls that release something do not use it.
func checkContext(ctx context.Context, op, path string) error {
	if ctx == nil {
		return badArgument(op, path, "nil context")
	}
	if ctx.Err() != nil {
		return &zk.Error{Op: op, Path: path, Code: zk.ErrUnavailable, Err: wait.Cause(ctx)}
	}
	return nil
}

// noNode reports whether err says that there is no such znode.
func noNode(err error) bool { return errors.Is(err, zk.ErrNoNode) }

// overLimit reports whether a write was refused for what it would store, so that
// a smaller one may succeed.
func overLimit(err error) bool { return noRoom(err) || errors.Is(err, zk.ErrTooLarge) }

// noRoom reports whether a full tree or a quota has refused a write.
func noRoom(err error) bool {
	return errors.Is(err, zk.ErrNoSpace) || errors.Is(err, zk.ErrQuotaExceeded)
}
