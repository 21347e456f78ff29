// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"sync"

	"github.com/zk/zk"
)

// Barrier blocks all callers of Wait while it is set.
//
// Layout: the barrier is the znode PATH itself, as in Curator, kazoo and
// ZooKeeper's recipes.
//
// Cost: one write to set it, with a local read if it is up already, and one to
// lift it. Wait takes one round trip, so that it sees a barrier that was set
// anywhere before the call, and one local watch. Lifting wakes all waiters.
//
// A barrier has no owner: any call of Lift lifts it. Unless it is Ephemeral, it
// outlives the process that set it. It does not stop callers that have already
// passed Wait.
type Barrier struct {
	_ noCopy

	Session   zk.SessionSource
	Path      string
	Ephemeral bool // the barrier goes with the session that has set it; a barrier that is already up does not change

	warnOnce sync.Once // warns that the barrier has children
}

// NewBarrier returns a barrier at path.
func NewBarrier(s zk.SessionSource, path string) *Barrier { return &Barrier{Session: s, Path: path} }

// Set puts the barrier up. It returns nil if it is already up. Errors: those of
// every write.
func (b *Barrier) Set(ctx context.Context) error {
	mode := zk.Persistent
	if b.Ephemeral {
		mode = zk.Ephemeral
	}
	return onSession(ctx, b.Session, "set barrier", b.Path, func(s *zk.Session) error {
		return ensurePath(ctx, s, b.Path, mode)
	})
}

// Lift takes the barrier down, even if another process set it. It returns nil
// if the barrier is already down. If ctx is already done, Lift still tries for
// one second. Errors: those of every write, and zk.ErrNotEmpty if the barrier
// has children.
func (b *Barrier) Lift(ctx context.Context) error {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	err := onSession(ctx, b.Session, "lift barrier", b.Path, func(s *zk.Session) error {
		return s.Delete(ctx, b.Path, zk.AnyVersion)
	})
	if noNode(err) {
		return nil
	}
	return err
}

// Wait returns nil once the barrier was down at some moment after the call
// began, even if it has been set again since. If there are znodes below the
// barrier, Lift fails, and the log says so once. Errors: ctx's, and that of a
// *zk.Session if it ends.
func (b *Barrier) Wait(ctx context.Context) error {
	return eachSession(ctx, b.Session, "wait at barrier", b.Path, func(s *zk.Session) error { return b.wait(ctx, s) })
}

func (b *Barrier) wait(ctx context.Context, s *zk.Session) error {
	if err := s.Sync(ctx); err != nil {
		return err
	}
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		_, st, changed, err := s.GetW(watching, b.Path)
		if noNode(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if st.NumChildren > 0 { // the znode may be only their parent, not a barrier
			b.warnOnce.Do(func() {
				s.Logger().Warn("a barrier cannot be lifted while it has children", "path", b.Path)
			})
		}
		if ev := <-changed; ev.Type == zk.EventDeleted {
			return nil
		}
	}
}

// Do sets the barrier, calls fn, and lifts the barrier, even if fn panics or
// ctx is done. For the last step it waits at most 10 s. The error joins those
// of fn and of Lift. It also lifts a barrier that was up before. If the process
// may die in fn, set Ephemeral.
func (b *Barrier) Do(ctx context.Context, fn func(ctx context.Context) error) (err error) {
	if fn == nil {
		return badArgument("set barrier", b.Path, "nil function")
	}
	if err = b.Set(ctx); err != nil && !zk.MaybeApplied(err) {
		return err
	}
	defer func() { err = errors.Join(err, withTimeout(closeTimeout, b.Lift)) }()
	if err != nil {
		return err
	}
	return fn(ctx)
}
