// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"strconv"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/shutdown"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// Latch is a distributed count-down latch. [Latch.Wait] blocks until
// [Latch.CountDown] has been called Count times in total, by any processes. For
// example, three instances can wait until all of them are ready:
//
//	ready := recipes.NewLatch(m, "/app/ready/"+run, 3)
//	if _, err := ready.CountDown(ctx); err != nil {
//		return err
//	}
//	return ready.Wait(ctx)
//
// A latch does not record who has counted down. If a process dies before it
// calls CountDown, the waiters stay blocked, and if a process repeats its work,
// it is counted twice. Use a [DoubleBarrier] if that matters.
//
// Use a new path for each run of your program, and the same path in all
// processes of that run. Otherwise the counts of an earlier run open the latch
// too soon.
//
// If your program exits after the latch has opened, stop the member with
// [zk.Member.Shutdown], which gives the other waiters a second to pass.
//
// # Cost
//
// CountDown costs one write, and one more for each conflict with another
// caller. Each CountDown wakes all waiters. Wait costs one round trip, plus one
// write if the latch's znode does not exist yet. Wait also sets one local
// watch. That watch covers both data and children, so [zk.Stats] counts it as
// two.
//
// # Znodes
//
// The first caller creates the znode PATH, which holds the remaining count as
// decimal text. The znode remains after the count has reached zero, so delete
// it if you want to use the path again.
//
// A Latch writes a plus sign before the count, as in "+3", unless another
// program stored the first count without one. The sign means that the znode's
// version equals the number of times that CountDown has decremented the count.
// Each Latch then compares that version with its own Count field, so a new
// release of your program can use a different Count.
//
// PATH-lock is a wait queue that CountDown uses after conflicts. It is empty at
// other times.
type Latch struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	// Count is the number of CountDown calls that open the latch, and must be 0
	// or more. Each Latch compares the calls made so far with its own Count, so
	// a new release of your program may change Count without losing the earlier
	// calls.
	Count int
}

// NewLatch returns a latch at path that opens after count calls of CountDown.
func NewLatch(src zk.SessionSource, path string, count int) *Latch {
	return &Latch{Session: src, Path: path, Count: count}
}

var errNoCount = errors.New("not a count")

func (l *Latch) begin(ctx context.Context, op string) (*zk.Session, error) {
	if l.Count < 0 {
		return nil, fault.BadArgument(op, l.Path, "the count is negative")
	}
	return call.Session(ctx, l.Session, op, l.Path)
}

// remaining returns how many more calls of CountDown are needed to open the
// latch, given its znode z.
func (l *Latch) remaining(z zk.Znode) (int, error) {
	if cas.Unwritten(z.Stat) || z.Stat.Version == 0 && z.Data == "" {
		return l.Count, nil
	}
	n, err := strconv.Atoi(z.Data)
	if err == nil && n < 0 {
		err = errNoCount
	}
	if err != nil {
		return 0, fault.Undecodable(z, err)
	}
	if z.Data[0] == '+' {
		return max(l.Count-int(z.Stat.Version), 0), nil
	}
	if n > l.Count {
		return 0, ErrMismatch
	}
	return n, nil
}

// text returns the znode data for a remaining count of n.
func (l *Latch) text(n int) []byte { return strconv.AppendInt([]byte("+"), int64(n), 10) }

// CountDown decrements the count, and returns the remaining count. It does
// nothing if the count is already zero.
//
// CountDown returns [ErrMismatch] if another program has stored a count that is
// higher than Count. Such a count is recognized by its lack of a leading plus
// sign (see [Latch]). CountDown returns a [*DecodeError] if the znode's data is
// not a count, and can also return the usual write errors. After an error, the
// call has not decremented the count, unless [zk.MaybeApplied] reports that the
// outcome is unknown.
func (l *Latch) CountDown(ctx context.Context) (remaining int, err error) {
	s, err := l.begin(ctx, "count down")
	if err != nil {
		return 0, err
	}
	var counted bool
	err = cas.ChangeOn(ctx, l.Session, "count down", l.Path, func(z zk.Znode) ([]byte, bool, error) {
		n, err := l.remaining(z)
		counted = err == nil && n > 0
		if !counted {
			remaining = 0
			return nil, false, err
		}
		remaining = n - 1
		// If the stored count has no leading +, do not add one, because the
		// version of such a znode is not the number of count-downs.
		if z.Data != "" && z.Data[0] != '+' {
			return l.text(remaining)[1:], true, nil
		}
		return l.text(remaining), true, nil
	})
	if err != nil {
		return 0, err
	}
	// Tell the member that the latch may have opened, so that a graceful
	// shutdown of the member gives the waiters time to pass. Do so even if the
	// count has not reached zero yet, because it might reach zero before this
	// process calls Wait.
	if counted {
		shutdown.Of(s.Context()).BarrierOpened()
	}
	return remaining, nil
}

// Wait blocks until the count is zero, and then returns nil. It can fail in
// these ways:
//
//   - Wait returns the context's error if ctx is done.
//   - It returns the session's error if Session is a [*zk.Session] and that
//     session ends.
//   - It returns [ErrBroken] if another client deletes the latch's znode.
//   - It returns [ErrMismatch] or a [*DecodeError] in the same cases as
//     [Latch.CountDown].
//   - It can return the usual write errors, because it creates the znode if it
//     is missing.
func (l *Latch) Wait(ctx context.Context) error {
	if _, err := l.begin(ctx, "wait at latch"); err != nil {
		return err
	}
	return call.OnSession(ctx, l.Session, "wait at latch", l.Path, func(s *zk.Session) error { return l.wait(ctx, s) })
}

func (l *Latch) wait(ctx context.Context, s *zk.Session) error {
	// Use a linearizable read, because a member that lags may still show an
	// earlier latch at the same path.
	z, err := cas.Peek(ctx, s, l.Path, zk.Linearizable)
	if err != nil {
		return err
	}
	if z.Stat.Czxid == 0 {
		_, err := s.Create(ctx, l.Path, l.text(l.Count), zk.Persistent|zk.Parents)
		if err != nil && !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
	}
	atFirst, _ := l.remaining(z)
	var latch zk.Zxid // the czxid first seen, to detect that the znode was deleted and created again
	for z, err := range call.LogLockouts(s, l.Path, s.WatchValue(ctx, l.Path)) {
		if err != nil {
			return fault.EndOfWait(ctx, s, err)
		}
		if latch == 0 {
			latch = z.Stat.Czxid
		}
		if latch == 0 || z.Stat.Czxid != latch {
			return ErrBroken
		}
		n, err := l.remaining(z)
		if err != nil {
			return err
		}
		if n == 0 {
			break
		}
	}
	if atFirst > 0 {
		shutdown.Of(s.Context()).BarrierOpened()
	}
	return nil
}
