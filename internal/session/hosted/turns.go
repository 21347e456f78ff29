// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"cmp"
	"context"
	"math/bits"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/state"
)

const (
	// turnPatience is how long a woken waiter has to claim a job. After that,
	// its session is skipped and the next waiter is woken too.
	turnPatience = 100 * time.Millisecond

	// maxTurns limits how many idle consumers of a queue are woken at the same
	// time to claim jobs. This bounds how long the Replica's lock is held for
	// waking them. Further consumers are woken as the first ones claim jobs.
	maxTurns = 256

	// clockSlack is how many milliseconds the ensemble's time may gain on the
	// local timers before the timers are set again.
	clockSlack = 20
)

// turns implements AwaitTurn (DM-134). A consumer that finds no free job in a
// queue gets a waiter, which is a znode that marks its place in line. When n
// jobs are free, the first n waiters get their turn, which means that AwaitTurn
// returns and the consumer tries to claim a job again.
//
// Whose turn it is does not get replicated. Each member decides from its own
// copy of the state which waiters to wake. A wrong decision is tolerable,
// because a consumer that is woken needlessly only makes one extra write.
//
// The Replica's write lock guards this type.
type turns struct {
	queues map[string]*waitQueue // by the queue's path
	dirty  []*waitQueue          // queues that have changed since their waiters were last checked
	ahead  int64                 // the ensemble's time minus the local one, when the timers were set
	origin time.Time             // the zero point of the local time in ahead
}

// waitQueue is what a member knows about the waiters of one queue.
type waitQueue struct {
	path    string
	local   map[string]*turn           // waiters that have a caller of AwaitTurn on this member, by path
	called  map[string]time.Time       // waiters on any member that have their turn, and since when
	overdue map[state.SessionID]string // sessions to skip, each for as long as its unresponsive waiter exists
	spare   int                        // extra waiters to wake, because earlier ones did not respond
	timer   *time.Timer                // nil if there are no local waiters
	dirty   bool
}

// turn is shared by all calls to AwaitTurn for the same waiter.
type turn struct {
	come    chan struct{} // closed when the turn has come
	callers int
}

// AwaitTurn implements session.Backend.
func (s *Session) AwaitTurn(ctx context.Context, at session.Target) error {
	if err := s.m.Await(ctx, Loaded, at.Op, at.Path); err != nil {
		return err
	}
	var mine *turn
	var err error
	s.m.Replica.Update(func(l Locked) {
		if err = s.checkWaiter(l.State(), at); err == nil {
			mine = l.joinWaiters(at.Full)
		}
	})
	if err != nil {
		return err
	}
	select {
	case <-mine.come:
		return nil
	case <-ctx.Done():
	case <-s.Done():
	}
	s.m.Replica.Update(func(l Locked) { l.leaveWaiters(at.Full, mine) })
	return s.Check(ctx, at.Op, at.Path)
}

func (s *Session) checkWaiter(t *state.State, at session.Target) error {
	if state.WaitsFor(at.Full) == "" {
		return at.Reject(state.ErrBadArguments, "not the path of a waiter")
	}
	n := t.Find(at.Full)
	if n == nil {
		return at.Reject(state.ErrNoNode, "")
	}
	if n.Stat().Owner != s.ID {
		return at.Reject(state.ErrBadArguments, "the waiter does not belong to this session")
	}
	return nil
}

func (l Locked) joinWaiters(waiter string) *turn {
	t, path := &l.r.turns, state.WaitsFor(waiter)
	q := t.queues[path]
	if q == nil {
		q = &waitQueue{path: path, local: map[string]*turn{}, overdue: map[state.SessionID]string{}}
		t.queues[path] = q
	}
	mine := q.local[waiter]
	if mine == nil {
		mine = &turn{come: make(chan struct{})}
		q.local[waiter] = mine
	}
	mine.callers++
	l.callWaiters(q)
	return mine
}

func (l Locked) leaveWaiters(waiter string, mine *turn) {
	q := l.r.turns.queues[state.WaitsFor(waiter)]
	mine.callers--
	if mine.callers == 0 && q != nil && q.local[waiter] == mine {
		delete(q.local, waiter)
		l.callWaiters(q)
	}
}

func (q *waitQueue) wake(waiter string) {
	if t := q.local[waiter]; t != nil {
		close(t.come)
		delete(q.local, waiter)
	}
}

