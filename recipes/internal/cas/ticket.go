// SPDX-License-Identifier: Apache-2.0

package cas

import (
	"context"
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
	group    *writerGroup // the group that this call has joined; nil without contention
	turn     turn         // the call's turn in that group
	hasTurn  bool         // Await has seen the turn come, so the call may use the group's place
	ReadAt   time.Time    // when the call last read the data
	leaves   bool         // the next write also removes the group from the wait queue
	unqueued bool         // the session is unable to use the wait queue
	pacer    wait.Pacer   // spaces out the attempts that the call makes out of turn

	// ContendedBytes is the size of the call's last write that had a conflict,
	// but at most the size of the contended znodes.
	ContendedBytes int
}

const (
	// maxConflicts is the number of conflicts after which a group joins the
	// wait queue.
	maxConflicts = 2

	// maxStreak is how long a group may keep making changes before it gives up
	// its place at the front of the wait queue.
	maxStreak = 20 * time.Millisecond

	// writerTimeout is how long a writer waits for the writer ahead of it. It
	// limits the delay that other writers suffer if a writer crashes in the
	// middle of a change.
	writerTimeout = time.Second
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
		t.End() // having one group's turn while waiting for another's could deadlock
		contended := conflicts > 0 || conflicts == 0 && HasWaiters(ctx, s, dir)
		if t.group, t.turn = joinGroup(writerGroupKey{s, dir}, contended); t.group == nil {
			return false, nil
		}
	}
	m := t.group
	lostInTurn := t.hasTurn && conflicts > 0
	if !t.hasTurn {
		t.hasTurn, err = m.awaitTurn(ctx, t.turn, 0)
		if !t.hasTurn && err == nil && conflicts > 0 {
			pause = t.pauseForSize(pause, countWaiters(ctx, s, dir))
			t.hasTurn, err = m.awaitTurn(ctx, t.turn, call.Jitter(pause+1))
		}
		if !t.hasTurn {
			return true, err
		}
		waited, pause = m.changed.After(t.ReadAt), 0
	}
	if m.place != nil {
		// If the group's turn did not come within writerTimeout, many writers
		// have stopped waiting in the queue and are competing at once. Back off
		// if the call keeps having conflicts. Otherwise each successful write
		// would make the attempts of all the other writers fail. The writer
		// that has waited longest does not back off, so that it cannot starve.
		if m.cutIn && lostInTurn {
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
		return waited, t.pacer.Sleep(ctx, pause)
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

// Joined reports whether the call has joined a writer group.
func (t *Ticket) Joined() bool { return t.group != nil }

// HasWaiters reports whether any writer is in the wait queue at dir.
func HasWaiters(ctx context.Context, s *zk.Session, dir string) bool {
	return countWaiters(ctx, s, dir) > 0
}

func countWaiters(ctx context.Context, s *zk.Session, dir string) int {
	st, _, _ := s.Exists(ctx, dir) // after an error, the next read fails too and reports it
	return st.NumChildren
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
	t.leaves = t.hasTurn && m.place != nil && (m.changed.IsZero() || time.Since(m.first) > maxStreak)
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
	if !t.hasTurn {
		return
	}
	t.group.changed = time.Now()
	if t.leaves {
		t.group.place = nil
	}
}

// End removes this call from its group, so that the next call may write.
func (t *Ticket) End() {
	if t.group != nil {
		t.group.leave(t.turn)
		t.group, t.hasTurn = nil, false
	}
}
