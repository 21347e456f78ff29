// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// Semaphore limits how many callers can do something at the same time, across
// all instances. It has Limit units, and a caller acquires one or more of them.
// Each unit that is held is called a lease, which is not the same as the lease
// of a session.
//
//	downloads := recipes.NewSemaphore(m, "/app/downloads", 3)
//	err := recipes.Do(ctx, downloads.Acquire, func(ctx context.Context, h *recipes.Held) error {
//		return download(ctx) // ctx is canceled if the unit is lost
//	})
//
// Concurrent callers cannot exceed a Semaphore's limit, because the ensemble
// checks the limit in the same transaction that acquires a unit. The number of
// held units therefore never exceeds the limit that the most recent acquisition
// was checked against.
//
// Waiters are served in arrival order. A later waiter never takes units that an
// earlier waiter needs, even if the later waiter asks for fewer. If enough
// units are free for several waiters, those waiters acquire them together.
//
// # Cost
//
// Acquiring takes one write if enough units are free and nobody is waiting, and
// two writes if the caller has to wait. Releasing takes one write. Reads are
// local on an ensemble member, and cost a round trip each on a client. A
// [Semaphore.TryAcquire] that gets no unit costs one round trip and no write.
//
// The first waiter sets three watches, and every other waiter sets two. A
// release wakes only the first waiter. That waiter then takes its units in one
// write. If enough units are left for the waiters behind it, the same write
// wakes them too.
//
// # Znodes
//
// A Semaphore uses these znodes:
//
//   - PATH stores the limit as decimal text, as in kazoo's Semaphore. The first
//     caller to use the semaphore writes the limit. Curator creates PATH
//     without data, so a Semaphore also writes the limit if it finds the data
//     empty.
//   - PATH/leases/_c_UUID-lease-SEQ is an ephemeral znode for each unit that is
//     held. As in Curator, every child of PATH/leases counts as a lease.
//   - PATH/locks/_c_UUID-lock-SEQ is an ephemeral znode for each waiter.
//
// PATH, PATH/leases and PATH/locks are containers, which are deleted
// automatically after use. With SharedLimit, PATH is persistent instead, so
// that the stored limit is not deleted while nobody uses the semaphore.
// Creating the persistent PATH costs the first user one more write, and
// [Semaphore.SetLimit] may add the child PATH/keep.
//
// # Sharing a semaphore with Curator or kazoo
//
// Curator's InterProcessSemaphoreV2 has the same layout, and can use the same
// path. kazoo's Semaphore keeps its leases elsewhere, so it must not share a
// path with this Semaphore.
type Semaphore struct {
	_ noCopy

	Session zk.SessionSource
	Path    string

	// Limit is how many units may be held at the same time, and must be at
	// least 1. All users of the semaphore should set the same Limit. If their
	// limits differ, for example during a rolling deploy, each user applies its
	// own, so the number of held units never exceeds the higher limit.
	//
	// With SharedLimit, Limit is only the initial value, which is stored if the
	// tree has no limit yet. It may then be 0, which means that you have to
	// call SetLimit before you acquire a unit.
	Limit int

	// SharedLimit makes the semaphore use the limit that is stored in the tree,
	// which SetLimit can change at run time. A change also applies to callers
	// that are already waiting. All users of the semaphore must set SharedLimit
	// to the same value.
	SharedLimit bool

	// Data is stored in each lease, and describes the holder to callers of
	// Holders. The default consists of the ID of the local ensemble member and
	// the ID of the session. A client has no local member, so it uses its host
	// name instead of a member's ID.
	Data []byte
}

// NewSemaphore returns a Semaphore with limit units on the given path. Give all
// users of the path the same limit, because each user applies its own.
func NewSemaphore(src zk.SessionSource, path string, limit int) *Semaphore {
	return &Semaphore{Session: src, Path: path, Limit: limit}
}

func (m *Semaphore) locks() string { return zkpath.Join(m.Path, layout.SemaphoreWaiters) }

