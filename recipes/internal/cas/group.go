// SPDX-License-Identifier: Apache-2.0

package cas

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/contend"
)

// writerGroup coordinates the calls that change the same data through one
// session. These calls take turns in the order of their arrival, which costs no
// write.
//
// The calls also have to take turns with writers on other members. For that, a
// writerGroup has a single znode in a shared wait queue, on behalf of all its
// calls. Once that znode is first in the queue, the group makes several changes
// in a row, so that only a few calls have to wait for another member.
type writerGroup struct {
	writerGroupKey

	// These fields belong to the call that has the turn. Nothing modifies them
	// while the group has no calls.
	place   *contend.Contender // the group's znode in the wait queue; nil if it is not queued
	first   time.Time          // when the group became first in the wait queue
	changed time.Time          // when one of its calls last changed the data; zero if none has
	cutIn   bool               // the group's wait timed out, so it is not really first

	// These fields are guarded by the mutex of writerGroups.
	calls     []turn    // in the order of arrival; the first call has the turn
	turnBegan time.Time // when the first call got the turn
	idleTimer *time.Timer
}

// A turn stands for one call in a writerGroup. It is closed when all calls ahead
// of that call have ended.
type turn chan struct{}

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

// groupLinger is how long a group without calls keeps its place in the wait
// queue.
const groupLinger = 2 * time.Millisecond

// AnyWriterGroup reports whether this process has a writer group.
func AnyWriterGroup() bool {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	return len(writerGroups.all) > 0
}

// joinGroup adds a call to the writerGroup for key. If the group does not exist
// yet, joinGroup creates it if the call has seen contention, and otherwise
// returns nil.
func joinGroup(key writerGroupKey, contended bool) (*writerGroup, turn) {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	m := writerGroups.all[key]
	if m == nil {
		if !contended {
			return nil, nil
		}
		m = &writerGroup{writerGroupKey: key}
		m.idleTimer = time.AfterFunc(time.Hour, m.dissolve)
		if writerGroups.all == nil {
			writerGroups.all = map[writerGroupKey]*writerGroup{}
		}
		writerGroups.all[key] = m
	}
	m.idleTimer.Stop()
	own := make(turn)
	m.calls = append(m.calls, own)
	if len(m.calls) == 1 {
		m.beginTurnLocked()
	}
	return m, own
}

func (m *writerGroup) beginTurnLocked() {
	m.turnBegan = time.Now()
	close(m.calls[0])
}

// awaitTurn blocks until the turn own has come, and reports whether it has.
//
// It returns false if another call has had the turn for writerTimeout, and pause
// has passed since then and since awaitTurn was called. That other call may be
// hanging, or waiting for this one, which would be a deadlock. However, it may
// also just be waiting for an election. The call therefore stays in the group,
// so that it is still ahead of newer calls once the group makes progress.
func (m *writerGroup) awaitTurn(ctx context.Context, own turn, pause time.Duration) (bool, error) {
	for began := time.Now(); ; {
		writerGroups.Lock()
		first, overdue := m.calls[0], m.turnBegan.Add(writerTimeout)
		writerGroups.Unlock()
		left := max(time.Until(overdue), time.Until(began)) + pause
		if first == own || left <= 0 {
			return first == own, nil
		}
		select {
		case <-own:
		case <-time.After(left):
		case <-ctx.Done():
			return false, wait.Cause(ctx)
		}
	}
}

// leave removes a call from the group, and passes the turn on if the call has it.
func (m *writerGroup) leave(own turn) {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	if i := slices.Index(m.calls, own); i > 0 {
		m.calls = slices.Delete(m.calls, i, i+1)
		return
	}
	m.calls = m.calls[1:]
	if len(m.calls) > 0 {
		m.beginTurnLocked()
	} else {
		m.idleTimer.Reset(groupLinger)
	}
}

// dissolve removes a group that has been idle for groupLinger.
func (m *writerGroup) dissolve() {
	writerGroups.Lock()
	defer writerGroups.Unlock()
	if len(m.calls) > 0 || writerGroups.all[m.writerGroupKey] != m {
		return
	}
	delete(writerGroups.all, m.writerGroupKey)
	if m.place != nil {
		m.place.RemoveAsync()
	}
}
