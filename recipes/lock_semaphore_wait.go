// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// invitation is the data that the first waiter writes into the znodes of the
// next ones that fit, to let them in too. If waiters went in one at a time, a
// semaphore would grant one unit for each write's latency, however many were
// free.
const invitation = "__ENTER__"

// maxInvitations bounds the waiters that one transaction invites.
const maxInvitations = 256

// waiterPrefix returns the name, up to the sequence number, of a waiter that
// understands invitations. Its UUID ends with the number of units.
func waiterPrefix(units int) string { return layout.Lock.CuratorPrefix(numberedUUID(units)) }

// unitsOf reads a name from waiterPrefix. It reports false for the waiters of
// Curator and of earlier releases.
func unitsOf(name string) (units int, ok bool) {
	id, _, _ := strings.Cut(strings.TrimPrefix(name, layout.Protected), layout.Lock.CuratorMark())
	return uuidNumber(id)
}

// semaphoreWaiter is a call that waits for units.
type semaphoreWaiter struct {
	m *Semaphore
	c *contender // in the wait queue
	n int

	lease    *contender // nil until it has its units
	first    bool       // no waiter is before it
	answered zk.Zxid    // the last invitation that it has tried
	due      time.Time  // when to check for stray leases; zero after that, until a change
}

// wait takes the units once the waiter is invited, or is first and has room.
func (w *semaphoreWaiter) wait(ctx context.Context) (*Held, error) {
	for w.lease == nil {
		if err := w.step(ctx); err != nil {
			w.c.removeAsync()
			return nil, w.c.notAcquired(ctx, err)
		}
	}
	r, err := w.lease.awaitGrant(ctx)
	return w.lease.held(r, err)
}

// step takes the units if it can, and otherwise waits until something has
// changed.
func (w *semaphoreWaiter) step(ctx context.Context) error {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	data, st, own, err := w.c.s.GetW(watching, w.c.path)
	if err == nil {
		err = w.c.check(st)
	}
	if err == nil && st.Version > 0 && string(data) == invitation && st.Mzxid != w.answered {
		w.answered = st.Mzxid
		err = w.accept(ctx)
	}
	if err != nil || w.lease != nil {
		return err
	}
	blocked, next, err := w.m.waitQueue().watchPredecessor(watching, w.c)
	if err == nil && !blocked {
		next, err = w.lead(ctx, watching)
	}
	if err != nil || w.lease != nil {
		return err
	}
	return awaitWakeup(ctx, next, own)
}

// accept takes the units after an invitation. The room is kept for those who are
// invited, because nobody behind them is first until they have all left the
// queue. A shared limit that is newer than the invitation voids it.
func (w *semaphoreWaiter) accept(ctx context.Context) (err error) {
	t := semaphoreState{limit: min(w.m.Limit, math.MaxInt32)}
	if w.m.SharedLimit {
		if t, err = w.m.readLimit(ctx, w.c.s); err != nil || t.stored > w.answered {
			return err
		}
	}
	if w.lease, err = w.m.enterQueued(ctx, w.c, t, w.n); isConflict(err) {
		return nil // the room or the limit has changed, so the waiter goes on waiting
	}
	return err
}

// lead is the step of the first waiter. It watches everything that can make its
// transaction fail: the leases and the limit, besides its own znode.
func (w *semaphoreWaiter) lead(ctx, watching context.Context) (next wakeup, err error) {
	m, s := w.m, w.c.s
	// The first try sets no watches. Each costs a client a round trip, during
	// which all the other waiters wait too.
	if !w.first {
		w.first = true
		if _, err := w.enterIfRoom(ctx); err != nil || w.lease != nil {
			return next, err
		}
	}
	if _, _, next.changed[0], err = s.ExistsW(watching, m.Path); err != nil {
		return next, err
	}
	leases, err := s.Watch(watching, m.leases(), zk.WatchChildSet|zk.WatchAccess)
	if err != nil {
		return next, err
	}
	next.changed[1] = leases.Events()
	t, err := w.enterIfRoom(ctx)
	switch now := time.Now(); {
	case w.lease != nil || err != nil:
	case w.due.IsZero() || now.Before(w.due):
		next.after = time.Second
		w.due = now.Add(next.after)
	default:
		w.due, err = time.Time{}, m.checkStrays(watching, s, t, w.n)
	}
	return next, err
}

// enterIfRoom is the attempt of the first waiter. A conflict is no error: what
// has changed is read again, or reported by a watch.
func (w *semaphoreWaiter) enterIfRoom(ctx context.Context) (semaphoreState, error) {
	t, err := w.m.readRoom(ctx, w.c.s)
	if err == nil {
		err = w.enterWithOthers(ctx, t)
	}
	if isConflict(err) {
		err = nil
	}
	return t, err
}

// enterWithOthers takes the units if there is room, and invites the next waiters
// that also fit.
func (w *semaphoreWaiter) enterWithOthers(ctx context.Context, t semaphoreState) error {
	m := w.m
	guests, units, err := w.guests(ctx, t.limit-t.leases-w.n)
	if err != nil {
		return err
	}
	own := slices.Concat(t.steps, []zk.Op{m.capacity(t, w.n+units)}, w.c.deleteOps())
	for len(guests) > 0 {
		w.lease, err = m.enter(ctx, w.c.s, w.n, slices.Concat(own, guests))
		switch txn, failed := errors.AsType[*zk.TxnError](err); {
		case failed && txn.Index >= len(own) && txn.Index < len(own)+len(guests):
			guests = guests[:txn.Index-len(own)] // that waiter has left, or we may not write its znode
		case errors.Is(err, zk.ErrTooLarge):
			guests = guests[:len(guests)/2]
		default:
			return err
		}
	}
	w.lease, err = m.enterQueued(ctx, w.c, t, w.n)
	return err
}

// guests returns the invitations of the next waiters that fit into room, and
// their units. It stops at a waiter that does not understand invitations.
func (w *semaphoreWaiter) guests(ctx context.Context, room int) (guests []zk.Op, units int, err error) {
	if room <= 0 {
		return nil, 0, nil
	}
	err = forEachSequentialAfter(ctx, w.c.s, w.m.locks(), zkpath.Base(w.c.path), func(z zk.Znode) bool {
		if !layout.Lock.Contends(zkpath.Base(z.Path)) {
			return true
		}
		n, ok := unitsOf(zkpath.Base(z.Path))
		if !ok || n > room-units {
			return false
		}
		guests, units = append(guests, zk.OpSet(z.Path, []byte(invitation), zk.AnyVersion)), units+n
		return units < room && len(guests) < maxInvitations
	})
	return guests, units, err
}
