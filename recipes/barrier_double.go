// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
)

// DoubleBarrier lets its members start and finish together, in rounds. A round
// has the Size members that came first, and the others wait for a later one.
//
// Give all members the same Size. If they differ, the Size of the member that
// came last begins the round, and all who wait take part. All take part too if one
// of them has AllowLate, or uses Curator, kazoo or a release up to 2026-12-28.
//
// Give each run of your program its own path. A process that has died counts until its
// session expires, and that time begins again at each start of the ensemble. So after an
// interrupted run, a round can begin with a dead member in place of a live one, which then
// waits for ever. If the program exits after a round, end it with [zk.Member.Shutdown],
// which gives the others a second to leave.
//
// Layout: PATH/UUID, ephemeral, for each member, and PATH/ready, persistent,
// for the round that is in progress. The data of ready says who is in the
// round. Children that no session owns are not members. This is the layout of
// Curator, kazoo and ZooKeeper's recipes, but ready is never counted as a
// member, and a member that arrives while there is a ready belongs to the next
// round. Programs of all three can take part. They do not tell rounds apart, so
// with them no member may enter the next round before all have left the last
// one. If all members of a round crash, ready stays until the next member comes.
//
// Cost of a round of n: n+1 writes to enter, and n to leave. All members are
// woken once when the round begins, and once when it has ended. The member with
// the lowest name is also woken each time that the highest leaves.
type DoubleBarrier struct {
	_ noCopy

	Session zk.SessionSource
	Path    string
	Size    int    // members of a round, at least 1
	Data    []byte // of the members' znodes; default: the member's id and the session's

	// AllowLate lets in members that come while a round is in progress, as Curator
	// does. The round then ends when they have left too. It must be the same for
	// all members.
	AllowLate bool

	mu        sync.Mutex // guards the field below
	abandoned []string   // znodes of failed Enters, which may still exist
}

// maxAbandoned bounds the guards against abandoned znodes in one transaction.
// With more, Enter first waits until they are gone. It is low, so that they fit
// into a small MaxTxnOps.
const maxAbandoned = 8

// NewDoubleBarrier returns a double barrier of size members at path.
func NewDoubleBarrier(s zk.SessionSource, path string, size int) *DoubleBarrier {
	return &DoubleBarrier{Session: s, Path: path, Size: size}
}

// Membership is a member's part in a round. Like every Held, it is lost with
// its session or its znode. Releasing it means leaving without waiting for the
// others.
type Membership struct {
	*Held

	barrier *DoubleBarrier
	round   barrierRound

	leaveMu wait.Mutex // serializes Leave, and guards the fields below
	away    bool       // the member has left, but still waits for the others
	failed  bool       // a Leave has ended before the others had left
}

// Enter returns once Size members were there at one moment. Errors: ctx's; the
// session's if it ends; [ErrBroken] if another client deletes the member's znode.
// On any error, no member is left behind.
//
// If Enter gives up, its znode is deleted after it has returned. Until that is
// applied the znode counts. A round that begins in that time takes it for a
// member that has left at once, like one that crashed just then. No guard can
// prevent that, because only the member that gave up knows of it. But this
// DoubleBarrier does not count twice: its next Enter waits until the old znode
// is gone.
func (b *DoubleBarrier) Enter(ctx context.Context) (*Membership, error) {
	s, err := session(ctx, b.Session, "enter", b.Path)
	if err != nil {
		return nil, err
	}
	if b.Size < 1 {
		return nil, badArgument("enter", b.Path, "a double barrier needs a size of at least 1")
	}
	data := b.Data
	if data == nil {
		data = labelOf(s)
	}
	path := zkpath.Join(b.Path, b.memberName())
	c, err := b.createMember(ctx, s, path, data)
	if err != nil {
		return nil, err
	}
	m, err := b.awaitRound(ctx, c)
	if err != nil {
		c.removeAsync()
		b.abandon(path)
		return nil, endOfWait(ctx, s, err)
	}
	wait.BarrierOpened(s.Context())
	return m, nil
}