func (m *Semaphore) leases() string { return zkpath.Join(m.Path, layout.SemaphoreLeases) }

// waitQueue returns the semaphore's waiting rule: a waiter waits for all
// earlier waiters.
func (m *Semaphore) waitQueue() contend.WaitQueue {
	return contend.WaitQueue{Blocks: layout.Lock.Contends}
}

// Acquire blocks until the caller holds one unit or ctx is done. If it fails,
// any lease or place in the wait queue that it created is removed in the
// background.
//
// Besides the errors of [Lock.Acquire], Acquire can fail in these ways:
//
//   - Acquire returns a [*DecodeError] that wraps [ErrMismatch] if the data of
//     the znode at the semaphore's Path is not a valid limit.
//   - It returns ErrMismatch if the semaphore's units are taken up by znodes in
//     PATH/leases that are not ephemeral. No session owns such znodes, so their
//     units would never be released.
func (m *Semaphore) Acquire(ctx context.Context) (*Held, error) { return m.AcquireN(ctx, 1) }

// AcquireN is like [Semaphore.Acquire], but acquires n units. It takes all of
// them atomically, so the caller never holds only some, and they are released
// together.
//
// n must be at least 1. Without SharedLimit, n must also be at most Limit. With
// SharedLimit, n may exceed the current limit. AcquireN then waits until the
// limit is raised far enough, and all later callers wait behind it.
//
// All units are acquired in one transaction with an operation for each unit, so
// AcquireN fails with [zk.ErrTooLarge] if n is close to [zk.Config.MaxTxnOps].
func (m *Semaphore) AcquireN(ctx context.Context, n int) (_ *Held, err error) {
	s, err := m.check(ctx, "acquire", n)
	if err != nil {
		return nil, err
	}
	defer endWait(ctx, beginWait(s, m.Path), &err)
	for {
		t, err := m.readState(ctx, s)
		if err != nil {
			return nil, fault.PreferContextError(ctx, err)
		}
		c, err := m.enterFree(ctx, s, t, n)
		if err == nil && c != nil {
			r, err := c.AwaitGrant(ctx)
			return heldOrRemove(c, r, err)
		}
		if err != nil && !cas.IsConflict(err) {
			return nil, err
		}
		c, err = contend.Create(ctx, s, slices.Concat(t.steps, []zk.Op{m.waiterOp(s, n)})...)
		if cas.IsConflict(err) {
			continue // the stored limit has changed since it was read
		}
		if err != nil {
			return nil, err
		}
		return (&semaphoreWaiter{m: m, c: c, n: n}).wait(ctx)
	}
}

// TryAcquire is like [Semaphore.Acquire], but does not wait. It returns
// [ErrNotAcquired] if others hold all units or if anyone is waiting, and
// [ErrMismatch] in the same cases as Acquire. In these cases the call leaves no
// znode behind, and does not create one in the background after it has
// returned.
func (m *Semaphore) TryAcquire(ctx context.Context) (*Held, error) {
	s, err := m.check(ctx, "try acquire", 1)
	if err != nil {
		return nil, err
	}
	for current := false; ; {
		t, err := m.readState(ctx, s)
		if err != nil {
			return nil, fault.PreferContextError(ctx, err)
		}
		if t.waiting > 0 {
			return m.tryQueued(ctx, s)
		}
		c, err := m.enterFree(ctx, s, t, 1)
		switch {
		case err == nil && c != nil:
			r, err := c.AwaitGrant(ctx)
			return heldOrRemove(c, r, err)
		case cas.IsConflict(err):
			current = true // this member has applied the rejected write, so it is up to date
		case err != nil:
			return nil, err
		case current:
			return nil, cmp.Or(m.checkStrays(ctx, s, t, 1), ErrNotAcquired)
		default:
			if err := s.Sync(ctx); err != nil { // this member may lag, so catch up before giving up
				return nil, fault.PreferContextError(ctx, err)
			}
			current = true
		}
	}
}

