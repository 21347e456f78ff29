// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/wait"
)

// casTicket makes concurrent compare-and-set loops on the same data fair.
// Without it, the member nearest to the leader wins nearly always. It is only a
// hint: the compare-and-set provides the safety. Writers that have waited for
// writerTimeout compete again. In a strict order, callers that soon give up would
// each be gone just before their turn.
type casTicket struct {
	group    *writerGroup // the group whose writeMu the call holds; nil without contention
	readAt   time.Time    // when the call last read the data
	leaves   bool         // the write also gives up the group's place
	unqueued bool         // the session cannot queue, or the call ahead hangs
}

// writerGroup holds the calls that change the same data through one session.
// They wait for each other locally, which costs no write. The group queues as a
// whole with those of other members, and makes several changes while it is
// first, so that few calls wait for another member.
type writerGroup struct {
	writerGroupKey
	writeMu wait.Mutex // held by the call that may write; first come, first served

	// Guarded by writeMu, and unused while there is no call.
	place   *contender // nil if the group is not queued
	first   time.Time  // when it became first in the wait queue
	changed time.Time  // when the last of its calls has changed the data; zero before the first
	cutIn   bool       // it has stopped waiting, so it is not really first

	// Guarded by writerGroups.
	calls     int
	ended     int // counts the calls that have released writeMu
	idleTimer *time.Timer
}

type writerGroupKey struct {
	s   *zk.Session
	dir string // of the wait queue
}

// writerGroups holds this process's groups that have a call, or just had one.
var writerGroups struct {
	sync.Mutex
	all map[writerGroupKey]*writerGroup
}

const (
	// maxConflicts is the number of conflicts after which a group joins the
	// wait queue.
	maxConflicts = 2

	// maxStreak is how long a group makes changes before it goes to the end of
	// the wait queue.
	maxStreak = 20 * time.Millisecond

	// groupLinger is how long an idle group keeps its place.
	groupLinger = 2 * time.Millisecond

	// writerTimeout is how long writers wait for the one ahead. It bounds what a
	// crash during a change costs them.
	writerTimeout = time.Second
)

// await returns once this call may write: at once if it already may, or if there
// is no contention. conflicts counts the call's conflicts so far; a negative
// value means that all wait queues are known to be empty. waited reports that
// others may have changed the data meanwhile.
func (t *casTicket) await(ctx context.Context, s *zk.Session, dir string, conflicts int) (waited bool, err error) {
	if t.group == nil || t.group.dir != dir {
		t.end() // holding one group's mutex while waiting for another's could deadlock
		if !t.unqueued {
			contended := conflicts > 0 || conflicts == 0 && hasWaiters(ctx, s, dir)
			waited, err = t.join(ctx, writerGroupKey{s, dir}, contended)
		}
		if t.group == nil {
			if conflicts > 0 && err == nil {
				err = conflictBackoff.Wait(ctx, conflicts-1)
			}
			return waited, err
		}
	}
	m := t.group
	if m.place != nil {
		// In a wait queue that takes longer than writerTimeout, many have stopped
		// waiting. Without a pause, each write would fail all their attempts.
		if m.cutIn && conflicts > maxConflicts {
			err = conflictBackoff.Wait(ctx, conflicts)
		}
		return waited, err
	}
	if conflicts < maxConflicts && !hasWaiters(ctx, s, dir) {
		return waited, nil
	}
	if t.unqueued {
		return waited, conflictBackoff.Wait(ctx, conflicts)
	}
	c, err := createContender(ctx, s, NewLock(s, dir).createOp(s))
	if err == nil {
		others := waitQueue{blocks: layout.Lock.Contends, timeout: writerTimeout}
		if err = c.awaitCondition(ctx, func(watching context.Context) (bool, wakeup, error) {
			blocked, w, err := others.watchPredecessor(watching, c)
			m.cutIn = w.overdue
			return !blocked, w, err
		}); err == nil {
			m.place, m.first = c, time.Now()
			return true, nil
		}
		c.removeAsync()
	}
	if ctx.Err() != nil {
		return false, wait.Cause(ctx)
	}
	if sessionOver(err) {
		return false, err
	}
	t.unqueued = true // the queue is only for fairness, so continue without it
	return waited, nil
}

// anyWriterGroup reports whether this process has a writer group.
func anyWriterGroup() bool {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	return len(writerGroups.all) > 0
}

// hasWaiters reports whether the wait queue at dir has a znode.
func hasWaiters(ctx context.Context, s *zk.Session, dir string) bool {
	st, _, _ := s.Exists(ctx, dir)
	return st.NumChildren > 0
}

// join waits for a group's writeMu. If there is no group, it creates one only if
// met reports contention.
func (t *casTicket) join(ctx context.Context, key writerGroupKey, met bool) (waited bool, err error) {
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
	// The call waits for as long as other calls finish. If none does within
	// writerTimeout, the holder of writeMu hangs or waits for this very call.
	for before := -1; before != m.ended; {
		before = m.ended
		writerGroups.Unlock()
		some, cancel := context.WithTimeout(ctx, writerTimeout)
		err = m.writeMu.Lock(some)
		cancel()
		if err == nil {
			t.group = m
			return m.changed.After(t.readAt), nil
		}
		writerGroups.Lock()
		if ctx.Err() != nil {
			break
		}
		err = nil
	}
	m.removeCall()
	writerGroups.Unlock()
	t.unqueued = true
	return true, err
}

// removeCall takes a call out of the group. The caller holds writerGroups.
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
		m.place.removeAsync()
	}
}

// dequeueOps returns the operations that give up the group's place in the same
// transaction as the change, so that the next writer sees both at once. The
// first change of a group always does, so sporadic calls do not keep a place.
func (t *casTicket) dequeueOps() []zk.Op {
	m := t.group
	t.leaves = m != nil && m.place != nil && (m.changed.IsZero() || time.Since(m.first) > maxStreak)
	if !t.leaves {
		return nil
	}
	return []zk.Op{zk.OpDelete(m.place.path, zk.AnyVersion)}
}

// recordWrite records that the change was made, or that the group has lost its
// place.
func (t *casTicket) recordWrite() {
	if t.group == nil {
		return
	}
	t.group.changed = time.Now()
	if t.leaves {
		t.group.place = nil
	}
}

// end lets the group's next call write.
func (t *casTicket) end() {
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