// NoteChanges marks the job queues that a request has changed as dirty. The
// next call to Wake checks whether waiting consumers of those queues should try
// to claim a job. If the request has deleted a consumer's waiter znode,
// NoteChanges also wakes that consumer's call to AwaitTurn.
func (l Locked) NoteChanges(changes []state.Change) {
	t := &l.r.turns
	for i := 0; i < len(changes) && len(t.queues) > 0; i++ {
		c := &changes[i]
		if c.DeletesTree() {
			l.recheckWaiters()
		} else if q := t.queues[state.QueueOf(c)]; q != nil {
			t.markDirty(q)
		} else if c.Kind == state.Deleted {
			if q := t.queues[state.WaitsFor(c.Path)]; q != nil {
				q.wake(c.Path)
			}
		}
	}
}

// recheckWaiters is like NoteChanges, for when any znode may have changed. It
// checks all queues and all local waiters.
func (l Locked) recheckWaiters() {
	for _, q := range l.r.turns.queues {
		for waiter := range q.local {
			if l.r.st.Find(waiter) == nil {
				q.wake(waiter)
			}
		}
		l.r.turns.markDirty(q)
	}
}

func (t *turns) markDirty(q *waitQueue) {
	if !q.dirty {
		q.dirty, t.dirty = true, append(t.dirty, q)
	}
}

// stamped detects forward jumps of the ensemble's time, and is called whenever
// the state gets a new timestamp. The timers that wake a queue's consumers run
// on the local clock, so they would fire too late after such a jump. This
// method then marks every queue that has a timer as dirty, so that the next
// call to Wake checks those queues again.
func (t *turns) stamped(now int64, at time.Time) {
	ahead := now - at.Sub(t.origin).Milliseconds()
	if ahead <= t.ahead+clockSlack {
		t.ahead = min(t.ahead, ahead)
		return
	}
	t.ahead = ahead
	for _, q := range t.queues {
		if q.timer != nil {
			t.markDirty(q)
		}
	}
}

// callDirty runs callWaiters for each queue that has been marked as changed.
func (l Locked) callDirty() {
	t := &l.r.turns
	for _, q := range t.dirty {
		q.dirty = false
		l.callWaiters(q)
	}
	clear(t.dirty)
	t.dirty = t.dirty[:0]
}

// callWaiters wakes the consumers on this member that are waiting for a job
// from q, and should now try to claim one.
//
// It also sets q's timer, because two events can require waking another
// consumer although nothing has been written: a delayed job becomes due, or a
// woken consumer fails to respond in time. The timer is set for the earliest
// such event.
func (l Locked) callWaiters(q *waitQueue) {
	st, local := l.r.st, time.Now()
	for id, waiter := range q.overdue {
		if st.Find(waiter) == nil {
			delete(q.overdue, id)
		}
	}
	if q.timer != nil {
		q.timer.Stop()
		q.timer = nil
	}
	var wait time.Duration
	if len(q.local) > 0 {
		now, _ := l.r.ContinuedStamp() // a state that has a waiter has a timestamp
		jobs, due := st.Claimable(q.path, now, maxTurns)
		wait = q.call(st, jobs, local)
		if due != 0 {
			untilDue := time.Duration(min(due-now, time.Hour.Milliseconds())) * time.Millisecond
			wait = min(cmp.Or(wait, untilDue), untilDue)
		}
	}
	switch {
	case len(q.local) > 0 && wait > 0:
		q.timer = time.AfterFunc(wait, func() { l.r.Update(func(l Locked) { l.callWaiters(q) }) })
	case len(q.local) > 0:
	case len(q.overdue) > 0:
		q.spare = 0
	case l.r.turns.queues[q.path] == q:
		delete(l.r.turns.queues, q.path)
	}
}

// call wakes the consumers that are first in line, one for each free job, so
// that they try to claim a job. A woken consumer has a limited time to respond.
// The result is the time until the first of these limits runs out, or 0 if no
// response is awaited.
func (q *waitQueue) call(st *state.State, jobs int, now time.Time) (wait time.Duration) {
	if jobs == 0 {
		q.spare = 0
		return 0
	}
	// If woken consumers don't respond, there are two possible causes. Many
	// consumers may have failed at the same time, so each new attempt wakes
	// twice as many. Or the consumers may just be overloaded, so each new
	// attempt also gives them more time to respond.
	before, patience := q.called, turnPatience*time.Duration(bits.Len(uint(q.spare)+1))
	q.called = make(map[string]time.Time, len(before))
	st.EachWaiter(q.path, func(waiter string, owner state.SessionID) bool {
		q.wake(waiter)
		since, ok := before[waiter]
		if !ok {
			since = now
		}
		switch left := patience - now.Sub(since); {
		case left <= 0:
			q.overdue[owner] = waiter
			q.spare++
		case q.overdue[owner] == "":
			q.called[waiter], wait = since, min(cmp.Or(wait, left), left)
		}
		return len(q.called) < min(jobs+max(q.spare-1, 0), maxTurns) && len(q.local) > 0
	})
	return wait
}