// tryQueued implements TryAcquire for the case that PATH/locks has children.
// Those children are not necessarily waiters, so it tries to join the wait
// queue to find out.
func (m *Semaphore) tryQueued(ctx context.Context, s *zk.Session) (*Held, error) {
	c, err := m.waitQueue().TryJoin(ctx, s, m.locks(), m.waiterOp(s, 1))
	if err != nil {
		return nil, err
	}
	t, err := m.readState(ctx, s)
	if err == nil {
		lease, err := m.enterQueued(ctx, c, t, 1)
		if err == nil && lease != nil {
			r, err := lease.AwaitGrant(ctx)
			return heldOrRemove(lease, r, err)
		}
		if err == nil || cas.IsConflict(err) {
			err = m.checkStrays(ctx, s, t, 1)
		}
		return nil, c.GiveUp(ctx, err)
	}
	return nil, c.GiveUp(ctx, err)
}

// check returns the session for a call that takes n units, and rejects an invalid n or Limit.
func (m *Semaphore) check(ctx context.Context, op string, n int) (*zk.Session, error) {
	s, err := call.Session(ctx, m.Session, op, m.Path)
	switch {
	case err != nil:
		return nil, err
	case n < 1:
		return nil, fault.BadArgument(op, m.Path, "at least one unit must be acquired")
	case m.Limit < 0 || m.Limit == 0 && !m.SharedLimit:
		return nil, fault.BadArgument(op, m.Path, "a semaphore needs a limit of at least 1")
	case n > m.Limit && !m.SharedLimit:
		return nil, fault.BadArgument(op, m.Path, fmt.Sprintf("%d units of %d", n, m.Limit))
	}
	return s, nil
}

// waiterOp returns the operation that adds a waiter for n units to the wait
// queue.
func (m *Semaphore) waiterOp(s *zk.Session, n int) zk.Op {
	return zk.OpCreate(zkpath.Join(m.locks(), waiterPrefix(n)), contend.Data(s, m.Data),
		zk.Ephemeral|zk.Sequential|zk.Parents)
}

// semaphoreState is the state of a semaphore as read from this member's copy of
// the tree.
type semaphoreState struct {
	limit   int
	stored  zk.Zxid // the zxid of the last write to PATH
	steps   []zk.Op // operations that check that a shared limit is unchanged, or store a missing limit
	leases  int
	waiting int // the number of children of PATH/locks
}

// readState reads the limit and counts the leases and the waiters.
func (m *Semaphore) readState(ctx context.Context, s *zk.Session) (t semaphoreState, err error) {
	if t, err = m.readRoom(ctx, s); err != nil {
		return t, err
	}
	waiters, _, err := s.Exists(ctx, m.locks())
	t.waiting = waiters.NumChildren
	return t, err
}

// readRoom reads the limit and counts the leases. Unlike readState, it does not
// count the waiters.
func (m *Semaphore) readRoom(ctx context.Context, s *zk.Session) (t semaphoreState, err error) {
	if t, err = m.readLimit(ctx, s); err != nil {
		return t, err
	}
	leases, _, err := s.Exists(ctx, m.leases())
	t.leases = leases.NumChildren
	return t, err
}