// createMember creates the member's znode, guarded by the absence of the znodes
// that this DoubleBarrier has abandoned. A session's writes apply in order, so
// none of them can appear later. Each was created only after the earlier ones
// were gone, so at most one exists.
func (b *DoubleBarrier) createMember(ctx context.Context, s *zk.Session, path string, data []byte) (*contender, error) {
	for {
		b.mu.Lock()
		before := slices.Clone(b.abandoned[:min(len(b.abandoned), maxAbandoned)])
		b.mu.Unlock()
		var steps []zk.Op
		for _, path := range before {
			steps = append(steps, zk.OpCheckAbsent(path))
		}
		var c *contender
		var err error
		if len(before) == maxAbandoned {
			_, err = s.Txn(ctx, steps...)
			err = preferContextError(ctx, err)
		} else {
			c, err = createContender(ctx, s, append(steps, zk.OpCreate(path, data, zk.Ephemeral|zk.Parents))...)
		}
		if err == nil {
			b.mu.Lock()
			b.abandoned = slices.DeleteFunc(b.abandoned, func(path string) bool {
				return slices.Contains(before, path)
			})
			b.mu.Unlock()
			if c != nil {
				return c, nil
			}
			continue
		}
		refused, ok := errors.AsType[*zk.TxnError](err)
		if !ok || !errors.Is(err, zk.ErrGuard) {
			if len(before) < maxAbandoned {
				b.abandon(path) // the create may still be applied, and its znode then exists for a moment
			}
			return nil, err
		}
		if err := b.awaitDeletion(ctx, s, before[refused.Index]); err != nil {
			return nil, err
		}
	}
}

func (b *DoubleBarrier) abandon(path string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.abandoned = append(b.abandoned, path)
}

// awaitDeletion returns once a znode is gone.
func (b *DoubleBarrier) awaitDeletion(ctx context.Context, s *zk.Session, path string) error {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	_, there, changed, err := s.ExistsW(watching, path)
	if err != nil || !there {
		return preferContextError(ctx, err)
	}
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return wait.Cause(ctx)
	}
}

func (b *DoubleBarrier) ready() string { return zkpath.Join(b.Path, "ready") }

// awaitRound waits for the round to begin. The last member to arrive begins it,
// so no member has to watch the others arrive: once its own znode is applied
// locally, so are all earlier ones.
func (b *DoubleBarrier) awaitRound(ctx context.Context, c *contender) (*Membership, error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	var own, ready, older, last <-chan zk.Event // nil while that watch is not set
	var round barrierRound                      // of the current ready znode
	var begun zk.Token                          // the czxid of a ready created since we arrived, which may be gone
	dir, _, err := c.s.Exists(ctx, b.Path)
	if err != nil {
		return nil, c.waitError(ctx, err)
	}
	// With more than Size members, a round may begin and end without this one.
	// The event of a ready that is gone again then does not admit it.
	crowded := !b.AllowLate && dir.NumChildren > b.Size
	for {
		if own == nil {
			_, st, ch, err := c.s.GetW(watching, c.path)
			if err == nil {
				err = c.check(st)
			}
			if err != nil {
				return nil, c.waitError(ctx, err)
			}
			own = ch
		}
		if ready == nil {
			if round, ready, err = b.watchRound(watching, c.s); err != nil {
				return nil, c.waitError(ctx, err)
			}
		}
		var again bool
		var m *Membership
		var err error
		if round.ready == 0 && !crowded {
			round = barrierRound{begun, begun}
		}
		switch {
		case round.ready != 0 && (b.AllowLate || round.has(c.token)):
			m, err = b.admit(ctx, c, round)
			again = true // if admit returned nothing, the session was suspended, so the loop looks again
		case round.ready != 0: // our round is a later one
			again, older, err = b.watchPreviousRound(ctx, watching, c, older)
		default:
			again, last, err = b.beginRound(ctx, watching, c, last)
		}
		if m != nil || err != nil {
			return m, err
		}
		if again {
			// Take a pending event before the retry. The attempt may have
			// failed because our own znode is gone, and only that event would
			// end the loop.
			select {
			case <-own:
				own = nil
			case ev := <-ready:
				ready, begun = nil, roundBegunBy(ev)
			default:
			}
			continue
		}
		select {
		case <-own:
			own = nil
		case ev := <-ready:
			ready, begun = nil, roundBegunBy(ev)
		case <-older:
			older = nil
		case <-last:
			last = nil
		case <-ctx.Done():
			return nil, wait.Cause(ctx)
		}
	}
}

