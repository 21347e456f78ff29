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
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// Semaphore limits concurrency across instances to Limit holders. The limit is
// exact: the ensemble checks it whenever a lease is created. So there are never
// more leases than the limit was when the last one came. Waiters share one
// queue, and none takes the room of an earlier one, not even for fewer units.
// Those for whom there is room go in together.
//
// Layout: PATH/leases/_c_UUID-lease-SEQ, ephemeral, for each unit that is held,
// and PATH/locks/_c_UUID-lock-SEQ, ephemeral, for each contender that waits, as
// in Curator's InterProcessSemaphoreV2, which can use the same path. PATH has
// the limit as decimal text. The first user writes it, as kazoo's Semaphore
// does, and fills it in if it is empty, as Curator leaves it. kazoo keeps its
// leases elsewhere, so the two must not share a path. Every child of
// PATH/leases counts as a lease, as in Curator. All three are containers, and
// reaped after use. With SharedLimit PATH is persistent, because the limit has
// to remain for an hour without users. Creating it costs the first user one more
// write. [Semaphore.SetLimit] may add the child PATH/keep.
//
// Cost: one write to acquire if there is room and no waiter, two if you have to
// wait, and one to release. Reads cost what they do for a Lock. A waiter has
// two watches, and the first waiter has three. A release wakes only the first
// waiter. The write with which that one goes in also wakes the next waiters that
// fit. A [Semaphore.TryAcquire] without success costs one round trip and no write.
type Semaphore struct {
	_ noCopy

	Session zk.SessionSource
	Path    string

	// Limit is how many units may be held, at least 1. All users should give the
	// same. While a new release with another limit replaces the old one, each user
	// follows its own, so there are never more than the higher one allows. With
	// SharedLimit it is stored if there is no limit yet, and 0 means that you have
	// to call SetLimit first.
	Limit int

	// SharedLimit takes the limit from the tree, also while waiting. It must be
	// the same for all users.
	SharedLimit bool

	Data []byte // of leases, shown by Holders; default: the member's id and the session's
}

// NewSemaphore returns a semaphore on path. Give all its users the same limit,
// because each follows its own.
func NewSemaphore(s zk.SessionSource, path string, limit int) *Semaphore {
	return &Semaphore{Session: s, Path: path, Limit: limit}
}

func (m *Semaphore) locks() string { return zkpath.Join(m.Path, layout.SemaphoreWaiters) }

func (m *Semaphore) leases() string { return zkpath.Join(m.Path, layout.SemaphoreLeases) }

// waitQueue makes a waiter wait for all earlier ones.
func (m *Semaphore) waitQueue() waitQueue { return waitQueue{blocks: layout.Lock.Contends} }

// Acquire waits for one unit. Errors are those of [Lock.Acquire]; a [*DecodeError]
// that wraps [ErrMismatch] if the stored data is no limit; and ErrMismatch if
// PATH/leases is full of znodes that no session owns, because they would stay
// forever. On any error, neither a place in the wait queue nor a lease is left.
func (m *Semaphore) Acquire(ctx context.Context) (*Held, error) { return m.AcquireN(ctx, 1) }

// AcquireN waits for n units, and takes them in one step: it never holds only a
// part of them. They are released together. n must be at least 1, and at most
// Limit unless that is shared. With a shared limit, it waits until the limit is
// high enough, and all later callers wait too. Each unit is an operation of one
// transaction, so n near [zk.Config.MaxTxnOps] fails with [zk.ErrTooLarge].
func (m *Semaphore) AcquireN(ctx context.Context, n int) (_ *Held, err error) {
	s, err := m.check(ctx, "acquire", n)
	if err != nil {
		return nil, err
	}
	defer endWait(ctx, beginWait(s, m.Path), &err)
	for {
		t, err := m.readState(ctx, s)
		if err != nil {
			return nil, preferContextError(ctx, err)
		}
		c, err := m.enterFree(ctx, s, t, n)
		if err == nil && c != nil {
			r, err := c.awaitGrant(ctx)
			return c.held(r, err)
		}
		if err != nil && !isConflict(err) {
			return nil, err
		}
		c, err = createContender(ctx, s, slices.Concat(t.steps, []zk.Op{m.waiterOp(s, n)})...)
		if isConflict(err) {
			continue // the limit was changed meanwhile
		}
		if err != nil {
			return nil, err
		}
		return (&semaphoreWaiter{m: m, c: c, n: n}).wait(ctx)
	}
}