// readLimit returns a semaphoreState with the limit filled in, but without
// counts of leases or waiters. If the limit is shared and PATH does not exist
// yet, readLimit creates PATH.
func (m *Semaphore) readLimit(ctx context.Context, s *zk.Session) (t semaphoreState, err error) {
	data, st, err := s.GetString(ctx, m.Path)
	absent := fault.NoNode(err)
	if err != nil && !absent {
		return t, err
	}
	switch {
	case absent || data == "":
		t.limit = m.Limit
		if t.limit == 0 {
			return t, fmt.Errorf("%w: no limit is stored at %s, and none is given", ErrMismatch, m.Path)
		}
		text := strconv.AppendInt(nil, int64(min(t.limit, math.MaxInt32)), 10)
		switch {
		case absent && m.SharedLimit:
			if err := m.createShared(ctx, s, text); err != nil && !errors.Is(err, zk.ErrNodeExists) {
				return t, err
			}
			return m.readLimit(ctx, s)
		case absent:
			t.steps = []zk.Op{zk.OpCreate(m.Path, text, zk.Container|zk.Parents)}
		default:
			t.steps = []zk.Op{zk.OpCheckCreated(m.Path, zk.Token(st.Czxid)), zk.OpSet(m.Path, text, st.Version)}
		}
	default:
		if t.limit, err = m.parse(data, st); err != nil {
			return t, err
		}
		if !m.SharedLimit {
			t.limit = m.Limit
			break
		}
		t.steps = cas.UnchangedOps(m.Path, zk.Token(st.Czxid), st.Version)
	}
	t.limit, t.stored = min(t.limit, math.MaxInt32), st.Mzxid
	return t, nil
}

// createShared creates the semaphore's znode at m.Path, as a persistent znode
// that stores a shared limit.
func (m *Semaphore) createShared(ctx context.Context, s *zk.Session, limit []byte) error {
	_, err := s.Create(ctx, m.Path, limit, zk.Persistent|zk.Parents)
	return err
}

// parse decodes a stored limit.
func (m *Semaphore) parse(data string, st zk.Stat) (limit int, err error) {
	limit, err = strconv.Atoi(strings.TrimSpace(data))
	if err == nil && limit < 0 {
		err = strconv.ErrRange
	}
	if err != nil {
		return 0, &DecodeError{Path: m.Path, Zxid: st.Mzxid, Err: fmt.Errorf("%w: %w", ErrMismatch, err)}
	}
	return limit, nil
}

// enterFree acquires n units without joining the wait queue, provided that
// enough units are free and nobody is waiting. Otherwise it returns nil, nil.
func (m *Semaphore) enterFree(ctx context.Context, s *zk.Session, t semaphoreState, n int) (*contend.Contender, error) {
	if t.waiting > 0 || t.leases > t.limit-n {
		return nil, nil
	}
	return m.enter(ctx, s, n, slices.Concat(t.steps, []zk.Op{
		zk.OpCheckChildren(m.locks(), zk.Equal, 0), m.capacity(t, n),
	}))
}

// enterQueued acquires n units for the waiter c, which must be first in the
// wait queue or have received an invitation. One transaction deletes c's znode
// and creates the n leases. If too few units are free, enterQueued returns nil,
// nil.
func (m *Semaphore) enterQueued(
	ctx context.Context, c *contend.Contender, t semaphoreState, n int,
) (*contend.Contender, error) {
	if t.leases > t.limit-n {
		return nil, nil
	}
	return m.enter(ctx, c.Session, n, slices.Concat(t.steps, []zk.Op{m.capacity(t, n)}, c.DeleteOps()))
}

// capacity returns a guard that fails unless n units are free under the limit
// t.limit. The transaction must run the operations in t.steps before this
// guard, because those operations check that the limit still applies.
func (m *Semaphore) capacity(t semaphoreState, n int) zk.Op {
	return zk.OpCheckChildren(m.leases(), zk.LessEq, t.limit-n)
}

func (m *Semaphore) enter(ctx context.Context, s *zk.Session, n int, steps []zk.Op) (*contend.Contender, error) {
	for range n {
		steps = append(steps,
			zk.OpCreate(zkpath.Join(m.leases(), contend.Prefix(layout.Lease, contend.Curator)), contend.Data(s, m.Data),
				zk.Ephemeral|zk.Sequential|zk.Parents))
	}
	return contend.CreateN(ctx, s, n, steps...)
}

// checkStrays returns an error if n units can never become free, even after all
// holders have released theirs. That happens when PATH/leases has too many
// stray children, meaning znodes that no session owns.
func (m *Semaphore) checkStrays(ctx context.Context, s *zk.Session, t semaphoreState, n int) error {
	if t.limit < n {
		return nil
	}
	return call.CheckStrays(ctx, s, m.leases(), t.leases, t.limit-n, func(name string) bool {
		st, found, err := s.Exists(ctx, zkpath.Join(m.leases(), name))
		return err == nil && found && st.EphemeralOwner == 0
	})
}

