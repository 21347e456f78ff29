// SPDX-License-Identifier: Apache-2.0

package cas

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// Ticket makes concurrent compare-and-set loops on the same data fair, by
// making the writers queue up when there is contention. Without it, the member
// that is nearest to the leader would almost always win. Each call uses its own
// Ticket.
//
// The wait queue is only advisory, and correctness depends on the
// compare-and-set alone. A writer that has waited for writerTimeout stops
// waiting, and tries to write although it is not first. If the queue's order
// were enforced, callers that have short deadlines would each give up just
// before their turn.
type Ticket struct {
	group    *writerGroup // the group whose writeMu this call holds; nil without contention
	ReadAt   time.Time    // when the call last read the data
	leaves   bool         // the next write also removes the group from the wait queue
	unqueued bool         // don't queue: the session is unable to, or the call ahead hangs
	pacer    wait.Pacer   // spaces out the attempts that the call makes out of turn
	crowd    int          // the size of the group when the call gave up waiting for it, or 0

	// ContendedBytes is the size of the call's last write that had a conflict,
	// but at most the size of the contended znodes.
	ContendedBytes int
}

// writerGroup coordinates the calls that change the same data through one
// session. These calls wait for each other on a local mutex, which costs no
// write.
//
// The calls also have to take turns with writers on other members. For that, a
// writerGroup has a single znode in a shared wait queue, on behalf of all its
// calls. Once that znode is first in the queue, the group makes several changes
// in a row, so that only a few calls have to wait for another member.
type writerGroup struct {
	writerGroupKey
	writeMu wait.Mutex // held by the call that may write; granted in arrival order

	// These fields are guarded by writeMu. Nothing modifies them while the
	// group has no calls.
	place   *contend.Contender // the group's znode in the wait queue; nil if it is not queued
	first   time.Time          // when the group became first in the wait queue
	changed time.Time          // when one of its calls last changed the data; zero if none has
	cutIn   bool               // the group's wait timed out, so it is not really first

	// These fields are guarded by the mutex of writerGroups.
	calls     int
	ended     int // counts the calls that have released writeMu
	idleTimer *time.Timer
}

type writerGroupKey struct {
	s   *zk.Session
	dir string // the directory of the wait queue
}

// writerGroups holds all of this process's writer groups. A group exists while
// it has a call in progress, and for groupLinger afterwards.
var writerGroups struct {
	sync.Mutex
	all map[writerGroupKey]*writerGroup
}

const (
	// maxConflicts is the number of conflicts after which a group joins the
	// wait queue.
	maxConflicts = 2

	// maxStreak is how long a group may keep making changes before it gives up
	// its place at the front of the wait queue.
	maxStreak = 20 * time.Millisecond

	// groupLinger is how long a group without calls keeps its place in the wait
	// queue.
	groupLinger = 2 * time.Millisecond

	// writerTimeout is how long a writer waits for the writer ahead of it. It
	// limits the delay that other writers suffer if a writer crashes in the
	// middle of a change.
	writerTimeout = time.Second

	// fewCallers is how many callers can all retry without a pause, and still make
	// only a few writes each.
	fewCallers = 10
)

// Await blocks until it is this call's turn to write. dir is the directory of
// the wait queue. Await returns immediately if the call already has its turn,
// or if there is no contention.
//
// conflicts is the number of conflicts that the call has had so far, and may be
// positive only once after each conflict. A negative value means that the caller
// knows all wait queues to be empty, or that its write will check (see Retry).
//
// If waited is true, other writers may have changed the data in the meantime.
func (t *Ticket) Await(ctx context.Context, s *zk.Session, dir string, conflicts int) (waited bool, err error) {
	var pause time.Duration // the bound of a random pause
	if conflicts > 0 {
		pause = t.pacer.Conflict(ctx)
	}
	defer t.pacer.Begin()
	if t.group == nil || t.group.dir != dir {
		t.End() // holding one group's mutex while waiting for another's could deadlock
		if !t.unqueued {
			contended := conflicts > 0 || conflicts == 0 && HasWaiters(ctx, s, dir)
			waited, err = t.join(ctx, writerGroupKey{s, dir}, contended)
		}
		if t.group == nil {
			if conflicts > 0 && err == nil {
				writers := countWaiters(ctx, s, dir)
				if t.amongFewSlowCalls(writers) {
					pause = 0
				}
				err = sleep(ctx, t.pauseForSize(pause, writers))
			}
			return waited, err
		}
	}
	m := t.group
	if m.place != nil {
		// If the group's turn did not come within writerTimeout, many writers
		// have stopped waiting in the queue and are competing at once. Back off
		// if the call keeps having conflicts. Otherwise each successful write
		// would make the attempts of all the other writers fail. The writer
		// that has waited longest does not back off, so that it cannot starve.
		if m.cutIn && conflicts > 0 {
			writers := countWaiters(ctx, s, dir)
			if pause = t.pauseForSize(t.pacer.Among(writers, pause), writers); pause > 0 {
				err = m.awaitFront(ctx, call.Jitter(pause))
			}
		}
		return waited, err
	}
	if conflicts < maxConflicts && !HasWaiters(ctx, s, dir) {
		return waited, nil
	}
	if t.unqueued {
		return waited, sleep(ctx, pause)
	}
	c, err := contend.Create(ctx, s, contend.LockOp(s, dir, contend.Curator, nil))
	if err == nil {
		others := contend.WaitQueue{Blocks: layout.Lock.Contends, Timeout: writerTimeout}
		if err = c.AwaitCondition(ctx, func(watching context.Context) (bool, contend.Wakeup, error) {
			blocked, w, err := others.WatchPredecessor(watching, c)
			m.cutIn = w.Overdue
			return !blocked, w, err
		}); err == nil {
			m.place, m.first = c, time.Now()
			return true, nil
		}
		c.RemoveAsync()
	}
	if ctx.Err() != nil {
		return false, wait.Cause(ctx)
	}
	if fault.SessionOver(err) {
		return false, err
	}
	t.unqueued = true // the queue is only for fairness, so continue without it
	return waited, nil
}