// TryAcquire is [Semaphore.Acquire] without waiting. The error is [ErrNotAcquired] if others
// hold all units, or if there is a waiter, and [ErrMismatch] as for Acquire.
// Nothing of this call is left then, now or later.
func (m *Semaphore) TryAcquire(ctx context.Context) (*Held, error) {
	s, err := m.check(ctx, "try acquire", 1)
	if err != nil {
		return nil, err
	}
	for current := false; ; {
		t, err := m.readState(ctx, s)
		if err != nil {
			return nil, preferContextError(ctx, err)
		}
		if t.waiting > 0 {
			return m.tryQueued(ctx, s)
		}
		c, err := m.enterFree(ctx, s, t, 1)
		switch {
		case err == nil && c != nil:
			r, err := c.awaitGrant(ctx)
			return c.held(r, err)
		case isConflict(err):
			current = true // the rejected write was applied here, so this member is current
		case err != nil:
			return nil, err
		case current:
			return nil, cmp.Or(m.checkStrays(ctx, s, t, 1), ErrNotAcquired)
		default:
			if err := s.Sync(ctx); err != nil { // this member may be stale
				return nil, preferContextError(ctx, err)
			}
			current = true
		}
	}
}

// tryQueued is TryAcquire for when PATH/locks has children, which may not be
// waiters.
func (m *Semaphore) tryQueued(ctx context.Context, s *zk.Session) (*Held, error) {
	c, err := m.waitQueue().tryJoin(ctx, s, m.locks(), m.waiterOp(s, 1))
	if err != nil {
		return nil, err
	}
	t, err := m.readState(ctx, s)
	if err == nil {
		lease, err := m.enterQueued(ctx, c, t, 1)
		if err == nil && lease != nil {
			r, err := lease.awaitGrant(ctx)
			return lease.held(r, err)
		}
		if err == nil || isConflict(err) {
			err = m.checkStrays(ctx, s, t, 1)
		}
		return nil, c.giveUp(ctx, err)
	}
	return nil, c.giveUp(ctx, err)
}

// check returns the session for a call that takes n units, and rejects an invalid n or Limit.
func (m *Semaphore) check(ctx context.Context, op string, n int) (*zk.Session, error) {
	s, err := session(ctx, m.Session, op, m.Path)
	switch {
	case err != nil:
		return nil, err
	case n < 1:
		return nil, badArgument(op, m.Path, "at least one unit must be acquired")
	case m.Limit < 0 || m.Limit == 0 && !m.SharedLimit:
		return nil, badArgument(op, m.Path, "a semaphore needs a limit of at least 1")
	case n > m.Limit && !m.SharedLimit:
		return nil, badArgument(op, m.Path, fmt.Sprintf("%d units of %d", n, m.Limit))
	}
	return s, nil
}

// waiterOp returns the operation that joins the wait queue, for n units.
func (m *Semaphore) waiterOp(s *zk.Session, n int) zk.Op {
	return zk.OpCreate(zkpath.Join(m.locks(), waiterPrefix(n)), contenderData(s, m.Data),
		zk.Ephemeral|zk.Sequential|zk.Parents)
}

// semaphoreState is a semaphore as this member sees it.
type semaphoreState struct {
	limit   int
	stored  zk.Zxid // when PATH was last written
	steps   []zk.Op // guard the limit, or store it if there is none
	leases  int
	waiting int // children of PATH/locks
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

// readRoom is readState without the waiters.
func (m *Semaphore) readRoom(ctx context.Context, s *zk.Session) (t semaphoreState, err error) {
	if t, err = m.readLimit(ctx, s); err != nil {
		return t, err
	}
	leases, _, err := s.Exists(ctx, m.leases())
	t.leases = leases.NumChildren
	return t, err
}

// readLimit is readRoom without the leases. It creates the znode of a shared limit.
func (m *Semaphore) readLimit(ctx context.Context, s *zk.Session) (t semaphoreState, err error) {
	data, st, err := s.GetString(ctx, m.Path)
	absent := noNode(err)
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
		t.steps = unchangedOps(m.Path, zk.Token(st.Czxid), st.Version)
	}
	t.limit, t.stored = min(t.limit, math.MaxInt32), st.Mzxid
	return t, nil
}

