// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// laggards are the members that a leader is bringing up to date. It keeps the log
// that they still need. Otherwise a member on a slow link would find that log gone
// after each snapshot, and need the next (D31). The zero value is ready to use.
type laggards struct {
	mu   sync.Mutex // guards byID
	byID map[string]laggard
}

type laggard struct {
	has   uint64    // the index up to which it has the log, or is receiving a snapshot
	since time.Time // when it began to catch up
	bytes int64     // sent to it since then
}

// advance records that a member is behind, and that it was sent so many more bytes
// since began.
func (ls *laggards) advance(id string, has uint64, began time.Time, bytes int64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l, known := ls.byID[id]
	if !known {
		l.since = began
	}
	if ls.byID == nil {
		ls.byID = map[string]laggard{}
	}
	l.has = has
	l.bytes += bytes
	ls.byID[id] = l
}

// drop forgets a member that has caught up, or does not respond.
func (ls *laggards) drop(id string) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.byID, id)
}

// reset forgets the laggards of an earlier leadership.
func (ls *laggards) reset() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	clear(ls.byID)
}

func (ls *laggards) get(id string) (l laggard, ok bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l, ok = ls.byID[id]
	return l, ok
}

// lowest returns the index up to which all laggards have the log. It forgets
// those for which isMember is false.
func (ls *laggards) lowest(isMember func(id string) bool) uint64 {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	index := uint64(math.MaxUint64)
	for id, l := range ls.byID {
		if isMember(id) {
			index = min(index, l.has)
		} else {
			delete(ls.byID, id)
		}
	}
	return index
}

// slowAppend is the duration of an AppendEntries from which its receiver counts
// as behind, however few entries it lacks. Those may be large.
const slowAppend = 500 * time.Millisecond

// noteProgress records the outcome of an AppendEntries.
func (t *transport) noteProgress(
	id string, args *raft.AppendEntriesRequest, began time.Time, err error, accepted bool,
) {
	has, last := args.PrevLogEntry+uint64(len(args.Entries)), t.node.raft.LastIndex()
	behind := has+maxLag < last || has < last && time.Since(began) >= slowAppend
	switch {
	case err != nil || accepted && !behind:
		t.node.laggards.drop(id)
	case accepted:
		var bytes int64
		for _, e := range args.Entries {
			bytes += int64(len(e.Data))
		}
		t.node.laggards.advance(id, has, began, bytes)
	}
}