// amongFewSlowCalls reports whether the call has left a small group whose calls
// take longer than writerTimeout, as they do if the caller's function is slow.
// A pause of several such attempts would save few writes, and cost many seconds.
// writers is the number of groups in the wait queue.
func (t *Ticket) amongFewSlowCalls(writers int) bool {
	return t.crowd > 0 && t.crowd*max(writers, 1) <= fewCallers && t.pacer.Shortest() >= writerTimeout
}

// sleep pauses for a random time up to bound.
func sleep(ctx context.Context, bound time.Duration) error {
	if !wait.Sleep(ctx, call.Jitter(bound+1)) {
		return wait.Cause(ctx)
	}
	return nil
}

// Joined reports whether the call has its turn in a writer group.
func (t *Ticket) Joined() bool { return t.group != nil }

// AnyWriterGroup reports whether this process has a writer group.
func AnyWriterGroup() bool {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	return len(writerGroups.all) > 0
}

// HasWaiters reports whether any writer is in the wait queue at dir.
func HasWaiters(ctx context.Context, s *zk.Session, dir string) bool {
	return countWaiters(ctx, s, dir) > 0
}

func countWaiters(ctx context.Context, s *zk.Session, dir string) int {
	st, _, _ := s.Exists(ctx, dir) // after an error, the next read fails too and reports it
	return st.NumChildren
}

// join adds the call to the writerGroup for key, and waits for the group's
// writeMu. The argument met says whether the caller has seen contention. If the
// group does not exist yet, join creates it if there was contention, and
// otherwise returns without joining.
func (t *Ticket) join(ctx context.Context, key writerGroupKey, met bool) (waited bool, err error) {
	writerGroups.Lock()
	m := writerGroups.all[key]
	if m == nil {
		if !met {
			writerGroups.Unlock()
			return false, nil
		}
		m = &writerGroup{writerGroupKey: key}
		m.idleTimer = time.AfterFunc(time.Hour, m.dissolve)
		if writerGroups.all == nil {
			writerGroups.all = map[writerGroupKey]*writerGroup{}
		}
		writerGroups.all[key] = m
	}
	m.calls++
	m.idleTimer.Stop()
	// Keep waiting for writeMu as long as other calls in the group make
	// progress. If no call finishes within writerTimeout, continue without the
	// mutex. The call that holds the mutex is then either hanging, or waiting
	// for the current call, which would be a deadlock.
	for before := -1; before != m.ended; {
		before = m.ended
		writerGroups.Unlock()
		some, cancel := context.WithTimeout(ctx, writerTimeout)
		err = m.writeMu.Lock(some)
		cancel()
		if err == nil {
			t.group = m
			return m.changed.After(t.ReadAt), nil
		}
		writerGroups.Lock()
		if ctx.Err() != nil {
			break
		}
		err = nil
	}
	t.crowd = m.calls
	m.removeCall()
	writerGroups.Unlock()
	t.unqueued = true
	return true, err
}

// removeCall removes a call from the group. The caller must hold the mutex of
// writerGroups.
func (m *writerGroup) removeCall() {
	m.calls--
	if m.calls == 0 {
		m.idleTimer.Reset(groupLinger)
	}
}

// dissolve removes a group that has been idle for groupLinger.
func (m *writerGroup) dissolve() {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	if m.calls > 0 || writerGroups.all[m.writerGroupKey] != m {
		return
	}
	delete(writerGroups.all, m.writerGroupKey)
	if m.place != nil {
		m.place.RemoveAsync()
	}
}

// DequeueOps returns the operations that remove the group from the wait queue,
// or nil if the group keeps its place for now. The caller adds them to the
// transaction that changes the data, so that the next writer sees its turn and
// the new data at the same time.
//
// The group leaves the queue after maxStreak. It also leaves with its very
// first change, so that occasional calls do not hold on to a place.
func (t *Ticket) DequeueOps() []zk.Op {
	m := t.group
	t.leaves = m != nil && m.place != nil && (m.changed.IsZero() || time.Since(m.first) > maxStreak)
	if !t.leaves {
		return nil
	}
	return []zk.Op{zk.OpDelete(m.place.Path, zk.AnyVersion)}
}

// RecordWrite is called after the call's write has succeeded. It stores the
// time of the change in the writerGroup. If the write also deleted the group's
// znode in the wait queue, RecordWrite marks the group as no longer queued. It
// is also called if the write failed because someone else had already deleted
// that znode.
func (t *Ticket) RecordWrite() {
	if t.group == nil {
		return
	}
	t.group.changed = time.Now()
	if t.leaves {
		t.group.place = nil
	}
}

// End finishes this call's turn, so that the next call in its group may write.
func (t *Ticket) End() {
	m := t.group
	if m == nil {
		return
	}
	t.group = nil
	m.writeMu.Unlock()
	writerGroups.Lock()
	defer writerGroups.Unlock()
	m.ended++
	m.removeCall()
}