// roundBegunBy returns the round that an event on ready began, or 0. A kazoo
// member deletes ready when it starts to leave, so the event may be the only
// trace.
func roundBegunBy(ev zk.Event) zk.Token {
	if ev.Type == zk.EventCreated {
		return zk.Token(ev.Zxid)
	}
	return 0
}

// beginRound creates ready if Size members are present. The newest member does
// it, and the others watch that member in case it dies first. again means that
// the state has changed and the caller must check again.
func (b *DoubleBarrier) beginRound(
	ctx, watching context.Context, c *contender, last <-chan zk.Event,
) (again bool, watch <-chan zk.Event, err error) {
	if last != nil {
		return false, last, nil
	}
	st, _, err := c.s.Exists(ctx, b.Path)
	if err != nil || st.NumChildren < b.Size {
		return false, nil, preferContextError(ctx, err)
	}
	r, err := b.readState(ctx, c.s, c.path, barrierRound{})
	if err != nil {
		return false, nil, preferContextError(ctx, err)
	}
	if len(r.members) < b.Size {
		return false, nil, nil
	}
	if newest := r.members[len(r.members)-1]; newest.token > c.token {
		_, _, watch, err = c.s.GetW(watching, newest.path)
		if noNode(err) {
			return true, nil, nil
		}
		return false, watch, preferContextError(ctx, err)
	}
	err = b.createReady(ctx, c, r)
	if err != nil && !errors.Is(err, zk.ErrGuard) {
		return false, nil, preferContextError(ctx, err)
	}
	return true, nil, nil
}

// watchPreviousRound watches a member of the round in progress, so that its end
// is noticed even if all its members crash. Once none is left, it deletes
// ready.
func (b *DoubleBarrier) watchPreviousRound(
	ctx, watching context.Context, c *contender, older <-chan zk.Event,
) (again bool, watch <-chan zk.Event, err error) {
	if older != nil {
		return false, older, nil
	}
	r, err := b.readState(ctx, c.s, c.path, barrierRound{})
	switch {
	case err != nil:
	case r.round.ready == 0 || r.round.has(c.token): // that round is over
		return true, nil, nil
	case r.others == 0:
		return true, nil, preferContextError(ctx, b.clearRound(ctx, c.s, r))
	default:
		_, _, watch, err = c.s.GetW(watching, r.lowest)
	}
	if noNode(err) {
		return true, nil, nil
	}
	return false, watch, preferContextError(ctx, err)
}

// clearRound deletes the ready znode of a finished round. With AllowLate it
// leaves ready alone if a member has just arrived.
func (b *DoubleBarrier) clearRound(ctx context.Context, s *zk.Session, r barrierState) error {
	_, err := s.Txn(ctx, b.clearOps(r)...)
	if errors.Is(err, zk.ErrGuard) {
		return nil
	}
	return err
}

func (b *DoubleBarrier) clearOps(r barrierState) []zk.Op {
	steps := deleteOps(b.ready(), r.round.ready, zk.AnyVersion)
	if b.AllowLate {
		steps = append(steps, zk.OpCheckChildren(b.Path, zk.Equal, r.strays))
	}
	return steps
}

// admit returns the membership of a member whose round has begun. It returns
// nil, nil if the session was suspended and is active again.
func (b *DoubleBarrier) admit(ctx context.Context, c *contender, round barrierRound) (*Membership, error) {
	r, err := newGrant(ctx, *c)
	if errors.Is(err, zk.ErrSuspended) {
		err = awaitActive(ctx, c.s)
	}
	if err != nil {
		return nil, c.waitError(ctx, err)
	}
	if r == nil {
		return nil, nil
	}
	return &Membership{Held: &Held{grant: r}, barrier: b, round: round}, nil
}

