// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// laggards tracks the members that are behind, and that the leader is bringing
// up to date. The leader keeps the log entries that these members still need.
// Otherwise a member on a slow link could finish receiving a snapshot only to
// find that the following entries have been compacted, and would need one
// snapshot after another (D31). The zero value is ready to use.
type laggards struct {
	mu   sync.Mutex // guards byID
	byID map[string]laggard
}

type laggard struct {
	has   uint64    // the member's last log index, or the index of the snapshot that it is receiving
	since time.Time // when the member began to catch up
	bytes int64     // bytes sent to the member since then
}

// advance records the progress of a member that is still behind. The argument
// named has is the index up to which the member has the log, and the bytes
// argument is added to the total that the member was sent. If the member is not
// tracked yet, the began argument is recorded as the time at which it started
// to catch up.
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

// lowest returns the log index that all tracked members have reached, or
// math.MaxUint64 if there are none. It also stops tracking the members for
// which isMember returns false.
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

// slowAppend is the threshold for a slow AppendEntries. After a request that
// took at least this long, the receiver counts as behind even if it lacks only
// a few entries, because those entries may be large.
const slowAppend = 500 * time.Millisecond

// noteProgress updates the set of laggards with the outcome of an
// AppendEntries.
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
