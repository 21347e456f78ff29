// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"sync"
	"time"

	"github.com/zk/zk"
)

// turn is the part of one call among all that change the same data at once, on whatever member: without it whoever is nearest to the
// leader wins nearly always. It is a hint; what keeps changes apart is the compare-and-set.
type turn struct {
	group    *writerGroup // whose turn it is; nil where nobody was in the way yet
	readAt   time.Time    // since when what the change is made of is known
	leaves   bool         // the change gives up the team's place
	unqueued bool         // there is no line for this session, or whoever is before us in it hangs
}

// writerGroup has the calls that change the same data through one session. One after the other has its turn, which costs nothing. The team as a
// whole stands in line with those of other members, and makes a few changes each time, so that few of them wait for news from elsewhere.
type writerGroup struct {
	writerGroupKey
	turnMu ctxMutex // who has it has the turn; the others wait for it, first come, first served

	// Of who has next, and of nobody where there is no call.
	place   *contender // nil where the team is not in line
	first   time.Time  // since when it is the first in line
	changed time.Time  // when the last of its calls has changed the data; zero before the first

	// Guarded by teams.
	calls     int
	ended     int // calls that had the turn
	idleTimer *time.Timer
}

type writerGroupKey struct {
	s   *zk.Session
	dir string // of the line
}

// writerGroups has those of this process that have a call, or had one a moment ago.
var writerGroups struct {
	sync.Mutex
	all map[writerGroupKey]*writerGroup
}

const (
	// maxConflicts is after how many conflicts a team stands in line.
	maxConflicts = 2

	// maxTurn is how long a team makes changes before it goes to the end of the line.
	maxTurn = 20 * time.Millisecond

	// groupLinger is how long a team keeps its place when nobody calls.
	groupLinger = 2 * time.Millisecond

	// turnTimeout is how long the others wait for one in line: what a crash in the middle of a change costs them.
	turnTimeout = time.Second
)

// await returns when it is this call's turn: at once where it has it, or where nobody else is about to change the data. conflicts are those
// that the call has had; less than 0 means that nobody stands in any line. waited says that others may have changed the data meanwhile.
func (t *turn) await(ctx context.Context, s *zk.Session, dir string, conflicts int) (waited bool, err error) {
	if t.group == nil || t.group.dir != dir {
		t.end() // nobody waits for one turn while it has another: two could wait for each other
		if !t.unqueued {
			waited, err = t.join(ctx, writerGroupKey{s, dir}, conflicts > 0 || conflicts == 0 && hasWaiters(ctx, s, dir))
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
		return waited, nil
	}
	if conflicts < maxConflicts && !hasWaiters(ctx, s, dir) {
		return waited, nil
	}
	if t.unqueued {
		return waited, conflictBackoff.Wait(ctx, conflicts)
	}
	c, err := createContender(ctx, s, NewLock(s, dir).createOp(s))
	if err == nil {
		others := waitQueue{blocks: lockKind.contends, timeout: turnTimeout}
		if err = c.awaitCondition(ctx, func(watching context.Context) (bool, wakeup, error) {
			blocked, w, err := others.watchPredecessor(watching, c)
			return !blocked, w, err
		}); err == nil {
			m.place, m.first = c, time.Now()
			return true, nil
		}
		c.removeAsync()
	}
	if ctx.Err() != nil {
		return false, contextError(ctx)
	}
	if sessionOver(err) {
		return false, err
	}
	t.unqueued = true // it goes without as well
	return waited, nil
}

// anyWriterGroup tells whether there is any team.
func anyWriterGroup() bool {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	return len(writerGroups.all) > 0
}

// hasWaiters tells whether somebody stands in line at dir.
func hasWaiters(ctx context.Context, s *zk.Session, dir string) bool {
	st, _, _ := s.Exists(ctx, dir)
	return st.NumChildren > 0
}

// join waits for the turn in a team. Where there is none it makes one if somebody was met, by a conflict or in the line.
func (t *turn) join(ctx context.Context, key writerGroupKey, met bool) (waited bool, err error) {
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
	for before := -1; before != m.ended; { // else whoever has the turn hangs, or waits for us
		before = m.ended
		writerGroups.Unlock()
		some, cancel := context.WithTimeout(ctx, turnTimeout)
		err = m.turnMu.lock(some)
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

// removeCall takes a call out of the team.
func (m *writerGroup) removeCall() {
	if m.calls--; m.calls == 0 {
		m.idleTimer.Reset(groupLinger)
	}
}

// dissolve ends a team that nobody has called for a while.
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

// dequeueOps are the steps that end the team's turn together with the change, so that the next one sees both at once. A team whose
// calls do not follow each other has a turn for each.
func (t *turn) dequeueOps() []zk.Op {
	m := t.group
	if t.leaves = m != nil && m.place != nil && (m.changed.IsZero() || time.Since(m.first) > maxTurn); !t.leaves {
		return nil
	}
	return []zk.Op{zk.OpDelete(m.place.path, zk.AnyVersion)}
}

// recordWrite notes that the change is made, or that the team has lost its place.
func (t *turn) recordWrite() {
	if t.group == nil {
		return
	}
	if t.group.changed = time.Now(); t.leaves {
		t.group.place = nil
	}
}

// end lets the next one have its turn.
func (t *turn) end() {
	m := t.group
	if m == nil {
		return
	}
	t.group = nil
	m.turnMu.unlock()
	writerGroups.Lock()
	defer writerGroups.Unlock()
	m.ended++
	m.removeCall()
}
