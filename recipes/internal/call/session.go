// SPDX-License-Identifier: Apache-2.0

package call

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/fault"
)

// EachSession is like OnSession, for a function that blocks while it waits for
// something. It passes fn's error through fault.EndOfWait, so that a canceled
// wait does not look like an outage.
func EachSession(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	return OnSession(ctx, src, op, path, func(s *zk.Session) error { return fault.EndOfWait(ctx, s, fn(s)) })
}

// OnSession calls fn with the current session of src, and returns the error
// from the last call to fn.
//
// If fn fails because its session has ended, OnSession calls fn again with the
// next session, provided that a retry is safe. A retry is safe if fn's write
// was certainly not applied, or if fn marked its error with Repeatable. There
// is a next session only if src can open one, which a *zk.Member can and a
// *zk.Session cannot.
func OnSession(ctx context.Context, src zk.SessionSource, op, path string, fn func(s *zk.Session) error) error {
	s, err := Session(ctx, src, op, path)
	for err == nil {
		err = fn(s)
		_, again := errors.AsType[repeatableError](err)
		if !again && (!fault.SessionOver(err) || zk.MaybeApplied(err)) {
			return err
		}
		next, gone := src.Session(ctx)
		if gone != nil && ctx.Err() != nil && errors.Is(gone, ctx.Err()) {
			return fault.CheckContext(ctx, op, path) // ctx was done before a new session opened
		}
		if gone != nil || next == s {
			return err
		}
		s, err = next, nil
	}
	return err
}

// WriteDetached makes a write that releases something that would not be cleaned
// up when the session ends. The write has no deadline, and is repeated on each
// new session of src until its result is known.
//
// If an ACL denies the write, WriteDetached returns that error, but keeps
// retrying in the background.
func WriteDetached(src zk.SessionSource, op, path string, write func(context.Context, *zk.Session) error) error {
	err := AwaitWrite(src, op, path, write)
	if fault.NoAuth(err) {
		go AwaitWrite(src, op, path, func(ctx context.Context, s *zk.Session) error {
			s.Logger().Warn(RefusedRemoval, "path", path, "err", err)
			return RetryWhileDenied(ctx, s, func() error { return write(ctx, s) })
		})
	}
	return err
}

// AwaitWrite calls write without a deadline, and repeats it on each new session
// of src until its result is known. Unlike WriteDetached, it does not retry if
// an ACL denies the write.
func AwaitWrite(src zk.SessionSource, op, path string, write func(context.Context, *zk.Session) error) error {
	// Use a cancelable context. If too many writes are pending, a write with
	// such a context waits, whereas one with context.Background would fail.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	return OnSession(ctx, src, op, path, func(s *zk.Session) error { return Repeatable(write(ctx, s)) })
}

// Repeatable marks the error of a write as safe for OnSession to retry on the
// next session, even though the write may have been applied. Use it if the
// write's effect disappears with the session, or if the next attempt can detect
// that effect.
//
// The mark matters on a client. If a client's session expires while a write is
// in flight, the client never learns whether the write was applied. Without a
// retry, the write's error would end a call that is meant to continue across
// sessions.
func Repeatable(err error) error {
	if fault.SessionOver(err) && zk.MaybeApplied(err) {
		return repeatableError{err}
	}
	return err
}

type repeatableError struct{ error }

func (e repeatableError) Unwrap() error { return e.error }

// Session validates ctx, src and path, and returns the current session of src.
// A recipe's methods call it before they read or write the tree.
func Session(ctx context.Context, src zk.SessionSource, op, path string) (*zk.Session, error) {
	if err := fault.CheckContext(ctx, op, path); err != nil {
		return nil, err
	}
	switch src {
	// *zk.Remote is deliberately missing from this list, because mentioning the
	// type would link the client into every program. A nil *zk.Remote returns
	// an error by itself.
	case nil, (*zk.Member)(nil), (*zk.Session)(nil):
		return nil, fault.BadArgument(op, path, "nil session source")
	}
	if err := zk.ValidPath(path); err != nil {
		return nil, err
	}
	return src.Session(ctx)
}

// SessionReplaced reports whether err means that a session has ended, and src
// is able to provide a new session. It also returns true if src fails to
// provide one only because ctx is done.
func SessionReplaced(ctx context.Context, src zk.SessionSource, err error) bool {
	if !fault.SessionOver(err) || errors.Is(err, zk.ErrRolledBack) {
		return false
	}
	_, err = src.Session(ctx)
	return err == nil || ctx.Err() != nil && errors.Is(err, ctx.Err())
}

// LabelOf returns the default data for a znode that represents session s, such
// as a lock contender or a claim. The label consists of the member's ID and the
// session's ID. A client has no member, so its label has the machine's host
// name instead.
func LabelOf(s *zk.Session) []byte {
	if m := s.Member(); m != nil {
		return fmt.Appendf(nil, "%s %v", m.ID(), s.ID())
	}
	return fmt.Appendf(nil, "%s %v", hostLabel(), s.ID())
}

// hostLabel returns the machine's host name. The name is cached, so that it is
// not looked up for every claim.
var hostLabel = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	return cmp.Or(host, "client")
})
