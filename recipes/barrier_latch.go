// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"strconv"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
)

// Latch is a count-down latch. It blocks all waiters until something has
// happened a number of times, in any process.
//
// Layout: the znode PATH itself, with the remaining count as decimal text. If
// the text begins with a +, the znode's version is the number of counts so far,
// and a new release may have another Count. The first user creates it. It stays
// when the count has reached zero: delete it to use the path again. PATH-lock
// is a wait queue that [Latch.CountDown] uses after conflicts, and otherwise empty.
//
// Cost: CountDown is one write, and one more for each conflict with others.
// Wait is one round trip, one local watch, which [zk.Stats] counts as two, and a
// write if the latch is new. Each count wakes all waiters.
//
// A latch cannot tell who has counted. If a process dies before it has counted,
// the waiters stay blocked. If it does its work again, it counts again. If that
// matters, use a [DoubleBarrier].
//
// Give each run of your program its own path, or the counts of an earlier run open
// the latch too soon. If the program exits after the latch, end it with
// [zk.Member.Shutdown], which gives the other waiters a second to pass.
type Latch struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	// Count is the initial count, 0 or more. Each user follows its own, so a new
	// release may give another: earlier counts still count.
	Count int
}

// NewLatch returns a latch at path that opens after count calls of CountDown.
func NewLatch(s zk.SessionSource, path string, count int) *Latch {
	return &Latch{Session: s, Path: path, Count: count}
}

var errNoCount = errors.New("not a count")

func (l *Latch) begin(ctx context.Context, op string) (*zk.Session, error) {
	if l.Count < 0 {
		return nil, badArgument(op, l.Path, "the count is negative")
	}
	return session(ctx, l.Session, op, l.Path)
}

// remaining reads the count.
func (l *Latch) remaining(z zk.Znode) (int, error) {
	if unwritten(z.Stat) || z.Stat.Version == 0 && z.Data == "" {
		return l.Count, nil
	}
	n, err := strconv.Atoi(z.Data)
	if err == nil && n < 0 {
		err = errNoCount
	}
	if err != nil {
		return 0, &DecodeError{z.Path, z.Stat.Mzxid, err}
	}
	if z.Data[0] == '+' {
		return max(l.Count-int(z.Stat.Version), 0), nil
	}
	if n > l.Count {
		return 0, ErrMismatch
	}
	return n, nil
}

// text returns the data that stores a count.
func (l *Latch) text(n int) []byte { return strconv.AppendInt([]byte("+"), int64(n), 10) }

// CountDown counts once, and returns the remaining count. At zero it does
// nothing. Errors: [ErrMismatch] if a count without the + is higher than Count;
// [*DecodeError] for the stored data; and those of every write. A call that
// failed can only have counted if [zk.MaybeApplied] is true.
func (l *Latch) CountDown(ctx context.Context) (remaining int, err error) {
	s, err := l.begin(ctx, "count down")
	if err != nil {
		return 0, err
	}
	var counted bool
	err = changeOn(ctx, l.Session, "count down", l.Path, func(z zk.Znode) ([]byte, bool, error) {
		n, err := l.remaining(z)
		counted = err == nil && n > 0
		if !counted {
			remaining = 0
			return nil, false, err
		}
		remaining = n - 1
		if z.Data != "" && z.Data[0] != '+' { // without the +, the version is not the number of counts
			return l.text(remaining)[1:], true, nil
		}
		return l.text(remaining), true, nil
	})
	if err != nil {
		return 0, err
	}
	if counted { // even if some remains: the last count may come before this process calls Wait
		wait.BarrierOpened(s.Context())
	}
	return remaining, nil
}

// Wait returns nil once the count is zero. Errors: ctx's; that of a [*zk.Session]
// if it ends; [ErrBroken] if another client deletes the latch; [ErrMismatch] and
// [*DecodeError] as for [Latch.CountDown]; and those of a write.
func (l *Latch) Wait(ctx context.Context) error {
	if _, err := l.begin(ctx, "wait at latch"); err != nil {
		return err
	}
	return onSession(ctx, l.Session, "wait at latch", l.Path, func(s *zk.Session) error { return l.wait(ctx, s) })
}

func (l *Latch) wait(ctx context.Context, s *zk.Session) error {
	// This member may still have an earlier latch at the same path, so read
	// from the leader.
	z, err := peek(ctx, s, l.Path, zk.Linearizable)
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
	var latch zk.Zxid // the czxid first seen, to notice a latch that was created again
	for z, err := range logLockouts(s, l.Path, s.WatchValue(ctx, l.Path)) {
		if err != nil {
			return endOfWait(ctx, s, err)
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
		wait.BarrierOpened(s.Context())
	}
	return nil
}
