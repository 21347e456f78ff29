// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/zk/zk"
)

// eachSession is onSession for a function that waits. It passes fn's error
// through endOfWait, so that a canceled wait does not look like an outage.
func eachSession(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	return onSession(ctx, src, op, path, func(s *zk.Session) error { return endOfWait(ctx, s, fn(s)) })
}

// onSession calls fn with a session of src. If that session ends and fn's write
// was not applied or is repeatable, it calls fn again with the next one: a
// *zk.Member opens one, a *zk.Session does not. It returns fn's last error.
func onSession(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	s, err := session(ctx, src, op, path)
	for err == nil {
		err = fn(s)
		if _, again := errors.AsType[repeatableError](err); !again && (!sessionOver(err) || zk.MaybeApplied(err)) {
			return err
		}
		next, gone := src.Session(ctx)
		if gone != nil && ctx.Err() != nil && errors.Is(gone, ctx.Err()) {
			return checkContext(ctx, op, path) // ctx ended before a new session opened
		}
		if gone != nil || next == s {
			return err
		}
		s, err = next, nil
	}
	return err
}

// writeDetached makes a write that gives back something which outlives sessions.
// It has no deadline, and repeats the write on each session of src until it has
// an answer. If an ACL refuses the write, it returns that error, and keeps trying in
// the background.
func writeDetached(src zk.SessionSource, op, path string, write func(context.Context, *zk.Session) error) error {
	err := awaitWrite(src, op, path, write)
	if noAuth(err) {
		go awaitWrite(src, op, path, func(ctx context.Context, s *zk.Session) error {
			s.Logger().Warn(refusedRemoval, "path", path, "err", err)
			return outlastRefusal(ctx, s, func() error { return write(ctx, s) })
		})
	}
	return err
}

// awaitWrite is one attempt of writeDetached.
func awaitWrite(src zk.SessionSource, op, path string, write func(context.Context, *zk.Session) error) error {
	// A context that can be canceled makes the write wait, and not fail, if too many are pending.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	return onSession(ctx, src, op, path, func(s *zk.Session) error { return repeatable(write(ctx, s)) })
}

// repeatable marks the error of a write that may be made again on the next
// session, whether or not it was applied: its effect ends with the session, or
// the next attempt finds it. A client never learns the outcome of a write that was
// under way when its session expired, and that must not end what outlives sessions.
func repeatable(err error) error {
	if sessionOver(err) && zk.MaybeApplied(err) {
		return repeatableError{err}
	}
	return err
}

type repeatableError struct{ error }

func (e repeatableError) Unwrap() error { return e.error }

// session checks ctx, src and path, and returns the current session of src.
// Every call of a recipe begins with it.
func session(ctx context.Context, src zk.SessionSource, op, path string) (*zk.Session, error) {
	if err := checkContext(ctx, op, path); err != nil {
		return nil, err
	}
	switch src {
	// A nil *zk.Remote returns its own error. Naming that type here would link the
	// client into every program.
	case nil, (*zk.Member)(nil), (*zk.Session)(nil), (*Tree)(nil):
		return nil, badArgument(op, path, "nil session source")
	}
	if err := zk.ValidPath(path); err != nil {
		return nil, err
	}
	return src.Session(ctx)
}

// sessionOver reports whether err says that the session can write no more: it
// has ended, with all its ephemerals, or the Held that fences it has ended.
func sessionOver(err error) bool {
	return errors.Is(err, zk.ErrSessionExpired) || errors.Is(err, zk.ErrSessionMoved) ||
		errors.Is(err, zk.ErrClosed) || errors.Is(err, zk.ErrRolledBack)
}

// sessionReplaced reports whether err says that the session is over while src
// has another, or would have one if ctx were not done.
func sessionReplaced(ctx context.Context, src zk.SessionSource, err error) bool {
	if !sessionOver(err) || errors.Is(err, zk.ErrRolledBack) {
		return false
	}
	_, err = src.Session(ctx)
	return err == nil || ctx.Err() != nil && errors.Is(err, ctx.Err())
}

// labelOf returns the default data of a znode that stands for a session: the id
// of its member and its own. A client has no member, so it names its host.
func labelOf(s *zk.Session) []byte {
	if m := s.Member(); m != nil {
		return fmt.Appendf(nil, "%s %v", m.ID(), s.ID())
	}
	return fmt.Appendf(nil, "%s %v", hostLabel(), s.ID())
}

// hostLabel returns the host's name. It reads it once, and not for each claim.
var hostLabel = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return cmp.Or(host, "client")
})