// createShared creates PATH with a shared limit. It also sets it once if the ACL
// allows that, so that SetLimit does not take it for a container.
func (m *Semaphore) createShared(ctx context.Context, s *zk.Session, limit []byte) error {
	create := zk.OpCreate(m.Path, limit, zk.Persistent|zk.Parents)
	_, err := s.Txn(ctx, create, zk.OpSet(m.Path, limit, 0))
	if noAuth(err) {
		_, err = s.Do(ctx, create)
	}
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

// enterFree creates n leases if there is room and no waiter. Otherwise it
// returns nil, nil.
func (m *Semaphore) enterFree(ctx context.Context, s *zk.Session, t semaphoreState, n int) (*contender, error) {
	if t.waiting > 0 || t.leases > t.limit-n {
		return nil, nil
	}
	return m.enter(ctx, s, n, slices.Concat(t.steps, []zk.Op{
		zk.OpCheckChildren(m.locks(), zk.Equal, 0), m.capacity(t, n),
	}))
}

// enterQueued replaces c, a waiter that is first or invited, by n leases if
// there is room. Otherwise it returns nil, nil.
func (m *Semaphore) enterQueued(ctx context.Context, c *contender, t semaphoreState, n int) (*contender, error) {
	if t.leases > t.limit-n {
		return nil, nil
	}
	return m.enter(ctx, c.s, n, slices.Concat(t.steps, []zk.Op{m.capacity(t, n)}, c.deleteOps()))
}

// capacity returns a guard that fails unless there is room for n. t.steps must
// precede it, to check the limit.
func (m *Semaphore) capacity(t semaphoreState, n int) zk.Op {
	return zk.OpCheckChildren(m.leases(), zk.LessEq, t.limit-n)
}

func (m *Semaphore) enter(ctx context.Context, s *zk.Session, n int, steps []zk.Op) (*contender, error) {
	for range n {
		steps = append(steps,
			zk.OpCreate(zkpath.Join(m.leases(), contenderPrefix(layout.Lease, Curator)), contenderData(s, m.Data),
				zk.Ephemeral|zk.Sequential|zk.Parents))
	}
	return createContenderN(ctx, s, n, steps...)
}

// checkStrays returns an error if there would be no room for n even after all
// holders have released.
func (m *Semaphore) checkStrays(ctx context.Context, s *zk.Session, t semaphoreState, n int) error {
	if t.limit < n {
		return nil
	}
	return checkStrays(ctx, s, m.leases(), t.leases, t.limit-n, func(name string) bool {
		st, found, err := s.Exists(ctx, zkpath.Join(m.leases(), name))
		return err == nil && found && st.EphemeralOwner == 0
	})
}

// SetLimit stores another limit, 0 or more. A higher limit lets in those who
// wait. A lower one revokes no lease, but keeps others out until there is room
// again. It needs SharedLimit, otherwise the error is [zk.ErrBadArguments]. It
// costs one write. Other errors are those of every write.
//
// A user without SharedLimit creates PATH as a container, which is reaped with its
// limit. If PATH may be one, and nobody has set it yet, SetLimit adds the child
// PATH/keep in one more write. The limit then stays until you delete PATH with
// [zk.Session.DeleteTree]. If that write is refused, SetLimit logs a warning. A container
// that was set before gets no child, and is still reaped. That is so if Curator has
// made it, and a user has filled in the limit.
func (m *Semaphore) SetLimit(ctx context.Context, n int) error {
	switch _, err := session(ctx, m.Session, "set limit", m.Path); {
	case err != nil:
		return err
	case !m.SharedLimit:
		return badArgument("set limit", m.Path, "the limit is not shared")
	case n < 0 || n > math.MaxInt32:
		return badArgument("set limit", m.Path, fmt.Sprintf("a limit of %d", n))
	}
	text := strconv.AppendInt(nil, int64(n), 10)
	return onSession(ctx, m.Session, "set limit", m.Path, func(s *zk.Session) error {
		for {
			st, err := s.Set(ctx, m.Path, text, zk.AnyVersion)
			if err == nil {
				err = m.keep(ctx, s, st)
			}
			if !noNode(err) {
				return err
			}
			err = m.createShared(ctx, s, text)
			if !errors.Is(err, zk.ErrNodeExists) {
				return err
			}
		}
	})
}

// keep gives PATH a persistent child if it may be a container, which no Stat shows.
// A user without SharedLimit creates that with a child, and never sets it. st is from
// after SetLimit's write. The error is ErrNoNode if PATH has been reaped since.
func (m *Semaphore) keep(ctx context.Context, s *zk.Session, st zk.Stat) error {
	if st.Version != 1 || st.Cversion == 0 {
		return nil
	}
	_, err := s.Txn(ctx, zk.OpCheckCreated(m.Path, zk.Token(st.Czxid)),
		zk.OpCreate(zkpath.Join(m.Path, "keep"), nil, zk.Persistent))
	switch {
	case err == nil || errors.Is(err, zk.ErrNodeExists):
		return nil
	case errors.Is(err, zk.ErrGuard):
		return opError("set limit", m.Path, zk.ErrNoNode)
	case ctx.Err() != nil:
		return unknownOutcome(ctx, "set limit", m.Path)
	}
	s.Logger().Warn("the limit is set, but an idle semaphore may lose it", "path", m.Path, "err", err)
	return nil
}

// Holders lists the leases that are held, one for each unit, the oldest first.
// It includes those of Curator's programs, but not foreign children of
// PATH/leases, which count as leases too. It shows what this member knows, and
// may or may not reflect concurrent changes. It costs no message, but time and
// memory grow with the number of units. Errors: those of every read.
func (m *Semaphore) Holders(ctx context.Context) ([]Contender, error) {
	s, err := session(ctx, m.Session, "holders", m.Path)
	if err != nil {
		return nil, err
	}
	list, err := contenders(ctx, s, m.leases(), layout.Lease.Contends)
	for i := range list {
		list[i].Holding = true
	}
	return list, err
}
