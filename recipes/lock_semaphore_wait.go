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
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/contend"
)

// invitation is the data that tells a semaphore's waiter to take its units
// without waiting to become first in the queue. When the first waiter takes its
// own units, it writes this data into the znodes of the following waiters for
// which enough units are free.
//
// If the first waiter did not invite those behind it, each waiter would have to
// wait for its predecessor's write before it could take its own units. A
// semaphore would then admit only one waiter at a time, however many units were
// free.
const invitation = "__ENTER__"

// maxInvitations is the maximum number of waiters that one transaction invites.
const maxInvitations = 256

// waiterPrefix returns the name of a new waiter's znode, without the sequence
// number. The UUID in the name ends with the number of units that the waiter
// wants, which also marks the waiter as one that understands invitations.
func waiterPrefix(units int) string { return layout.Lock.CuratorPrefix(numberedUUID(units)) }

// unitsOf returns the number of units that waiterPrefix encoded in a waiter's
// name. It reports false for Curator's waiters, whose names have no such number.
func unitsOf(name string) (units int, ok bool) {
	id, _, _ := strings.Cut(strings.TrimPrefix(name, layout.Protected), layout.Lock.CuratorMark())
	return uuidNumber(id)
}

// semaphoreWaiter is the state of one AcquireN call that is waiting for n
// units.
type semaphoreWaiter struct {
	m *Semaphore
	c *contend.Contender // the call's znode in the wait queue
	n int

	lease    *contend.Contender // the acquired leases; nil while still waiting
	first    bool               // this waiter has reached the front of the queue
	answered zk.Zxid            // the zxid of the last invitation that this waiter acted on

	// due is when to check for leases that no session owns. After that check,
	// due stays zero until a change wakes the waiter.
	due time.Time
}

// wait blocks until the waiter has acquired its units. The waiter can take them
// when it is invited, or when it is first in the queue and enough units are
// free.
func (w *semaphoreWaiter) wait(ctx context.Context) (*Held, error) {
	for w.lease == nil {
		if err := w.step(ctx); err != nil {
			w.c.RemoveAsync()
			return nil, w.c.NotAcquired(ctx, err)
		}
	}
	r, err := w.lease.AwaitGrant(ctx)
	return heldOrRemove(w.lease, r, err)
}

// step makes one attempt to acquire the waiter's units. If they are not
// available yet, it blocks until something changes that makes another attempt
// worthwhile.
func (w *semaphoreWaiter) step(ctx context.Context) error {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	data, st, own, err := w.c.Session.GetW(watching, w.c.Path)
	if err == nil {
		err = w.c.Check(st)
	}
	if err == nil && st.Version > 0 && string(data) == invitation && st.Mzxid != w.answered {
		w.answered = st.Mzxid
		err = w.accept(ctx)
	}
	if err != nil || w.lease != nil {
		return err
	}
	blocked, next, err := w.m.waitQueue().WatchPredecessor(watching, w.c)
	if err == nil && !blocked {
		next, err = w.lead(ctx, watching)
	}
	if err != nil || w.lease != nil {
		return err
	}
	return contend.AwaitWakeup(ctx, next, own)
}

// accept tries to take the waiter's units after it has received an invitation.
// Later waiters cannot take those units first, because none of them reaches the
// front of the queue until all invited waiters have left it. The invitation is
// ignored if a shared limit was changed after the invitation was written.
func (w *semaphoreWaiter) accept(ctx context.Context) (err error) {
	t := semaphoreState{limit: min(w.m.Limit, math.MaxInt32)}
	if w.m.SharedLimit {
		if t, err = w.m.readLimit(ctx, w.c.Session); err != nil || t.stored > w.answered {
			return err
		}
	}
	if w.lease, err = w.m.enterQueued(ctx, w.c, t, w.n); cas.IsConflict(err) {
		return nil // the leases or the limit have changed, so keep waiting
	}
	return err
}

// lead is called for the waiter that is first in the queue, and tries once to
// acquire its units. If the waiter has to keep waiting, lead returns watches on
// the leases and on the limit. The step method also watches the waiter's own
// znode. These three watches cover everything that can make the attempt fail.
func (w *semaphoreWaiter) lead(ctx, watching context.Context) (next contend.Wakeup, err error) {
	m, s := w.m, w.c.Session
	// Make the first attempt without setting watches. On a client each watch
	// costs a round trip, which would delay all the other waiters too.
	if !w.first {
		w.first = true
		if _, err := w.enterIfRoom(ctx); err != nil || w.lease != nil {
			return next, err
		}
	}
	if _, _, next.Changed[0], err = s.ExistsW(watching, m.Path); err != nil {
		return next, err
	}
	leases, err := s.Watch(watching, m.leases(), zk.WatchChildSet|zk.WatchAccess)
	if err != nil {
		return next, err
	}
	next.Changed[1] = leases.Events()
	t, err := w.enterIfRoom(ctx)
	switch now := time.Now(); {
	case w.lease != nil || err != nil:
	case w.due.IsZero() || now.Before(w.due):
		next.After = time.Second
		w.due = now.Add(next.After)
	default:
		w.due, err = time.Time{}, m.checkStrays(watching, s, t, w.n)
	}
	return next, err
}

// enterIfRoom takes the units for the first waiter if enough are free. It does
// not return a conflict with another write as an error, because the caller then
// either reads the state again or is told of the change by a watch.
func (w *semaphoreWaiter) enterIfRoom(ctx context.Context) (semaphoreState, error) {
	t, err := w.m.readRoom(ctx, w.c.Session)
	if err == nil {
		err = w.enterWithOthers(ctx, t)
	}
	if cas.IsConflict(err) {
		err = nil
	}
	return t, err
}

// enterWithOthers takes the waiter's units if enough are free. In the same
// transaction, it invites the following waiters for which the remaining units
// suffice.
func (w *semaphoreWaiter) enterWithOthers(ctx context.Context, t semaphoreState) error {
	m := w.m
	guests, units, err := w.guests(ctx, t.limit-t.leases-w.n)
	if err != nil {
		return err
	}
	own := slices.Concat(t.steps, []zk.Op{m.capacity(t, w.n+units)}, w.c.DeleteOps())
	for len(guests) > 0 {
		w.lease, err = m.enter(ctx, w.c.Session, w.n, slices.Concat(own, guests))
		switch txn, failed := errors.AsType[*zk.TxnError](err); {
		case failed && txn.Index >= len(own) && txn.Index < len(own)+len(guests):
			// That waiter has left the queue, or this session may not write its
			// znode. Invite only the waiters ahead of it.
			guests = guests[:txn.Index-len(own)]
		case errors.Is(err, zk.ErrTooLarge):
			guests = guests[:len(guests)/2]
		default:
			return err
		}
	}
	w.lease, err = m.enterQueued(ctx, w.c, t, w.n)
	return err
}

// guests returns the operations that invite the waiters behind w, and the total
// number of units that those waiters want. room is the number of units
// available to them. guests stops at the first waiter that wants more units
// than are left, or that does not understand invitations.
func (w *semaphoreWaiter) guests(ctx context.Context, room int) (guests []zk.Op, units int, err error) {
	if room <= 0 {
		return nil, 0, nil
	}
	err = call.ForEachSequentialAfter(ctx, w.c.Session, w.m.locks(), zkpath.Base(w.c.Path), func(z zk.Znode) bool {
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