// SetLimit changes the limit that is stored in the tree to n, which must be 0
// or more. Raising the limit lets waiters acquire the additional units.
// Lowering it takes no units away from their holders, but nobody can acquire
// more until enough have been released.
//
// If the semaphore's path was first used without SharedLimit, the znode PATH is
// a container, which would be deleted with the limit once it has no children.
// SetLimit cannot see that, so if PATH exists, it creates the child PATH/keep.
// If that write is rejected, SetLimit logs a warning. Otherwise the limit
// remains until you delete PATH with [zk.Session.DeleteTree].
//
// SetLimit costs one write and one read, and one more write if it creates a
// znode. It returns [zk.ErrBadArguments] unless SharedLimit is set, and can
// return the usual write errors.
func (m *Semaphore) SetLimit(ctx context.Context, n int) error {
	switch _, err := call.Session(ctx, m.Session, "set limit", m.Path); {
	case err != nil:
		return err
	case !m.SharedLimit:
		return fault.BadArgument("set limit", m.Path, "the limit is not shared")
	case n < 0 || n > math.MaxInt32:
		return fault.BadArgument("set limit", m.Path, fmt.Sprintf("a limit of %d", n))
	}
	text := strconv.AppendInt(nil, int64(n), 10)
	return call.OnSession(ctx, m.Session, "set limit", m.Path, func(s *zk.Session) error {
		for {
			st, err := s.Set(ctx, m.Path, text, zk.AnyVersion)
			if err == nil {
				err = m.keep(ctx, s, st)
			}
			if !fault.NoNode(err) {
				return err
			}
			err = m.createShared(ctx, s, text)
			if !errors.Is(err, zk.ErrNodeExists) {
				return err
			}
		}
	})
}

// keep makes sure that a shared limit is not lost. The limit is stored in the
// semaphore's znode, PATH. If PATH is a container, it is deleted after its last
// child, so this method gives it a persistent child. A Stat does not show
// whether a znode is a container.
//
// st is the Stat of PATH after SetLimit's write. keep returns ErrNoNode if PATH
// has been deleted since then.
func (m *Semaphore) keep(ctx context.Context, s *zk.Session, st zk.Stat) error {
	child := zkpath.Join(m.Path, "keep")
	if _, found, _ := s.Exists(ctx, child); found {
		return nil
	}
	_, err := s.Txn(ctx, zk.OpCheckCreated(m.Path, zk.Token(st.Czxid)), zk.OpCreate(child, nil, zk.Persistent))
	switch {
	case err == nil || errors.Is(err, zk.ErrNodeExists):
		return nil
	case errors.Is(err, zk.ErrGuard):
		return fault.OpError("set limit", m.Path, zk.ErrNoNode)
	case ctx.Err() != nil:
		return fault.UnknownOutcome(ctx, "set limit", m.Path)
	}
	s.Logger().Warn("the limit is set, but an idle semaphore may lose it", "path", m.Path, "err", err)
	return nil
}

// Holders lists the semaphore's leases, one for each unit that is held, oldest
// first. The list includes the leases of programs that use Curator. It leaves
// out children of PATH/leases that are not named like a lease, although they
// count against the limit too.
//
// The result of Holders comes from one ensemble member's copy of the tree, so
// it may be stale, and may or may not reflect concurrent changes. When called
// on an ensemble member, Holders needs no network message, but its time and
// memory grow with the number of units held. It can return the usual read
// errors.
func (m *Semaphore) Holders(ctx context.Context) ([]Contender, error) {
	s, err := call.Session(ctx, m.Session, "holders", m.Path)
	if err != nil {
		return nil, err
	}
	list, err := contenders(ctx, s, m.leases(), layout.Lease.Contends)
	for i := range list {
		list[i].Holding = true
	}
	return list, err
}