// Leave gives up the membership, and returns once all members of the round have
// left or are gone. If ctx is done first, or the membership is lost, it returns
// that error. The member has still left, and does not hold up the others. After
// ctx's error, call Leave again to keep waiting for the others. If the session has
// ended, such a later call fails with [ErrLost] and the session's error. Once Leave
// has returned nil, or if Release came before the first call, the error is [ErrReleased].
// If there are several calls at the same time, one leaves, and the others wait for it.
func (m *Membership) Leave(ctx context.Context) error {
	if ctx == nil {
		return badArgument("leave", m.Path(), "nil context")
	}
	if err := m.leaveMu.Lock(ctx); err != nil {
		return err
	}
	defer m.leaveMu.Unlock()
	s := m.Session()
	err := endOfWait(ctx, s, m.leaveAndWait(ctx))
	if err == nil {
		m.away, m.failed = false, false
		wait.BarrierOpened(s.Context())
		return nil
	}
	m.grant.free() // free deletes the znode in the background, because ctx may be done
	m.away = (m.away || ctx.Err() != nil) && !errors.Is(m.Err(), ErrLost)
	if ended := s.Err(); ended != nil && m.failed {
		return fmt.Errorf("%w: %w", ErrLost, ended)
	}
	m.failed = m.failed || !errors.Is(err, ErrReleased)
	return err
}

// leaveAndWait leaves the round and waits for the others. The member with the
// lowest name leaves last, and repeatedly watches the highest. The others leave
// at once and watch the lowest. So each departure wakes one member, and the
// last wakes all.
func (m *Membership) leaveAndWait(ctx context.Context) error {
	b, s := m.barrier, m.Session()
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	inside := !m.away
	if !inside {
		if err := m.removeMember(ctx); err != nil { // the earlier deletion may still be pending
			return err
		}
	}
	for {
		if inside {
			if err := m.Err(); err != nil {
				return err
			}
		}
		room, err := b.readState(ctx, s, m.Path(), m.round)
		if err != nil {
			return preferContextError(ctx, err)
		}
		if room.others == 0 {
			if room.round.ready != m.round.ready { // another member has deleted ready
				return m.removeMember(ctx)
			}
			if !inside {
				err = b.clearRound(ctx, s, room)
			} else {
				m.grant.onRelease(b.clearOps(room))
				err, inside = m.removeMember(ctx), false
			}
			if err != nil {
				return preferContextError(ctx, err)
			}
			continue
		}
		next := room.highest
		if inside && m.Path() > room.lowest {
			if err := m.removeMember(ctx); err != nil {
				return err
			}
			inside = false
		}
		if !inside {
			next = room.lowest
		}
		_, _, gone, err := s.GetW(watching, next)
		if noNode(err) {
			continue
		}
		if err != nil {
			return preferContextError(ctx, err)
		}
		var lost <-chan struct{}
		if inside {
			lost = m.Lost()
		}
		select {
		case <-gone:
		case <-lost:
		case <-ctx.Done():
			return wait.Cause(ctx)
		}
	}
}

// removeMember deletes the member's znode.
func (m *Membership) removeMember(ctx context.Context) error {
	if err := m.Release(ctx); err != nil {
		return preferContextError(ctx, err)
	}
	return nil
}

// Do enters, calls fn, and leaves, even if fn panics. fn's context is canceled
// when the membership is lost, or when ctx is done. The error joins those of fn
// and Leave, and [ErrLost] if the membership was lost before fn returned. Once
// ctx is done, Leave waits for the others for at most the session's timeout.
func (b *DoubleBarrier) Do(ctx context.Context, fn func(context.Context) error) error {
	if fn == nil {
		return badArgument("enter", b.Path, "nil function")
	}
	m, err := b.Enter(ctx)
	if err != nil {
		return err
	}
	return m.do(ctx, fn, func(rest context.Context) error {
		if ctx.Err() == nil {
			rest = ctx
		}
		return m.Leave(rest)
	})
}
